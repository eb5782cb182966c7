"""Pods with inline nfs volumes and hostPaths on file servers."""

import pytest

from edgek.api import share
from edgek.api.grant import Grant
from edgek.host.facts.grants import Grants
from edgek.storage.context import Context
from tests.support.pods.podman_rig import pod_document

FILMS = {"nfs": {"server": "nas", "path": "/export/films", "readOnly": True}}


@pytest.fixture
def nas(tmp_path, monkeypatch):
    """The mount point of the granted share nas:/export."""
    grant = Grant(type="share", name="nas", options={"source": "nas:/export"})
    monkeypatch.setattr(share, "DIRECTORY", str(tmp_path / "shares"))
    monkeypatch.setattr(Context, "shares", lambda _: (grant,))
    monkeypatch.setattr(Grants, "of", lambda _, type_: (grant,) if type_ == share.TYPE else ())
    (tmp_path / "shares" / "nas" / "films").mkdir(parents=True)
    return tmp_path / "shares" / "nas"


def user(rig, source, name="web"):
    container = {"volumeMounts": [{"name": "v", "mountPath": "/data"}]}
    rig.create(pod_document(name, volumes=[{"name": "v", **source}], container=container))


async def test_a_pod_waits_for_its_share_and_never_gets_the_bare_mount_point(
    node, autojump_clock, nas
):
    async with node() as rig:
        user(rig, FILMS)
        await rig.until_waiting(f"the share at {nas} is not mounted")
        assert rig.status("web").container_statuses[0].state.waiting.facts == {"cause": "Share"}
        rig.mount(nas, "systemd-1", "autofs")
        rig.root.dead = str(nas)
        await rig.until_waiting("nas:/export cannot be mounted")
        await rig.until(lambda: "nas" in dict(rig.board.share_problems))
        rig.mount(nas, "nas:/export", "nfs4")
        rig.root.dead = ""
        await rig.until_phase("web", "Running")
        mount = rig.data_mount()
        assert (mount["source"], "ro" in mount["options"]) == (f"{nas}/films", True)
        await rig.until(lambda: not rig.board.share_problems)


async def test_a_host_path_is_made_on_the_share_and_cannot_leave_it(node, autojump_clock, nas):
    async with node() as rig:
        rig.mount(nas, "nas:/export", "nfs4")
        user(rig, {"hostPath": {"path": f"{nas}/new", "type": "DirectoryOrCreate"}})
        await rig.until_phase("web", "Running")
        assert (nas / "new").is_dir()
        (nas / "out").symlink_to(rig.config.state_dir)
        user(rig, {"hostPath": {"path": f"{nas}/out"}}, "out")
        await rig.until_waiting("leads out of its share", "out")
        user(rig, {"hostPath": {"path": f"{nas}2/a"}}, "other")
        await rig.until_waiting("`sudo edgek host share SOURCE --name nas2`", "other")


async def test_a_host_path_on_a_dead_mount_of_the_owner_waits(node, autojump_clock, tmp_path):
    async with node() as rig:
        (tmp_path / "own").mkdir()
        rig.mount(tmp_path / "own", "//nas/own", "cifs")
        rig.root.dead = str(tmp_path / "own")
        user(rig, {"hostPath": {"path": str(tmp_path / "own")}})
        await rig.until_waiting("does not respond. Check the file server //nas/own")
        rig.root.dead = ""
        await rig.until_phase("web", "Running")
