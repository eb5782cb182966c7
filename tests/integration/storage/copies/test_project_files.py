"""Which files a restore, a recovery and a move put into a folder, with the real workers."""

import os
import shutil
import time
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import trio
from attrs import evolve

from edgek.api.copies import SNAPSHOT, KnownCopy
from edgek.api.kinds import persistentvolume as pv
from edgek.api.meta import ObjectKey
from edgek.cluster.cache import claims
from edgek.cluster.store.api import Create
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import folder_restore, losses, switch
from edgek.errors import Unavailable
from edgek.host.runtime.exec.nsexec import open_zygote
from edgek.storage.commits import commit
from edgek.storage.operations import recover
from edgek.storage.volumes.mover import Mover, end_of_second
from tests.integration.storage.copies.copying import Side, pytestmark  # noqa: F401
from tests.integration.storage.copies.folder_trees import files, tree
from tests.support.pods.podman_rig import NODE, pod_document
from tests.support.pods.volume_rig import volume_rig
from tests.support.storage.replica_tasks import context

CLAIM = ObjectKey("PersistentVolumeClaim", "default", "data")
OWN = {".env", "db.env", "compose.yaml", ".git/HEAD", ".git/hooks/run"}
DATA = {"data/.env", "data/.git/HEAD", "data/rows"}
ALL = {*OWN, *DATA, "app.conf"}
WRITTEN, READ = {}, {"readOnly": True}


class FolderClaim:
    """A claim on a folder. Each of its files says "here", and each that arrives says "sent"."""

    def __init__(self, side, folder):
        self.rig, self.volumes, self.folder = side.rig, side.volumes, folder
        self.snapshot = side.rig.cache.snapshot
        self.volumes.copies = side.copies

    async def create(self, source, *mounts, only=None):
        tree(self.folder, dict.fromkeys(ALL, "here"))
        self.rig.storage_class("local", self.rig.directory)
        self.rig.claim(policy="Retain", hostPath={"path": str(self.folder)})
        at = [{"name": "v", "mountPath": f"/{n}", **mount} for n, mount in enumerate(mounts)]
        volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]
        pod = pod_document("web", volumes=volumes, container={"volumeMounts": at})
        pod["spec"].pop("nodeName", None)
        await self.commit([Create(ObjectKey("Pod", "default", "web"), pod)])
        await self.mark(self.claim(), {"edgek.dev/compose-source": source, pv.ONLY: only})
        await self.mark(self.bound(), {pv.ONLY: only})
        await self.volumes.ensure(self.bound())

    async def commit(self, writes):
        await commit(self.volumes._context, lambda: writes)

    async def mark(self, obj, marks):
        await self.commit(edit(obj, with_annotations(obj, marks)))

    def claim(self):
        return self.snapshot.find(CLAIM)

    def bound(self):
        return claims.volume_of(self.claim(), self.snapshot)

    async def switch(self, *, moved=False, entry="", from_copy="", names=ALL):
        await self.volumes.copies.prepare(str(self.rig.directory), shared=False)
        model = with_annotations(
            self.bound(), {pv.PROVISIONED_BY: "edgek.dev/local", pv.EPOCH: "1"}
        )
        source = evolve(model.spec.host_path, path=str(self.rig.directory / "former"))
        model = evolve(model, spec=evolve(model.spec, host_path=source))
        new = switch.successor(model, NODE, self.snapshot, from_copy="move" if moved else from_copy)
        new = with_annotations(new, {pv.MOVED: "1-2" if moved else None})
        self.sent = tree(Path(new.path()), dict.fromkeys(names, "sent"))
        await self.commit(switch.switch([new], self.snapshot, keep=True, entry=entry))
        await self.left_at(time.time())

    async def left_at(self, when):
        await self.mark(self.rig.volume(), {pv.WRITTEN_AT: str(int(when))})

    async def place(self):
        """Return the files that were replaced."""
        await self.volumes.folder_restore.run(self.bound())
        assert self.bound().is_folder()
        return {name for name, text in files(self.folder).items() if text == "sent"}

    def note(self):
        return self.bound().metadata.annotations.get("edgek.dev/placed", "")

    def trashed(self):
        return files(self.rig.directory / ".edgek/trash/pvc-data-e1-replaced")


@pytest.fixture
async def site(tmp_path, monkeypatch, nursery):
    monkeypatch.setattr(Mover, "run", staticmethod(trio.sleep_forever))  # Tests take its steps.
    async with open_zygote() as zygote, volume_rig(tmp_path / "node", monkeypatch) as rig:
        yield FolderClaim(
            await Side().open(rig, zygote, nursery, 100000, NODE), tmp_path / "folder"
        )


@pytest.mark.parametrize(
    ("source", "mounts", "replaced"),
    [
        ("data", [WRITTEN], ALL),
        (None, [WRITTEN], ALL),
        (".", [READ, {"subPath": "data"}], DATA),
        (".", [READ, {"subPath": ".env"}], {".env"}),
        (".", [WRITTEN, {"subPath": ".env"}], ALL - OWN | {".env"}),
        (".", [WRITTEN, {"subPath": ".git/hooks"}], ALL - OWN | {".git/hooks/run"}),
    ],
)
async def test_a_rewind_replaces_data_whatever_its_name(site, source, mounts, replaced):
    await site.create(source, *mounts)
    await site.switch()
    assert await site.place() == replaced
    assert files(site.folder).keys() == ALL


async def test_a_rewind_names_what_it_spared_that_differs(site):
    await site.create(".", WRITTEN, {"subPath": ".env", **READ})
    await site.switch()
    tree(site.sent, {"db.env": "here"})
    assert await site.place() == ALL - OWN
    assert site.note().endswith("these differ: '.env', '.git', 'compose.yaml'.")


@pytest.mark.parametrize(
    ("source", "mount", "moved", "is_spared"),
    [
        (".env", READ, False, True),
        (".env", READ, True, False),
        (".env", WRITTEN, False, False),
        ("config/.env", READ, False, False),
    ],
)
async def test_a_claim_on_one_env_file(site, source, mount, moved, is_spared):
    await site.create(source, {"subPath": ".env", **mount}, only=".env")
    await site.switch(moved=moved, names=[".env"])
    assert await site.place() == (set() if is_spared else {".env"})
    assert files(site.folder).keys() == ALL
    assert ("not restored" in site.note()) == is_spared


@pytest.mark.parametrize("how", [{"moved": True}, {"entry": "e"}, {"from_copy": "replica"}])
async def test_a_move_and_a_recovery_from_the_trash_or_a_replica_spare_nothing(site, how):
    await site.create(".", READ, {"subPath": "data"})
    await site.switch(**how)
    assert await site.place() == ALL
    assert site.trashed() == dict.fromkeys(ALL, "here")
    assert all(repr(name) in site.note() for name in ALL)
    assert not losses.of(site.claim())


async def test_an_edit_of_a_stale_read_only_file_is_a_loss_even_with_an_old_date(site):
    await site.create("app.conf", {"subPath": "app.conf", **READ}, only="app.conf")
    await site.switch(moved=True, names=["app.conf"])
    await site.left_at(time.time() - 60)
    os.utime(site.folder / "app.conf", (5, 5))
    assert await site.place() == {"app.conf"}
    (loss,) = losses.of(site.claim())
    assert "('app.conf')" in loss.cause
    assert (loss.copy, site.trashed()) == ("pvc-data-e1-replaced", {"app.conf": "here"})


async def test_it_is_a_loss_if_data_comes_home_without_the_projects_files(site):
    await site.create(".", WRITTEN)
    await site.switch(moved=True, names=DATA)
    await site.place()
    (loss,) = losses.of(site.claim())
    assert {name for name in ALL if repr(name) in loss.cause} == OWN


async def test_a_move_leaves_an_equal_folder_that_is_only_read(site):
    await site.create("config", READ)
    await site.switch(moved=True)
    shutil.copytree(site.folder, site.sent, dirs_exist_ok=True)
    await site.place()
    assert (site.trashed(), site.note()) == ({}, "")


@pytest.mark.parametrize(("parts", "has_begun"), [("[]", False), ('["data"]', True)])
async def test_a_move_that_an_older_agent_began_brings_everything(site, parts, has_begun):
    await site.create(".", READ, {"subPath": "data"})
    await site.switch(moved=True)
    await site.mark(site.bound(), {pv.INTO_PARTS: parts})
    if has_begun:
        shutil.copytree(site.folder, site.rig.directory / ".edgek/trash/pvc-data-e1-replaced")
        await site.commit(folder_restore.begin(site.bound(), site.snapshot, trashed=True))
        tree(site.folder, {".edgek-draft/HEAD": "se", "data/rows": "s"})
    await site.place()
    assert files(site.folder) == dict.fromkeys(ALL, "sent")


async def test_a_resumed_restore_replaces_no_file_that_the_trash_lacks(site):
    await site.create("data", WRITTEN)
    await site.switch()
    await site.commit(folder_restore.begin(site.bound(), site.snapshot, trashed=False))
    site.volumes.state.static.clear()  # as on a new host
    tree(site.folder, dict.fromkeys(ALL - {".env"}, "se"))
    with pytest.raises(Unavailable, match=r"other files, such as '\.env'"):
        await site.place()
    (site.folder / ".env").unlink()
    assert await site.place() == ALL


async def test_an_interrupted_move_is_completed_and_still_names_the_files(site, monkeypatch):
    await site.create(".", WRITTEN)
    await site.switch(moved=True)
    run = site.volumes.copies.workers.run

    async def interrupted(what, call):
        if call.name == "put":
            shutil.rmtree(site.folder / ".git")
            raise Unavailable("interrupted")
        await run(what, call)

    with monkeypatch.context() as patch:
        patch.setattr(site.volumes.copies.workers, "run", interrupted)
        with pytest.raises(Unavailable, match="interrupted"):
            await site.place()
    assert await site.place() == ALL
    assert site.trashed() == dict.fromkeys(ALL, "here")
    assert "'.git/HEAD'" in site.note()


def edit_before(job, site, monkeypatch, edits):
    """Write files into the folder once, just before a worker does the job."""
    run, waiting = site.volumes.copies.workers.run, [edits]

    async def edited(what, call):
        if call.name == job and waiting:
            tree(site.folder, waiting.pop())
        await run(what, call)

    monkeypatch.setattr(site.volumes.copies.workers, "run", edited)


@pytest.mark.parametrize("name", ["compose.yaml", "data/new"])
async def test_an_edit_that_the_trash_lacks_is_not_overwritten(site, monkeypatch, name):
    await site.create(".", WRITTEN)
    await site.switch(moved=True)
    after_a_power_cut = {"data/rows": "se", "app.conf": "\0\0\0\0"}
    edit_before("put", site, monkeypatch, {name: "mine", **after_a_power_cut})
    for _ in range(2):
        with pytest.raises(Unavailable, match=f"'{name}' was changed meanwhile"):
            await site.place()
        assert files(site.folder) == dict.fromkeys(ALL, "here") | after_a_power_cut | {name: "mine"}
    (site.folder / name).unlink()
    assert await site.place() == ALL


async def test_an_edit_between_the_comparison_and_the_trash_is_a_loss(site, monkeypatch):
    await site.create(".", WRITTEN)
    await site.switch(moved=True)
    await site.left_at(await end_of_second())  # as a move does before its last pass
    edit_before("check", site, monkeypatch, {"late.env": "mine"})
    await site.place()
    (loss,) = losses.of(site.claim())
    assert "('late.env')" in loss.cause
    assert site.trashed()["late.env"] == "mine"


@pytest.mark.parametrize(
    ("source", "mounts", "replaced"),
    [
        ("data", [WRITTEN], ALL),
        (".", [READ, {"subPath": "data"}], DATA),
        (".", [WRITTEN, {"subPath": ".git/hooks"}], ALL - OWN | {".git/hooks/run"}),
    ],
)
async def test_a_rewind_away_from_the_folder_spares_the_same(site, source, mounts, replaced):
    await site.create(source, *mounts)
    await site.switch()
    await site.mark(site.bound(), dict.fromkeys((pv.INTO_FOLDER, pv.INTO_PARTS, pv.FROM_COPY)))

    async def fill(new):
        tree(Path(new.path()), dict.fromkeys(ALL, "old"))

    await site.volumes.replacement.replace(site.bound(), fill)
    wanted = dict.fromkeys(ALL, "sent") | dict.fromkeys(replaced, "old")
    assert files(Path(site.bound().path())) == wanted
    assert ("'compose.yaml'" in site.note()) == (source == "." and WRITTEN in mounts)


@pytest.mark.parametrize("is_readable", [True, False])
async def test_a_recovery_away_from_the_folder_spares_what_it_can(site, monkeypatch, is_readable):
    await site.create(".", WRITTEN)
    await site.switch()
    await site.mark(site.bound(), dict.fromkeys((pv.INTO_FOLDER, pv.INTO_PARTS, pv.FROM_COPY)))
    new = switch.successor(site.bound(), NODE, site.snapshot)
    tree(Path(new.path()), dict.fromkeys(ALL, "old"))
    monkeypatch.setattr(recover, "_prepare_successor", AsyncMock(return_value=new))
    if not is_readable:
        shutil.rmtree(site.sent)
    copy = recover.LocalCopy(KnownCopy(kind=SNAPSHOT, name="s", node=NODE, time=5, epoch=1))
    await recover._replace(context(site.rig), site.claim(), copy, site.volumes, force=False)
    spared = {name for name, text in files(Path(site.bound().path())).items() if text == "sent"}
    assert spared == (OWN if is_readable else set())
    assert ("'compose.yaml'" if is_readable else "could not be spared") in site.note()


async def test_a_link_that_the_trash_lacks_is_not_removed(site, monkeypatch):
    await site.create(".", WRITTEN)
    await site.switch(moved=True)
    (site.folder / "saved").symlink_to("data")
    edit_before("put", site, monkeypatch, {"late": "mine"})
    with pytest.raises(Unavailable):
        await site.place()
    (site.folder / "late").unlink()
    (site.folder / "late").symlink_to("nowhere")
    with pytest.raises(Unavailable, match="'late' was changed meanwhile"):
        await site.place()
    (site.folder / "late").unlink()
    assert await site.place() == ALL


async def test_a_file_that_is_open_for_writing_is_not_replaced(site):
    await site.create(".", WRITTEN)
    await site.switch()
    with (site.folder / "app.conf").open(), (site.folder / ".env").open("a"):
        with (site.folder / "data/rows").open("a") as rows:
            with pytest.raises(Unavailable, match="open for writing: 'data/rows'"):
                await site.place()
            rows.write(" and more")
        assert await site.place() == ALL - OWN
    assert site.trashed()["data/rows"] == "here and more"
