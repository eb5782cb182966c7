"""Which copy a project goes on from when its host is replaced, and the note between runs."""

import json
from datetime import UTC, datetime

import pytest

from edgek.client.failure import Failure
from edgek.procedures.replace import copies, handover
from tests.support.paths import FIXTURES

AT = datetime(2026, 12, 1, 12, tzinfo=UTC).timestamp()
NOTE = json.loads((FIXTURES / "replace/v1.json").read_text())


def point(store, *claims, hour=12):
    taken = {"takenAt": f"2026-12-01T{hour}:00:00Z", "claims": claims}
    flawless = {"foreign": False, "partial": False, "problem": ""}
    return {"store": store, "name": store, **taken, **flawless}


def volume(name, changed_at=None, **more):
    own = {"name": name, "claim": name, "claimUID": name, "path": f"/mnt/{name}", "epoch": 1}
    own |= {"isFolder": True, "isReadOnly": False, "sizeBytes": 1 << 20}
    found = {"changedAt": changed_at, "foundBytes": changed_at and 1 << 20}
    return own | found | {"isKnownDisk": False, "snapshots": []} | more


def sources(volumes, *points):
    """Return what each volume goes on from, in their order."""
    choice = copies.choose(volumes, points)
    found = {each["name"]: "disk" for each in choice.kept}
    found |= {each["name"]: "replica" for each in choice.replicated}
    stores = {claim: point["store"] for claim, point in choice.points.items()}
    found |= {each["name"]: stores.get(each["claim"], "none") for each in choice.lost}
    return [found[each["name"]] for each in volumes]


@pytest.mark.parametrize("store", ["replica", "backup"])
def test_the_disk_is_taken_only_if_it_is_not_an_old_copy(store):
    def chosen(*volumes):
        return sources(volumes, point(store, "db", "photos"))

    assert chosen(volume("db", AT + 1), volume("photos", AT - 99)) == ["disk", "disk"]
    assert chosen(volume("db", AT - 1)) == [store]
    assert chosen(volume("db", AT - 1, isKnownDisk=True)) == ["disk"], "an idle project's own disk"
    assert chosen(volume("db", AT - 1, isKnownDisk=True, epoch=3)) == [store], "a former home"


def test_a_fresh_clone_does_not_pass_for_newer_data():
    config = volume("config", AT + 9, isReadOnly=True)
    volumes = [config, volume("db", AT + 9, foundBytes=4096), volume("photos", AT - 9)]
    replica = point("replica", "config", "db", "photos")
    assert sources(volumes, replica) == ["disk", "replica", "replica"]
    assert not copies.has_several_moments(copies.choose(volumes, [replica]))


def test_an_empty_folder_is_taken_only_if_it_was_empty_and_its_disk_has_survived():
    inbox = volume("inbox", foundBytes=4096, sizeBytes=4096)
    volumes = [volume("db", AT + 1), inbox, volume("photos", foundBytes=4096)]
    assert sources(volumes, point("replica", "db", "inbox", "photos")) == ["disk"] * 2 + ["replica"]
    assert sources(volumes) == ["disk", "disk", "none"]
    assert sources([inbox]) == ["none"]


def test_each_claim_gets_the_newest_point_that_has_it():
    volumes = [volume("db"), volume("photos")]
    replica = point("replica", "db", "photos")
    assert sources(volumes, replica, point("backup", "db", "photos", hour=11)) == ["replica"] * 2
    assert sources(volumes, replica, point("backup", "db", "photos", hour=13)) == ["backup"] * 2
    mixed = point("replica", "db"), point("backup", "db", "photos", hour=11)
    assert sources(volumes, *mixed) == ["replica", "backup"]
    assert copies.has_several_moments(copies.choose(volumes, mixed))
    assert sources([volume("db", AT + 1)], replica, point("backup", "db", hour=13)) == ["backup"]


@pytest.mark.parametrize("store", ["replica", "backup"])
def test_files_without_another_copy_are_taken_however_old_or_few(store):
    volumes = [volume("db", AT - 1), volume("photos", AT - 99, foundBytes=8192), volume("cache")]
    assert sources(volumes, point(store, "db")) == [store, "disk", "none"]
    lines = list(copies.lines("blog", "shed", copies.choose(volumes, [point(store, "db")])))
    assert "  /mnt/photos (8 KiB, although it had 1 MiB)" in lines
    assert lines[-1].startswith("blog has no copy of /mnt/cache")


def test_nothing_in_or_around_a_kept_folder_is_renamed():
    paths = ["a", "a/kept", "a/kept/inner", "a/kept-not", "b", "b"]
    volumes = [volume(path, AT) for path in paths] + [volume("empty")]
    stale = copies.in_the_way(volumes, [volumes[1]])
    assert [each["name"] for each in stale] == ["a/kept-not", "b"]


def test_a_point_on_the_disk_is_offered_if_it_is_the_newest_copy():
    def offered(db, hour):
        choice = copies.choose([db], [point("backup", "db")])
        return bool(copies.surviving_point(choice, [point("local", "db", hour=hour)]))

    db = volume("db", snapshots=["snapshot-db-monday"])
    assert (offered(db, 13), offered(db, 11)) == (True, False)
    assert not offered(volume("db", snapshots=["snapshot-other-monday"]), 13)
    assert not offered(volume("db", AT + 1, snapshots=db["snapshots"]), 13)


def test_a_note_of_format_1_opens():
    found = handover.decode(NOTE)
    assert found.homes == {"blog": "/media/data/apps/blog", "notes": "/home/ann/notes"}
    assert (found.labels, found.voters) == ({"room": "cellar"}, ["cellar"])
    assert (found.volumes, found.lost) == (["folder-c831"], {"notes": ["folder-9a3b"]})
    assert handover.encode("cellar", found) == NOTE


@pytest.mark.parametrize(
    ("data", "words"), [({"format": "2"}, "newer edgek"), ({"handover": "[]"}, "damaged")]
)
def test_a_note_that_cannot_be_read_is_refused(data, words):
    with pytest.raises(Failure, match=words):
        handover.decode({**NOTE, "data": NOTE["data"] | data})
