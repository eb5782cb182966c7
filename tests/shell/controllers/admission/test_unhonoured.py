"""A value that edgek cannot honour is refused, and an object that has one already stays usable."""

import copy
import time

import orjson
import pytest

from edgek.agent.peers import imports
from edgek.api import manifest
from edgek.api.decoding import decode
from edgek.api.registry import KINDS
from edgek.cli.root import run
from edgek.cluster.security import pending
from edgek.cluster.store.api import Create, key_in
from edgek.controllers.admission.batch import Batch
from edgek.controllers.workloads import replicaset
from edgek.errors import Invalid
from edgek.status.behaviours import registry as behaviours
from tests.support.server.serverkit import serving

APPARMOR = "container.apparmor.security.beta.kubernetes.io/c"
SECCOMP = "seccomp.security.alpha.kubernetes.io/pod"
CLASS = "volume.beta.kubernetes.io/storage-class"
OPTIONS = "volume.beta.kubernetes.io/mount-options"
MOUNTABLE = "kubernetes.io/enforce-mountable-secrets"
LEVEL = "pod-security.kubernetes.io/enforce"
POD = {"containers": [{"name": "c", "image": "x"}]}
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
NFS = {
    "accessModes": ["ReadWriteMany"],
    "capacity": {"storage": "1Gi"},
    "nfs": {"server": "nas.lan", "path": "/films"},
}


def document(kind, annotations=None, labels=None, **body):
    found = KINDS.by_name[kind]
    meta = {"name": "it", "annotations": annotations or {}, "labels": labels or {}}
    meta |= {"namespace": "default"} if found.namespaced else {}
    return {"apiVersion": found.api_version, "kind": kind, "metadata": meta, **body}


def workload(kind, annotations=None, **more):
    template = {"metadata": {"labels": {"a": "b"}, "annotations": annotations or {}}, "spec": POD}
    spec = {"selector": {"matchLabels": {"a": "b"}}, "template": template, **more}
    return document(kind, spec=spec)


def cron_job(annotations):
    template = {"metadata": {"annotations": annotations}, "spec": POD | {"restartPolicy": "Never"}}
    spec = {"schedule": "@daily", "jobTemplate": {"spec": {"template": template}}}
    return document("CronJob", spec=spec)


def storage_class(**body):
    return document("StorageClass", provisioner="rancher.io/local-path", **body)


TEMPLATE = {"metadata": {"name": "data", "annotations": {CLASS: "nas"}}, "spec": CLAIM}
# Each object, the place of its value, and a word of the message.
REFUSED = [
    (
        document("Pod", {APPARMOR: "localhost/strict"}, spec=POD),
        f"metadata.annotations[{APPARMOR}]",
        "localhost/strict",
    ),
    (
        workload("Deployment", {APPARMOR: "runtime/default"}),
        f"spec.template.metadata.annotations[{APPARMOR}]",
        "AppArmor",
    ),
    (
        cron_job({SECCOMP: "localhost/strict.json"}),
        f"spec.jobTemplate.spec.template.metadata.annotations[{SECCOMP}]",
        "strict.json",
    ),
    (
        workload("StatefulSet", volumeClaimTemplates=[TEMPLATE]),
        f"spec.volumeClaimTemplates[0].metadata.annotations[{CLASS}]",
        "nas",
    ),
    (
        document("PersistentVolumeClaim", {CLASS: "nas"}, spec=CLAIM),
        f"metadata.annotations[{CLASS}]",
        "nas",
    ),
    (
        document("PersistentVolume", spec=NFS | {"mountOptions": ["hard", "ro,sec=krb5p"]}),
        "spec.mountOptions[1]",
        "'sec'",
    ),
    (
        document("PersistentVolume", {OPTIONS: "ro"}, spec=NFS),
        f"metadata.annotations[{OPTIONS}]",
        OPTIONS,
    ),
    (storage_class(mountOptions=["sync"]), "mountOptions[0]", "'sync'"),
    (storage_class(parameters={"nodePath": "/mnt/ssd"}), "parameters.nodePath", "nodePath"),
    (
        document("ServiceAccount", {MOUNTABLE: "true"}),
        f"metadata.annotations[{MOUNTABLE}]",
        MOUNTABLE,
    ),
    (
        document("Namespace", labels={LEVEL: "Restricted"}),
        f"metadata.labels[{LEVEL}]",
        "Restricted",
    ),
]
ACCEPTED = [
    workload("Deployment", {APPARMOR: "unconfined", SECCOMP: "runtime/default"}),
    document("PersistentVolumeClaim", {CLASS: "nas"}, spec=CLAIM | {"storageClassName": "nas"}),
    document("PersistentVolume", spec=NFS | {"mountOptions": ["hard", "nfsvers=4.1,ro,noexec"]}),
    storage_class(mountOptions=["noatime", "nosuid"], parameters={"pathPattern": "x"}),
    document("PersistentVolume", spec=NFS | {"mountOptions": ["actimeo=30", "nocto", "fsc"]}),
    storage_class(mountOptions=["debug"]),
    document("Namespace", labels={LEVEL: "restricted"}),
]
each_refused = pytest.mark.parametrize(("doc", "place", "word"), REFUSED)


async def admit(world, doc):
    old = world.store.get(key_in(doc))
    return await Batch(world.store, world.config, world.cache).admit(doc, old)


async def store_as_a_release_did(world, doc):
    await world.store.commit([Create(key_in(doc), decode.admit(doc, create=True))])
    await world.cache.wait_revision(world.store.revision())
    return world.cache.snapshot.find(key_in(doc))


@each_refused
async def test_a_new_object_is_refused_with_the_place_and_a_remedy(doc, place, word):
    async with serving() as world:
        with pytest.raises(Invalid) as refusal:
            await admit(world, doc)
    (error,) = refusal.value.errors
    assert (error.path, word in error.message, bool(error.hint)) == (place, True, True)


@each_refused
def test_validate_names_the_line(doc, place, word, tmp_path, capsys):
    text = orjson.dumps(doc, option=orjson.OPT_INDENT_2).decode()
    (file := tmp_path / "it.json").write_text(text)
    assert run(["validate", str(file)]) == 1
    said = capsys.readouterr().err
    line = int(said.removeprefix(f"{file}:").partition(":")[0])
    assert place in said
    assert word.strip("'").lower() in text.splitlines()[line - 1].lower()


@each_refused
async def test_a_stored_object_can_be_edited_and_its_verdict_names_the_value(doc, place, word):
    async with serving() as world:
        obj, snapshot = await store_as_a_release_did(world, doc), world.cache.snapshot
        edited = copy.deepcopy(doc)
        edited["metadata"]["labels"]["team"] = "blue"
        assert (await admit(world, edited))["metadata"]["labels"]["team"] == "blue"
        assert obj in behaviours.candidates(snapshot)
        warnings = behaviours.settled(obj, snapshot, time.time()).warnings
        (warning,) = (each for each in warnings if word in each.text)
        assert "edgek edit" in warning.remedy


@pytest.mark.parametrize("doc", ACCEPTED)
async def test_what_is_applied_or_harmless_is_accepted(doc):
    async with serving() as world:
        assert await admit(world, doc)


async def test_an_edit_cannot_add_another_such_value():
    async with serving() as world:
        await store_as_a_release_did(world, storage_class(mountOptions=["sync"]))
        with pytest.raises(Invalid, match=r"mountOptions\[0\].*'noac'"):
            await admit(world, storage_class(mountOptions=["noac", "sync"]))


async def test_a_stored_gateway_with_a_private_address_can_be_edited_and_restored():
    listener = {"name": "http", "port": 80, "protocol": "HTTP"}
    spec = {"gatewayClassName": "edgek", "listeners": [listener]}
    doc = document("Gateway", spec=spec | {"addresses": [{"value": "192.168.1.9"}]})
    async with serving() as world:
        with pytest.raises(Invalid, match="keeps no client out"):
            await admit(world, doc)
        batch = Batch(world.store, world.config, world.cache)
        assert await batch.admit(doc, None, was_stored=True)
        await store_as_a_release_did(world, doc)
        assert await admit(world, document("Gateway", labels={"team": "blue"}, spec=doc["spec"]))


async def test_a_stored_workload_still_gets_its_pods():
    async with serving() as world:
        doc = workload("ReplicaSet", {APPARMOR: "runtime/default"})
        stored = await store_as_a_release_did(world, doc)
        result = replicaset.reconcile_set(stored, world.cache.snapshot, 1000.0, "n1")
    assert [write.key.kind for write in result.writes if isinstance(write, Create)] == ["Pod"]


async def test_a_joining_host_brings_such_an_object_along(tmp_path):
    async with serving(state_dir=tmp_path) as world:
        imports.save(tmp_path, [workload("Deployment", {APPARMOR: "runtime/default"})])
        pending.schedule_import(tmp_path)
        assert await imports.apply_saved(tmp_path, world.store, world.config) == (1, 0)


def mounting(**more):
    mount = {"name": "v", "mountPath": "/v", **more}
    return {
        "containers": [POD["containers"][0] | {"volumeMounts": [mount]}],
        "volumes": [{"name": "v"}],
    }


@pytest.mark.parametrize(
    ("spec", "field", "remedy"),
    [
        (POD | {"hostUsers": False}, "hostUsers", "runAsUser"),
        (mounting(recursiveReadOnly="IfPossible"), "recursiveReadOnly", "readOnly: true"),
        (mounting(recursiveReadOnly="Enabled", readOnly=True), "recursiveReadOnly", "set only"),
    ],
)
def test_a_field_that_would_protect_nothing_is_refused(spec, field, remedy):
    with pytest.raises(Invalid) as refusal:
        manifest.load(orjson.dumps(document("Pod", spec=spec)), "pod.json")
    (error,) = refusal.value.errors
    assert error.path.endswith(field)
    assert remedy in error.message
