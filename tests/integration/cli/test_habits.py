"""`set`, `taint`, `replace`, `auth` and `api-resources`, mostly beside kubectl on one server."""

import json

import pytest
import yaml

from tests.integration.cli.helpers import create
from tests.support.benches.exportkit import run_export
from tests.support.server.accesskit import serving_tls
from tests.support.server.command import WEB, Edgek
from tests.support.server.kubectl import KUBECTL, Kubectl
from tests.support.server.serverkit import serving

pytestmark = pytest.mark.skipif(KUBECTL is None, reason="kubectl is not installed")
MANIFEST = b"""
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      initContainers: [{name: init, image: "a:1"}]
      containers:
      - {name: side, image: "a:1", resources: {limits: {cpu: "2"}}}
      - name: app
        image: a:1
        env:
        - {name: A, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: B, value: $(A)}
        - {name: C, value: c}
---
{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {pass-word: x, user.name: u}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: cm}, data: {a: old}}
---
apiVersion: v1
kind: Node
metadata: {name: attic}
spec: {taints: [{key: a, value: b, effect: NoSchedule}, {key: a, effect: NoExecute}]}
"""
DRY = ("--dry-run=server", "-o", "json")


@pytest.fixture
async def both(tmp_path):
    async with serving() as world:
        kubectl = Kubectl(world, await world.tcp_proxy(), tmp_path)
        await kubectl("create", "--validate=false", "-f", "-", stdin=MANIFEST)
        yield kubectl, Edgek(world, tmp_path)


async def test_changes_give_the_objects_that_kubectl_gives(both):
    kubectl, edgek = both
    for line in (
        "set env deploy/web A=1 C- Z=x=y EMPTY= -e D=2",
        "set env deploy web -c a* --from secret/db --keys pass-word --prefix DB_",
        "set env deploy --all --from cm/cm",
        "set resources deploy/web --limits memory=1Gi --requests cpu=100m,memory=64Mi",
        "set image deploy/web init=b:2 app=c:3",
        "taint node attic gpu=yes:NoSchedule a:NoExecute-",
        "taint nodes attic a=c:NoSchedule --overwrite",
    ):
        said = [await it(*line.split(), *DRY) for it in (edgek, kubectl)]
        ours, theirs = (json.JSONDecoder().raw_decode(text)[0] for text in said)  # Warnings follow.
        ours, theirs = (doc["spec"].get("template", doc)["spec"] for doc in (ours, theirs))
        assert ours == theirs, line


async def test_changes_are_stored_and_a_refusal_changes_nothing(both):
    _, edgek = both
    said = await edgek("-n", "default", "set", "env", "deploy/web", "-c", "app", "A-", "B-", "C-")
    assert said == "deployment.apps/web env updated\n"
    stored = edgek.world.store.get(WEB)
    assert not stored["spec"]["template"]["spec"]["containers"][1].get("env")
    assert await edgek("taint", "node", "attic", "k:NoSchedule") == "node/attic tainted\n"
    for line, words in (
        ("set env deploy/web cm/cm X=1", "configmap/cm has no containers"),
        ("set env deploy/web --from cm/cm --keys b", "has no key b"),
        ("set resources deploy/web --limits cpu=much", "much"),
        ("taint node attic k=v:NoSchedule", "already has the taint k"),
        ("taint node attic k=v", "the effects are"),
        ("taint node attic a- z-", "no such taint: z"),
    ):
        assert words in await edgek(*line.split(), code=1)
    assert edgek.world.store.get(WEB) == stored
    left = await edgek("taint", "nodes", "--all", "a-", "z-", "-o", "jsonpath={..taints[*].key}")
    assert left == "k"


async def test_replace_keeps_to_the_version_and_tries_all_before_it_writes(both):
    kubectl, edgek = both
    read = yaml.safe_load(await kubectl("get", "cm/cm", "-o", "yaml"))
    new = {**read, "data": {"b": "new"}}
    missing = {**read, "metadata": {"name": "missing"}}

    async def replace(*docs, code):
        return await edgek("replace", "-f", "-", stdin=yaml.safe_dump_all(docs).encode(), code=code)

    assert "not found" in await replace(new, missing, code=1)
    assert await replace(new, code=0) == "configmap/cm replaced\n"
    assert "has been modified" in await replace(read, code=1)
    assert await kubectl("get", "cm/cm", "-o", "jsonpath={.data}") == '{"b":"new"}'


async def test_advised_commands_name_the_namespace(both):
    kubectl, edgek = both
    await kubectl("create", "namespace", "shop")
    await kubectl("-n", "shop", "create", "deployment", "web", "--image=a:1")
    await kubectl("-n", "shop", "rollout", "pause", "deploy/web")
    await kubectl("-n", "shop", "run", "web", "--image=a:1")
    for line, advice in (
        ("rollout status deploy/web --timeout 1ms", "why deployment.apps/web"),
        ("rollout restart deploy/web", "rollout resume deployment.apps/web"),
        ("wait --for=delete pod/web --timeout 1ms", "why pod/web"),
        ("exec deploy/web -- true", "why deployment.apps/web"),
        ("logs web", "why pod/web"),
    ):
        assert f"edgek {advice} -n shop" in await edgek("-n", "shop", *line.split(), code=1)


async def test_lists_are_those_of_kubectl(both):
    for line in (
        "api-resources -o wide",
        "api-resources --namespaced=false --verbs=list,watch -o name",
        "api-resources --api-group= --no-headers",
        "auth whoami",
    ):
        theirs, ours = [(await it(*line.split())).splitlines() for it in both]
        assert [row.split() for row in ours] == [row.split() for row in theirs], line


async def test_auth_and_export_follow_the_kubeconfig(tmp_path):
    async with serving_tls(tmp_path / "state") as site:
        edgek = Edgek(site.world, tmp_path)
        await edgek("create", "namespace", "shop")
        await edgek("create", "-n", "shop", "configmap", "mine")
        as_bob = ("--kubeconfig", await create(edgek, "bob", "--role=edit", "-n", "shop"))
        can_i = (*as_bob, "auth", "can-i")
        assert await edgek(*can_i, "patch", "deploy/web", "--subresource=scale") == "yes\n"
        assert await edgek("-n", "default", *can_i, "get", "secrets", code=1) == "no\n"
        assert "deployments.apps/scale" in await edgek(*can_i, "--list")
        assert await edgek("--as", "bob", "auth", "can-i", "-q", "*", "*", code=1) == ""
        assert "impersonate" in await edgek(*as_bob, "auth", "whoami", "--as=root", code=1)
        done, manifests = await run_export(site.world, tmp_path, *as_bob)
        assert "mine" in [doc["metadata"]["name"] for doc in manifests]
        assert b"only the context's namespace, shop" in done.stderr
        done, manifests = await run_export(site.world, tmp_path, *as_bob, "-A")
        assert b"configmaps are missing" in done.stderr
