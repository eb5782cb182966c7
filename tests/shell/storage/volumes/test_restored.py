"""A restored pod does not start on an empty stand-in for the files that its backup lacked."""

import pytest

from edgek.api.kinds.persistentvolume import ACCEPTED, CREATED, RESTORED_WITHOUT_DATA
from edgek.api.kinds.pod import RESTORED_WITHOUT
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Replace
from tests.support.pods.podman_rig import key, pod_document

VOLUME = ObjectKey("PersistentVolume", "", "pvc-data")


def annotate(rig, key, change):
    doc = rig.store.get(key)
    meta = {**doc["metadata"], "annotations": change(doc["metadata"].get("annotations", {}))}
    rig.store.commit_now([Replace(key, {**doc, "metadata": meta}, base=doc)])


@pytest.mark.parametrize("is_accepted", [False, True])
async def test_a_host_folder(node, autojump_clock, tmp_path, is_accepted):
    (data := tmp_path / "data/empty").mkdir(parents=True)
    (data / ".gitkeep").touch()
    volumes = [{"name": "v", "hostPath": {"path": str(data.parent)}}]
    container = {"volumeMounts": [{"name": "v", "mountPath": "/data"}]}
    pod = pod_document("web", volumes=volumes, container=container)
    pod["metadata"]["annotations"] = {RESTORED_WITHOUT: f"/no/longer/used\n{data.parent}"}
    async with node() as rig:
        rig.create(pod)
        await rig.until_waiting(f"without the files of {data.parent}")
        assert f"`edgek annotate pod/web {RESTORED_WITHOUT}-`" in rig.waiting()
        if is_accepted:
            annotate(rig, key("web"), lambda _: {})
        else:
            (data / "table").touch()
        await rig.until_phase("web", "Running")


@pytest.mark.parametrize("is_accepted", [False, True])
async def test_a_static_volume(node, autojump_clock, tmp_path, is_accepted):
    data = tmp_path / "data"
    async with node() as rig:
        rig.claim(hostPath={"path": str(data), "type": "DirectoryOrCreate"})
        annotate(rig, VOLUME, lambda was: {**was, CREATED: "true", RESTORED_WITHOUT_DATA: "true"})
        rig.user()
        await rig.until_waiting(f"without the files of {data}")
        assert not data.exists()
        if is_accepted:
            annotate(rig, VOLUME, lambda was: {**was, RESTORED_WITHOUT_DATA: ACCEPTED})
        else:
            data.mkdir()
            (data / "table").touch()
        await rig.until_phase("web", "Running")
