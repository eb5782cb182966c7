"""A pod's options, over a fake runtime: dependencies, names of the host and an image's VOLUMEs."""

from pathlib import Path

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Create, Delete, PutStatus
from edgek.host.runtime.model import Image
from edgek.pods.worker import CLIENT_WAIT_S
from edgek.status.behaviours.registry import settled
from tests.shell.pods.helpers import marked, waits
from tests.support.pods.podman_rig import IMAGE, pod_document, running_rig


async def test_a_first_start_waits_for_each_dependency(tmp_path, autojump_clock):
    db, job = ObjectKey("Pod", "default", "db"), ObjectKey("Job", "default", "migrate")

    def db_runs(ready):
        status = {"name": "db", "ready": ready, "state": {"running": {}}}
        rig.store.commit_now([PutStatus(db, {"containerStatuses": [status]})])

    async with running_rig(tmp_path) as rig:
        gates = "main:db=started,main:db=healthy,main:migrate=completed"
        rig.create(marked(pod_document("web"), depends_on=gates))
        await rig.until(lambda: waits(rig).endswith("db to start"))
        rig.store.commit_now([Create(db, pod_document("db", container={"name": "db"}))])
        db_runs(False)
        await rig.until(lambda: waits(rig).endswith("db to become ready"))
        template = {"spec": pod_document("x", container={"name": "migrate"})["spec"]}
        doc = {"apiVersion": "batch/v1", "kind": "Job", "spec": {"template": template}}
        meta = {"name": "migrate", "namespace": "default"}
        rig.store.commit_now([Create(job, doc | {"metadata": meta})])
        db_runs(True)
        await rig.until(lambda: "migrate to complete" in waits(rig))
        done = {"conditions": [{"type": "Complete", "status": "True"}]}
        rig.store.commit_now([PutStatus(job, done)])
        await rig.until_phase("web", "Running")

        db_runs(False)  # A restart does not wait.
        rig.runtime.finish(rig.runtime.find("main").id, 1)
        main = lambda: rig.status("web").container_statuses[0]  # noqa: E731
        await rig.until(lambda: main().restart_count == 1 and main().state.running is not None)


async def test_a_container_waits_for_one_of_its_own_pod(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        doc = marked(pod_document("web"), depends_on="main:vpn=healthy", host_names="host.lan")
        doc["spec"]["containers"].append({"name": "vpn", "image": IMAGE})
        rig.create(doc)
        ready = lambda: [c.ready for c in rig.status("web").container_statuses]  # noqa: E731
        await rig.until(lambda: ready() == [True, True])
        main, vpn = (rig.runtime.find(name).id for name in ("main", "vpn"))
        assert rig.runtime.calls.index(f"start {vpn}") < rig.runtime.calls.index(f"start {main}")
        mounts = {m["destination"]: m["source"] for m in rig.runtime.payloads[main]["mounts"]}
        assert "192.0.2.1\thost.lan" in Path(mounts["/etc/hosts"]).read_text()  # noqa: ASYNC240


@pytest.mark.parametrize("finalizers", [(), ("foregroundDeletion",)])
async def test_a_renamed_service_waits_for_its_former_pod(tmp_path, autojump_clock, finalizers):
    def own(doc, kind):
        """Create a controller for the document, and return the references to it."""
        spec = {"selector": {}, "template": {"spec": pod_document("x")["spec"]}}
        meta = {"name": doc["metadata"]["name"], "namespace": "default"}
        owner = {"apiVersion": "apps/v1", "kind": kind, "metadata": meta, "spec": spec}
        meta |= {"ownerReferences": own(owner, "Deployment")} if kind == "ReplicaSet" else {}
        made = rig.store.commit_now([Create(ObjectKey(kind, "default", meta["name"]), owner)])
        ref = {"apiVersion": "apps/v1", "kind": kind, "name": meta["name"], "controller": True}
        return [ref | {"uid": made[-1].doc["metadata"]["uid"]}]

    def create(name, *, compose=True, **mount):
        mounts = {"volumeMounts": [{"name": "v", "mountPath": "/data", **mount}]}
        volume = {"name": "v", "hostPath": {"path": str(tmp_path / "data")}}
        doc = pod_document(name, container=mounts, volumes=[volume])
        doc["metadata"]["labels"] = {"edgek.dev/compose-service": name} if compose else {}
        doc["metadata"]["ownerReferences"] = own(doc, "ReplicaSet")
        rig.create(doc)

    (tmp_path / "data").mkdir()
    async with running_rig(tmp_path) as rig:
        for name in ("old", "peer"):  # They share the folder on purpose.
            create(name)
            await rig.until_phase(name, "Running")
        old = ObjectKey("Deployment", "default", "old")
        rig.store.commit_now([Delete(old, add_finalizers=finalizers)])
        create("web")
        create("reader", readOnly=True)
        create("plain", compose=False)
        for name in ("reader", "plain"):
            await rig.until_phase(name, "Running")
        await rig.until(lambda: bool(waits(rig)) or rig.status("web").phase == "Running")
        assert "pod old of the removed service old to stop" in waits(rig)
        rig.delete("old")
        await rig.until_phase("web", "Running")


async def test_a_warning_names_the_volumes_of_an_image_that_are_not_kept(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.runtime.local[IMAGE] = Image("sha256:db", volumes=("/kept/", "/kept/below", "/lost"))
        mounts = {"volumeMounts": [{"name": "v", "mountPath": "/kept"}]}
        for name, labels in (("plain", {}), ("web", {"edgek.dev/compose-service": "web"})):
            doc = pod_document(name, container=mounts, volumes=[{"name": "v", "emptyDir": {}}])
            doc["metadata"]["labels"] = labels
            rig.create(doc)
            await rig.until_phase(name, "Running")
        await rig.until(lambda: bool(rig.events("ImageVolumeNotKept")))
        (message,) = rig.events("ImageVolumeNotKept")
        assert "writes to '/lost', a VOLUME" in message
        warnings = settled(rig.pod("web"), rig.cache.snapshot, 0.0).warnings
        assert message in [warning.text for warning in warnings]
        modes = [p.get("image_volume_mode") for p in rig.runtime.payloads.values() if "pod" in p]
        assert modes == [None, "ignore"]


async def test_a_one_off_that_no_client_starts_is_removed(tmp_path, autojump_clock):
    key = ObjectKey("Pod", "default", "web")
    async with running_rig(tmp_path) as rig:
        doc = marked(pod_document("web"), one_off="keep", depends_on="main:db=started")
        doc["spec"]["restartPolicy"] = "Never"
        rig.create(doc)
        await trio.sleep(2 * CLIENT_WAIT_S)  # Its client does not attach before its turn.
        db = ObjectKey("Pod", "default", "db")
        rig.store.commit_now([Create(db, pod_document("db", container={"name": "db"}))])
        status = {"name": "db", "state": {"running": {}}}
        rig.store.commit_now([PutStatus(db, {"containerStatuses": [status]})])
        await trio.sleep(CLIENT_WAIT_S / 2)
        assert rig.status("web").container_statuses[0].state.waiting.reason == "WaitingForClient"
        await trio.sleep(CLIENT_WAIT_S)
        await rig.until(lambda: rig.cache.snapshot.find(key) is None)
