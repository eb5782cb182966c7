"""Which static volumes a backup copies."""

import pytest

from edgek.api.codec import structure_lenient
from edgek.api.kinds.backupschedule import FOLDERS
from edgek.api.kinds.persistentvolumeclaim import BACK_UP
from edgek.cluster.cache.index import Index
from edgek.controllers.storage import places
from tests.support.storage.offsitekit import backup_schedule, static_claim

INCLUDE = "edgek annotate backupschedule/nightly edgek.dev/folders=true "
ASK = "edgek annotate persistentvolumeclaim/data "


def gaps(docs, **marks):
    """Return what a schedule with these annotations says of the places that it lacks."""
    index, schedule = Index(), backup_schedule()
    schedule["metadata"]["annotations"] = marks
    for doc in (*docs, schedule):
        index.put(structure_lenient(doc))
    (stored,) = index.list(places.BackupSchedule)
    saved = [place.name for place in places.of(index) if place.schedules]
    return saved, [places.lack(stored, *gap) for gap in places.gaps_of(stored, index)]


@pytest.mark.parametrize(
    ("options", "is_saved"),
    [
        ({}, True), ({"read_only": True}, False), ({"read_only": True, "project": True}, True),
        ({"read_only": True, "marks": {BACK_UP: "true"}}, True),
        ({"project": True, "marks": {BACK_UP: "false"}}, False),
        ({"path": "/var/log"}, False), ({"type_": "File"}, False), ({"type_": "Socket"}, False),
    ],
)  # fmt: skip
def test_a_library_that_is_only_read_is_not_copied_unless_its_claim_asks(options, is_saved):
    saved, _ = gaps(static_claim(**options), **{FOLDERS: "true"})
    assert saved == ["data"] * is_saved


def test_an_older_schedule_names_the_folder_that_it_lacks_and_the_command():
    saved, (said,) = gaps(static_claim(project=True))
    assert saved == []
    assert f"is left out; to include it: {INCLUDE}" in said
    _, (said,) = gaps(static_claim(marks={BACK_UP: "false"}))
    assert ASK in said
    assert f" && {INCLUDE}" in said
