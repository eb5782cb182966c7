"""Which copy a project goes on from when its host is replaced."""

from datetime import UTC, datetime

import pytest

from edgek.cli.cluster.replacement_plan import choose

COPIED = "2026-12-01T12:00:00Z"
AT = datetime(2026, 12, 1, 12, tzinfo=UTC).timestamp()
BACKUP = {"name": "backup-1", "takenAt": COPIED}


def volume(name, changed_at, **more):
    found = {"exists": changed_at is not None, "changedAt": changed_at, "hasSnapshots": False}
    own = {"name": name, "project": "blog", "claim": name, "path": f"/mnt/{name}", "epoch": 1}
    return own | found | more


def kept(choice):
    return [each["name"] for each in choice.kept]


@pytest.mark.parametrize(("replica_at", "backup"), [(COPIED, {}), ("", BACKUP)])
def test_the_disk_is_taken_only_if_it_is_not_an_old_copy(replica_at, backup):
    def choice(*volumes):
        return kept(choose(volumes, "shed", replica_at, backup))

    assert choice(volume("db", AT + 1), volume("photos", AT - 99)) == ["db", "photos"]
    assert choice(volume("db", AT - 1)) == []
    assert choice(volume("db", AT - 1, hasSnapshots=True)) == ["db"], "an idle project's own disk"
    assert choice(volume("db", AT - 1, hasSnapshots=True, epoch=3)) == [], "it may be a former home"
    assert choice(volume("db", None, exists=True), volume("photos", AT + 1)) == ["photos"]


def test_what_is_not_on_the_disk_comes_from_the_backup_or_is_named():
    volumes = [volume("db", AT + 1), volume("cache", None), volume("inbox", None, exists=True)]
    with_backup = choose(volumes, "shed", "", BACKUP)
    assert (list(with_backup.lost), with_backup.backup) == (["cache", "inbox"], "")
    assert choose(volumes[1:], "shed", "", BACKUP).backup == "backup-1"
    without = choose(volumes, "shed", "", {})
    assert (kept(without), list(without.lost)) == (["db", "inbox"], ["cache"])
    assert without.lines[-1] == "blog has no copy of the claim cache, and cannot start."
    assert kept(choose([volume("db", None, exists=True)], "shed", "", {})) == []


def test_the_files_of_a_claim_that_the_replica_lacks_are_taken_however_old():
    volumes = [volume("db", AT - 1), volume("photos", AT - 99), volume("cache", None)]
    assert kept(choose(volumes, "shed", COPIED, {}, {"photos", "cache"})) == ["photos"]
