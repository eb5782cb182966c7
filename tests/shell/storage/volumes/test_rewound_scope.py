"""Which paths of a folder a rewind to a restore point replaces."""

import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Create


def point(name, written):
    """Return the write of a point whose service wrote to one sub-folder, and read another."""
    mounts = [
        {"name": "data", "mountPath": "/data", "subPath": written},
        {"name": "data", "mountPath": "/etc/db", "subPath": "config", "readOnly": True},
    ]
    pod = {
        "containers": [{"name": "db", "image": "db", "volumeMounts": mounts}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
    }
    doc = {
        "apiVersion": "edgek.dev/v1",
        "kind": "RestorePoint",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"workloads": [{"kind": "Deployment", "name": "db", "template": {"spec": pod}}]},
    }
    return Create(ObjectKey("RestorePoint", "default", name), doc)


async def test_it_replaces_what_the_versions_of_both_points_wrote(node, tmp_path, autojump_clock):
    folder = tmp_path / "data"
    folder.mkdir()
    async with node() as rig:
        rig.claim(hostPath={"path": str(folder)})
        rig.store.commit_now([point("other", "15"), point("target", "16"), point("saved", "17")])
        await trio.sleep(1)
        restore = rig.pods.storage.volumes.get().folder_restore
        scope = await restore.scopes.rewound_scope(rig.volume(), str(folder), ("target", "saved"))
        assert scope.parts == ["16", "17"]
