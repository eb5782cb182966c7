"""The commands read the repository of format 1 with real restic, and never write to it."""

import base64
import json
import shutil
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
from attrs import evolve

from edgek.api.codec import structure_lenient
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Create
from edgek.controllers.claims import known_copies
from edgek.storage.offsite import layout, sender
from edgek.storage.offsite.sender import Access
from edgek.storage.operations import backups
from tests.integration.storage.backup.stored_repository import FIXTURE, PASSWORD, POINT, VOLUME
from tests.support.server.command import Edgek
from tests.support.server.serverkit import serving, start_here

pytestmark = pytest.mark.skipif(not shutil.which("restic"), reason="needs restic")
UID = "4e16fd15-8d53-5800-b457-438cbebcfd94"  # of its claim
CLUSTER = "ad42aee3-2c23-4737-bcc3-fdf6791048eb"  # that made it


@pytest.fixture
def place(tmp_path):
    return Path(shutil.copytree(FIXTURE, tmp_path / "repository"))


@asynccontextmanager
async def agent(place):
    async def absent(_path):
        return SimpleNamespace(mode=None)

    async def volumes():
        disks = SimpleNamespace(inspect=absent)
        return SimpleNamespace(class_directory=lambda _: "/volumes", disks=disks)

    cluster = SimpleNamespace(
        describe=lambda: {"cluster": "new"}, authority=lambda: SimpleNamespace(certificate=b"")
    )
    pod_io = SimpleNamespace(start_as_root=start_here)
    parts = {"pod_io": pod_io, "volumes": volumes, "cluster": cluster}
    async with serving(**parts, state_dir=place.parent / "state") as world:
        edgek = Edgek(world, place.parent)
        edgek.environment["RESTIC_PASSWORD"] = PASSWORD
        yield edgek


async def test_format_1_opens(place):
    async with agent(place) as edgek:
        source = "--repository", str(place)
        (point,) = json.loads(await edgek("backup", "list", *source, "-o", "json"))["items"]
        assert (point["id"], point["complete"]) == (POINT, True)
        assert point["claims"] == [{"claim": "default/notes", "snapshot": VOLUME}]
        said = await edgek("restore", *source, "-n", "default", "--claim=notes", "--dry-run")
    assert "would restore 2 objects, 0 images and 1 volume" in said
    assert sorted(p.name for p in place.rglob("*")) == sorted(p.name for p in FIXTURE.rglob("*"))


async def test_what_cannot_be_opened_is_explained(place, tmp_path):
    async with agent(place) as edgek:
        assert "has no BackupSchedule" in await edgek("backup", "list", code=1)
        said = await edgek("backup", "list", "--repository=rest:http://me:hush@nas/", code=1)
        assert ("without a password" in said, "hush" in said) == (True, False)
        restore = "restore", f"--repository={place}", f"--credentials={tmp_path}"
        assert "password is missing" in await edgek(*restore, code=1)
        (tmp_path / "RESTIC_PASSWORD").write_text("wrong\n")
        assert "does not open with this password" in await edgek(*restore, code=1)


@asynccontextmanager
async def scheduled(place):
    """Yield the context of an agent with two schedules, and the repository's claim."""
    secret = {"data": {"RESTIC_PASSWORD": base64.b64encode(PASSWORD.encode()).decode()}}
    docs = [("v1", ObjectKey("Secret", "kube-system", "keys"), secret)] + [
        ("edgek.dev/v1", ObjectKey("BackupSchedule", "", name),
         {"spec": {"repository": str(at), "secretRef": {"name": "keys"}, "suspend": True}})
        for name, at in (("disk", place), ("gone", place / "absent"))
    ]  # fmt: skip
    meta = {"name": "notes", "namespace": "default", "uid": UID}
    claim = structure_lenient(
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": meta}
    )
    async with agent(place) as edgek:
        world = edgek.world
        for version, key, rest in docs:
            named = {"name": key.name, **({"namespace": key.namespace} if key.namespace else {})}
            doc = {"apiVersion": version, "kind": key.kind, "metadata": named, **rest}
            await world.store.commit([Create(key, doc)])
        await world.cache.wait_revision(world.store.revision())
        yield SimpleNamespace(
            cache=world.cache, config=world.config, pod_io=world.pod_io, rights=None
        ), claim  # fmt: skip


def cluster(name, certificate=""):
    authority = SimpleNamespace(certificate=certificate.encode())
    return SimpleNamespace(describe=lambda: {"cluster": name}, authority=lambda: authority)


async def test_recover_offers_backups_only_to_administrators(place):
    async with scheduled(place) as (context, claim):
        context.cluster = cluster(CLUSTER)
        (backup,), (problem,) = await backups.of(context, claim)
        context.rights = SimpleNamespace(is_administrator=False)
        assert await backups.of(context, claim) == ([], [backups.HIDDEN])
    assert (backup.copy.name, backup.copy.epoch) == (f"offsite/{VOLUME}", 1)
    assert (backup.copy.cluster, backup.copy.foreign) == ("", False)
    assert backup.command.endswith(f"--schedule disk -n default --claim notes --point {POINT}")
    assert problem.startswith("backupschedule/gone is left out: the repository")


async def test_recover_tells_a_former_clusters_backups_from_another_clusters(place, monkeypatch):
    async def listing(_start, access):
        return saved if access == own else []

    async def offered(certificate):
        context.cluster = cluster("new", certificate)
        (backup,), _ = await backups.of(context, claim)
        assert (backup.copy.cluster, backup.copy.epoch) == (CLUSTER, 0)
        return backup.copy

    async with scheduled(place) as (context, claim):
        snapshot = context.cache.snapshot
        schedule = snapshot.find(ObjectKey("BackupSchedule", "", "disk"))
        own = Access.of(schedule, snapshot, context.config.state_dir)
        saved = await sender.listing(start_here, own)
        monkeypatch.setattr(sender, "listing", listing)
        text = await sender.run(start_here, own, "dump", "--no-lock", POINT, f"/{layout.OBJECTS}")
        certificate = json.loads(text.splitlines()[1])["authority"]["certificate"]
        former, other = await offered(certificate), await offered("another CA")
        saved.insert(0, layout.Saved("0" * 8, former.time - 1, "", ("edgek", "cluster=new")))
        after_parting = await offered(certificate)
    assert (former.foreign, other.foreign, after_parting.foreign) == (False, True, True)
    dead = evolve(former, kind="bound", time=0, reachable=False)
    older = evolve(former, time=former.time - 9)
    assert known_copies.best_first([other, dead, older]) == [older, dead, other]
