"""The real kube-apiserver accepts edgek's exports, and gives edgek's answers about quotas."""

import json
import os

import pytest
import trio

from edgek.api.registry import KINDS
from tests.reference import exchanges
from tests.support.benches.controllerkit import Bench
from tests.support.benches.exportkit import apply_apps, export_of
from tests.support.objects import quotakit
from tests.support.polling import until_equal
from tests.support.server import kubernetes, scraping

pytestmark = pytest.mark.skipif(bool(kubernetes.why_not()), reason=kubernetes.why_not())
OTHERS = """
apiVersion: batch/v1
kind: Job
metadata: {name: once}
spec:
  template:
    spec: {restartPolicy: Never, serviceAccountName: robot, containers: [{name: c, image: "i:1"}]}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: robot}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: robot}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: ServiceAccount, name: robot, namespace: default}]
---
{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: crun}, handler: crun}
---
{apiVersion: v1, kind: Service, metadata: {name: plc}, spec: {ports: [{port: 502}]}}
---
apiVersion: v1
kind: Endpoints
metadata: {name: plc}
subsets: [{addresses: [{ip: 192.0.2.7}], ports: [{port: 502}]}]
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /srv/disk}}
---
apiVersion: edgek.dev/v1
kind: Autoscaler
metadata: {name: busy}
spec: {target: {kind: Deployment, name: web}, maxReplicas: 3, sensors: [cpu: {utilization: 50}]}
---
{apiVersion: v1, kind: ResourceQuota, metadata: {name: q}, spec: {hard: {pods: 5}}}
---
apiVersion: v1
kind: LimitRange
metadata: {name: l}
spec: {limits: [{type: Container, max: {cpu: 1}}]}
"""


@pytest.fixture(scope="module")
def plane():
    with kubernetes.control_plane(controllers=False) as started:
        yield started


def test_it_accepts_the_export_of_every_application(plane, tmp_path):
    """KEDA's objects are not sent, because the server does not have their definitions."""
    bench = Bench()
    bench.apply(OTHERS)
    applied = apply_apps(bench)
    manifests, _ = trio.run(export_of, bench, tmp_path)
    own = [doc for doc in manifests if not doc["apiVersion"].startswith("keda.sh/")]
    assert len(own) == sum(key[0] != "Autoscaler" for key in applied) + OTHERS.count("---") + 1
    for doc in own:
        kind, namespace = KINDS.by_name[doc["kind"]], doc["metadata"].get("namespace")
        root = f"/{'apis' if kind.group else 'api'}/{doc['apiVersion']}"
        root += f"/namespaces/{namespace}" if namespace else ""
        plane.call("POST", f"{root}/{kind.plural}?fieldValidation=Strict", doc)


@pytest.mark.parametrize("case", quotakit.CASES)
def test_it_refuses_with_the_same_message(plane, case):
    namespace = f"quota-{case}"
    plane.call("POST", "/api/v1/namespaces", quotakit.obj("Namespace", namespace))
    *admitted, refused = quotakit.CASES[case][0]
    for doc in admitted:
        made = plane.call("POST", quotakit.path(doc, namespace), doc)
        if doc["kind"] == "ResourceQuota":  # Its controller, which does not run, would do this.
            hard = made["spec"]["hard"]
            made["status"] = {"hard": hard, "used": dict.fromkeys(hard, "0")}
            plane.call("PUT", f"{quotakit.path(doc, namespace)}/q/status", made)
    answer = plane.request("POST", quotakit.path(refused, namespace), json=refused)
    assert answer.json().get("message") == quotakit.message(case)


def test_it_finds_the_same_quotas_and_ranges_invalid(plane):
    for doc in quotakit.INVALID:
        assert (
            plane.request("POST", f"{quotakit.path(doc)}?dryRun=All", json=doc).status_code == 422
        )


def test_it_describes_itself_as_recorded():
    """EDGEK_REWRITE=1 renews the recording."""
    with kubernetes.control_plane(controllers=False, endpoints=True) as own:
        paths = {kind: scraping.api_path(kind) for kind in scraping.THREE}
        until_equal(lambda: all(own.request("GET", path).ok for path in paths.values()), True)
        found = {kind: exchanges.flatten(own.call("GET", path)) for kind, path in paths.items()}
    if os.environ.get("EDGEK_REWRITE"):
        scraping.RECORDING.write_text(json.dumps(found, indent=1) + "\n")
    assert found == json.loads(scraping.RECORDING.read_text())
