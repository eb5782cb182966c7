"""A restore's admission, and what the controllers of a lone host make of its objects."""

import copy

import pytest

from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.node import NodeSpec, Taint, restored_mark
from edgek.api.kinds.persistentvolumeclaim import EPOCH_PREFIX, LOSS_PREFIX
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.registry import KINDS
from edgek.cluster.cache import claims
from edgek.cluster.store.api import Delete, key_in
from edgek.controllers.admission.batch import Batch
from edgek.controllers.admission.steps.podsecurity import ENFORCE
from edgek.controllers.nodes import restored
from edgek.controllers.runtime.writes import create
from edgek.controllers.storage import losses
from edgek.errors import Forbidden
from edgek.storage.backup import admit
from edgek.storage.backup import plan as planning
from tests.support.benches.controllerkit import Bench
from tests.support.benches.replicated_claims import replica, running
from tests.support.objects.storagekit import claim, manifest, pod_spec, pod_yaml, report, state

TEMPLATE = {"metadata": {"labels": {"a": "b"}}, "spec": pod_spec()}
SET = {"selector": {"matchLabels": {"a": "b"}}, "template": TEMPLATE}
JOB = {"template": {"spec": pod_spec(restartPolicy="Never")}}
CRON = {"jobTemplate": {"spec": JOB}}
OTHERS = (
    manifest("Job", "once", "batch/v1", spec=JOB),
    manifest("CronJob", "often", "batch/v1", spec={"schedule": "@daily", **CRON}),
    manifest("StatefulSet", "set", "apps/v1", spec=SET),
    manifest("DaemonSet", "each", "apps/v1", spec=SET),
    manifest("ResourceQuota", "few", spec={"hard": {"count/services": "0"}}),
    pod_yaml("bare", claims=()),
    manifest("Service", "web", spec={"selector": {"a": "b"}, "ports": [{"port": 80}]}),
)  # fmt: skip


@pytest.fixture(scope="module")
def saved():
    old = running()
    old.apply(*OTHERS)
    old.run_all()
    return [doc for kind in KINDS.kinds for doc in old.store.list(kind.name).docs]


@pytest.fixture
def docs(saved):
    return copy.deepcopy(saved)


def named(docs, kind):
    return next(doc for doc in docs if doc["kind"] == kind)


async def restore(bench, docs, namespace=""):
    plan = planning.make(
        docs, node="n1", namespace=namespace, existing=bench.store.get, token="t",
        with_data={named(docs, "PersistentVolume")["metadata"]["name"]}, directory=lambda *_: "/v",
    )  # fmt: skip
    view = Batch(bench.store, bench.config, bench.cache, plan.documents())
    await admit.check(plan, view, bench.config)
    bench.commit(*plan.edits, *plan.writes)
    bench.run_all()
    return plan


async def test_everything_is_admitted_and_settles_on_a_lone_host(docs):
    meta = named(docs, "PersistentVolumeClaim")["metadata"]
    meta["annotations"][f"{EPOCH_PREFIX}9"] = meta["uid"]
    plan = await restore(bench := Bench(), docs)
    assert plan.warnings == []
    assert claims.volume_of(claim(bench), bench.snapshot).epoch() == 2
    assert f"{EPOCH_PREFIX}9" not in claim(bench).metadata.annotations
    states = {w.key: state(bench, bench.snapshot.find(w.key)) for w in plan.writes}
    assert [k.kind for k, s in states.items() if not s.startswith("Settled")] == ["ResourceQuota"]
    assert "no copy until a host joins" in state(bench, replica(bench))
    report(bench, "n2", storage=[])
    assert state(bench, replica(bench)).startswith("Unsettled: no node can keep the copy")


@pytest.mark.parametrize(
    ("since", "start"), [(30, "from 1970-01-01T00:00:30Z to"), (losses.BEGINNING, "until")]
)
async def test_an_old_loss_is_a_warning(docs, since, start):
    marks = losses.marks(losses.Loss("its replica was promoted", since, 60))
    named(docs, "PersistentVolumeClaim")["metadata"]["annotations"] |= marks
    (warning,) = (await restore(bench := Bench(), docs)).warnings
    assert f"default/data lacks any writes {start} 1970-01-01T00:01:00Z" in warning
    assert not any(name.startswith(LOSS_PREFIX) for name in claim(bench).metadata.annotations)


async def test_pod_security_keeps_a_pod_out_and_limits_keep_no_claim_out(docs):
    bench = Bench()
    limits = [{"type": "PersistentVolumeClaim", "max": {"storage": "1Mi"}}]
    bench.apply(
        manifest("Namespace", "default", meta={"labels": {ENFORCE: "restricted"}}),
        manifest("LimitRange", "small", spec={"limits": limits}),
    )
    said = "\n".join((await restore(bench, docs, "default")).warnings)
    assert "Pod default/bare is refused, and is not restored: spec: violates PodSecurity" in said
    assert "PersistentVolumeClaim default/data is restored, but maximum storage" in said
    assert bench.pods() == ()
    assert pv.CREATED in claims.volume_of(claim(bench), bench.snapshot).metadata.annotations


async def test_a_full_restore_judges_pods_by_the_saved_labels_of_a_built_in_namespace(docs):
    old, bench = Bench(), Bench()
    old.apply(manifest("Namespace", "default", meta={"labels": {ENFORCE: "restricted"}}))
    bench.apply(manifest("Namespace", "default"))
    key = ObjectKey("Namespace", "", "default")
    docs = [old.store.get(key), *(doc for doc in docs if key_in(doc) != key)]
    (warning,) = (await restore(bench, docs)).warnings
    assert "Pod default/bare is refused, and is not restored: spec: violates PodSecurity" in warning
    assert bench.store.get(key)["metadata"]["labels"][ENFORCE] == "restricted"
    assert bench.pods() == ()


async def test_a_claim_that_names_the_volume_of_another_namespace_does_not_bring_it(docs):
    volume = named(docs, "PersistentVolume")["spec"]
    volume["persistentVolumeReclaimPolicy"] = "Retain"
    volume["claimRef"] |= {"namespace": "other", "uid": "another"}
    plan = await restore(bench := Bench(), docs, "default")
    assert (plan.filled, bench.store.list("PersistentVolume").docs) == ({}, ())


async def test_an_invalid_owner_takes_its_dependents_along_but_no_claim(docs):
    owner = named(docs, "Deployment")
    owner["spec"]["replicas"] = -1
    refs = named(docs, "ReplicaSet")["metadata"]["ownerReferences"]
    named(docs, "PersistentVolumeClaim")["metadata"]["ownerReferences"] = refs
    (warning,) = (await restore(bench := Bench(), docs)).warnings
    assert "is refused, and is not restored: spec.replicas" in warning
    assert (bench.sets(), claim(bench).metadata.owner_references) == ((), ())
    assert claim(bench).status.phase == "Bound"


async def test_the_files_of_an_invalid_claim_are_still_unpacked(docs):
    named(docs, "PersistentVolumeClaim")["spec"]["accessModes"] = ["Sideways"]
    plan = await restore(bench := Bench(), docs)
    assert (claim(bench), bench.store.list("PersistentVolume").docs) == (None, ())
    assert len(plan.filled) == 1
    assert "kept as the orphan pvc-t-0-n1" in plan.warnings[-1]


async def test_a_service_whose_address_is_taken_gets_another(docs):
    bench, address = Bench(), named(docs, "Service")["spec"]["clusterIP"]
    spec = {"clusterIP": address, "ports": [{"port": 80}]}
    bench.apply(manifest("Service", "first", spec=spec))
    bench.advance(5)
    (warning,) = (await restore(bench, docs, "default")).warnings
    assert f"is restored, but spec.clusterIP: clusterIP {address} belongs to" in warning
    assert bench.service("first").spec.cluster_ip == address != bench.service().spec.cluster_ip


async def test_a_namespace_that_is_being_deleted_gets_nothing(docs):
    bench = Bench()
    bench.apply(manifest("Namespace", "default", meta={"finalizers": ["a/b"]}))
    bench.commit(Delete(ObjectKey("Namespace", "", "default")))
    with pytest.raises(Forbidden, match="being terminated"):
        await restore(bench, docs, "default")


def test_a_host_takes_its_labels_and_taints_once():
    taints = (Taint(key="lab", effect="NoSchedule"),)
    labels = {"disk": "ssd", "kubernetes.io/arch": "arm64"}
    old = [
        Node(metadata=ObjectMeta(name=name, labels=labels), spec=NodeSpec(taints=taints))
        for name in ("n1", "later")
    ]
    bench = Bench()
    bench.commit(create(Node(metadata=ObjectMeta(name="restorer"))))
    bench.commit(*restored.keep(bench.node("restorer"), restored.settings_of(old)))
    bench.settle()
    assert bench.node().spec.taints == taints
    assert bench.node().metadata.labels["disk"] == "ssd"
    assert bench.node().metadata.labels["kubernetes.io/arch"] == "amd64"
    assert list(bench.node("restorer").metadata.annotations) == [restored_mark("later")]
    # The next backup still has those of the host that has not joined.
    (waiting,) = restored.settings_of([bench.node("restorer")])
    assert (waiting.key.name, waiting.spec.taints) == ("later", taints)


@pytest.mark.parametrize("text", ["", "5", "{}", '{"kind": "Node", "spec": 1}'])
def test_a_damaged_note_about_a_node_is_dropped(text):
    bench = Bench()
    bench.commit(
        create(Node(metadata=ObjectMeta(name="r", annotations={restored_mark("n1"): text})))
    )
    bench.settle()
    assert bench.node("r").metadata.annotations == {}


async def test_a_value_that_is_refused_now_is_restored(docs):
    profile = {"container.apparmor.security.beta.kubernetes.io/main": "runtime/default"}
    saved = named(docs, "StatefulSet")
    saved["spec"]["template"]["metadata"]["annotations"] = profile
    bench = Bench()
    await restore(bench, docs, "default")
    assert bench.snapshot.find(key_in(saved)).template().metadata.annotations == profile
