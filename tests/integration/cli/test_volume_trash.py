"""`edgek volume undelete`, `adopt` and `purge` against a real server with a fake node."""

import os
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from edgek.api.codec import structure_lenient
from edgek.api.kinds.storageclass import BUILT_IN
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Replace
from edgek.storage.layout.records import Entry
from edgek.storage.operations import trash
from tests.integration.cli.helpers import put_claim
from tests.support.server.command import Edgek
from tests.support.server.serverkit import serving

DIRECTORY = Path("/volumes")


def entry(name, seconds_left, claim="data", uid="one", namespace="default", **fields):
    spec = {
        "capacity": {"storage": "5Gi"},
        "claimRef": {"namespace": namespace, "name": claim, "uid": uid},
        "persistentVolumeReclaimPolicy": "Delete",
    }
    doc = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec}
    return Entry(
        name=name, directory=DIRECTORY, path=DIRECTORY / name, claim=None,
        volume=structure_lenient(doc) if claim else None, seconds_left=seconds_left, **fields,
    )  # fmt: skip


class Volumes:
    def __init__(self):
        self.moves = []
        self.meanwhile = None
        self.purged = []
        self.damage = SimpleNamespace(check=AsyncMock(return_value=[]))
        self.entries = [
            entry("pvc-old", 10.0),
            entry("pvc-new", 20.0),
            entry("pvc-x", 30.0, "other"),
        ]

    snapshots = SimpleNamespace(kept=lambda: trio.to_thread.run_sync(list))

    async def get(self):
        return self

    async def trash(self):
        return self.entries

    async def purge(self, directory, name):
        self.purged.append((directory, name))

    async def orphans(self):
        return [entry("pvc-orphan", None, claim="")]

    async def restore(self, name, volume):
        self.moves.append((name, volume.metadata.name))
        if self.meanwhile:
            await self.meanwhile()

    def here(self):
        return []

    def classes(self):
        return BUILT_IN

    def class_directory(self, _):
        return str(DIRECTORY)

    def directories(self):
        return {str(DIRECTORY): False}


@pytest.fixture
def volumes(monkeypatch):
    monkeypatch.setattr(trash, "BIND_WAIT_S", 0)  # No controller runs.
    return Volumes()


@pytest.fixture
async def edgek(tmp_path, volumes):
    async with serving(volumes=volumes.get) as world:
        yield Edgek(world, tmp_path)


def volume_of(edgek, claim):
    store = edgek.world.store
    name = store.get(ObjectKey("PersistentVolumeClaim", "default", claim))["spec"]["volumeName"]
    volume = store.get(ObjectKey("PersistentVolume", "", name))
    assert volume["spec"]["claimRef"]["name"] == claim
    return volume


async def test_the_newest_is_restored_unless_another_is_chosen(edgek, volumes):
    await edgek("volume", "undelete", "data")
    assert "--as data-old" in await edgek("volume", "undelete", "data", code=1)
    await edgek("volume", "undelete", "data", "--entry", "pvc-o", "--as", "data-old")
    names = [volume_of(edgek, claim)["metadata"]["name"] for claim in ("data", "data-old")]
    assert volumes.moves == [("pvc-new", names[0]), ("pvc-old", names[1])]


async def test_the_newest_data_counts_and_not_the_last_deletion(edgek, volumes):
    volumes.entries = [
        entry("pvc-before-move", 50.0, epoch=1, time=400.0),
        entry("pvc-snapshot", 40.0, epoch=2, time=300.0, kind="snapshot"),
        entry("pvc-earlier-claim", 30.0, uid="zero", epoch=7, time=100.0),
        entry("pvc-last", 10.0, epoch=2, time=200.0, kept="its claim is unknown"),
    ]
    row = " ".join((await edgek("volume", "trash")).splitlines()[4].split()[3:])
    assert row == "volume 2 1970-01-01T00:03:20Z not while its claim is unknown pvc-last"
    await edgek("volume", "undelete", "data")
    assert volumes.moves[0][0] == "pvc-last"
    assert volume_of(edgek, "data")["metadata"]["annotations"]["edgek.dev/epoch"] == "3"
    del volumes.entries[-1]
    refusal = await edgek("volume", "undelete", "data", "--as", "data-old", code=1)
    printed = refusal.partition("To take a snapshot")[2].splitlines()[1]
    assert "this is a snapshot" in await edgek(*printed.split()[1:])
    volumes.damage.check.assert_awaited_once()  # Only a copy has a listing.
    said = await edgek("volume", "undelete", "data", "--entry", "pvc-before-move", code=1)
    assert "--as data-old-2" in said


async def lost_claim(edgek, volumes):
    """The claim has had the epoch 5, and the trash has its volume of the epoch 2."""
    await put_claim(edgek.world, "data")
    store, key = edgek.world.store, ObjectKey("PersistentVolumeClaim", "default", "data")
    doc = store.get(key)
    marks = {"edgek.dev/epoch-5": doc["metadata"]["uid"]}
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    doc = {**doc, "spec": spec}
    await store.commit(
        [Replace(key, {**doc, "metadata": {**doc["metadata"], "annotations": marks}})]
    )
    volumes.entries = [entry("pvc-last", 10.0, uid=doc["metadata"]["uid"], epoch=2, time=1.0)]


async def test_an_existing_claim_gets_an_epoch_above_all_that_it_had(edgek, volumes):
    await lost_claim(edgek, volumes)
    await edgek("volume", "undelete", "data")
    assert volume_of(edgek, "data")["metadata"]["annotations"]["edgek.dev/epoch"] == "6"


async def test_purge_asks_and_names_a_last_copy(edgek, volumes):
    await lost_claim(edgek, volumes)
    said = await edgek("volume", "purge", "pvc-l", code=1)
    assert "last known copy of the existing claim default/data" in said
    assert "edgek volume purge pvc-last --yes" in said
    assert "no entry pvc-l" in await edgek("volume", "purge", "pvc-l", "--yes", code=1)
    keyboard, terminal = os.openpty()
    os.write(keyboard, b"n\ny\n")
    assert "for good?" in await edgek("volume", "purge", "pvc-l", code=1, stdin=terminal)
    assert volumes.purged == []
    await edgek("volume", "purge", "pvc-l", stdin=terminal)
    os.close(keyboard)
    os.close(terminal)
    assert "last known" not in await edgek("volume", "purge", "pvc-orphan", "--yes")
    assert volumes.purged == [("/volumes", "pvc-last"), ("/volumes", "pvc-orphan")]


async def test_nothing_moves_if_the_claim_is_refused(edgek, volumes):
    assert "not found" in await edgek("volume", "undelete", "data", "--as", "none/data", code=1)
    said = await edgek("volume", "undelete", "data", "--as", "Data_", code=1)
    assert '"Data_" is invalid' in said
    assert said.count("metadata.name") == 1
    assert "several entries" in await edgek("volume", "adopt", "pvc-o", code=1)
    assert "--as CLAIM" in await edgek("volume", "adopt", "pvc-orphan", code=1)
    assert volumes.moves == []


async def test_a_directory_without_a_record_is_retained(edgek):
    await edgek("volume", "adopt", "pvc-orphan", "--as", "found")
    assert volume_of(edgek, "found")["spec"]["persistentVolumeReclaimPolicy"] == "Retain"


async def test_a_failed_commit_names_the_orphan(edgek, volumes):
    volumes.meanwhile = lambda: put_claim(edgek.world, "data")
    said = await edgek("volume", "undelete", "data", code=1)
    assert f"edgek volume adopt {volumes.moves[0][1]}" in said
    assert not edgek.world.store.list("PersistentVolume").docs


async def test_deleting_a_protected_claim_says_what_it_waits_for(edgek):
    await edgek("volume", "undelete", "data")
    said = await edgek("delete", "pvc/data", "--timeout", "0.1s", code=1)
    assert "persistentvolumeclaim/data is Settling: being deleted" in said


async def test_a_volume_of_a_removed_project_comes_back_with_one_command(edgek, volumes):
    volumes.entries = [entry("pvc-old", 10.0, namespace="blog")]
    await edgek("volume", "undelete", "data", "-n", "blgo", code=1)
    assert "blgo" not in await edgek("get", "namespaces")
    await edgek("volume", "undelete", "data", "-n", "blog")
    assert edgek.world.store.get(ObjectKey("PersistentVolumeClaim", "blog", "data"))
