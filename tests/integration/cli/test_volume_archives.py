"""Snapshots, clones, exports and imports, from the command to real files."""

import io
import os
import tarfile
from types import SimpleNamespace

import pytest

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.host.runtime.exec.nsexec import open_zygote
from edgek.storage.operations import trash
from tests.integration.storage.copies.copying import Side
from tests.support import privileges
from tests.support.pods.podman_rig import NODE
from tests.support.pods.volume_rig import volume_rig
from tests.support.server.command import Edgek
from tests.support.server.serverkit import serving, start_here

pytestmark = [
    pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking()),
    pytest.mark.timeout(600),
]


async def test_data_goes_through_a_snapshot_a_clone_and_an_archive(tmp_path, monkeypatch, nursery):
    monkeypatch.setattr(trash, "BIND_WAIT_S", 0)  # No controller runs.
    async with open_zygote() as zygote, volume_rig(tmp_path / "place", monkeypatch) as rig:
        side = await Side().open(rig, zygote, nursery, 100000, NODE)
        side.volumes.copies, rows = side.copies, os.urandom(3 << 20)
        rig.claim()
        source = await side.volumes.ensure(rig.volume())
        (source / "rows").write_bytes(rows)

        async def volumes():
            return side.volumes

        def made(claim):
            every = world.cache.snapshot.list(PersistentVolume)
            return [source.parent / v.key.name for v in every if v.claim_key().name == claim]

        pod_io, file = SimpleNamespace(start_as_root=start_here), tmp_path / "data.tar"
        async with serving(store=rig.store, pod_io=pod_io, volumes=volumes, node=NODE) as world:
            edgek = Edgek(world, tmp_path)
            await edgek("volume", "snapshot", "data", "first", "--freeze-limit=0")
            (source / "rows").write_bytes(b"later")
            assert "first" in await edgek("volume", "snapshots", "data")
            await edgek("volume", "clone", "data", "twin", "--snapshot=first")
            await edgek("volume", "export", "data", str(file), "--snapshot=first")
            await edgek("volume", "import", "fresh", str(file))
            assert [(at / "rows").read_bytes() == rows for at in made("twin") + made("fresh")] == [
                True, True,
            ]  # fmt: skip
            assert "is not empty" in await edgek("volume", "import", "data", str(file), code=1)
            with tarfile.open(file, "w") as tar:  # It is refused while most is still to be sent.
                for name in ("../outside", "rows"):
                    (member := tarfile.TarInfo(name)).size = len(rows)
                    tar.addfile(member, io.BytesIO(rows))
            said = await edgek("volume", "import", "other", str(file), code=1)
            assert ("nothing was imported" in said, made("other")) == (True, [])
            await edgek("volume", "delete-snapshot", "data", "first")
            assert await side.copies.list() == []
