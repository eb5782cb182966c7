"""`edgek protect` names the claims whose freezes list all files."""

from collections import defaultdict
from types import SimpleNamespace

from edgek.cli.protect import report
from edgek.procedures.protect import survey
from edgek.storage.offsite import layout, remarks


def test_the_report_has_the_cause_and_the_measured_freeze():
    tags = "claim=photos/data", *remarks.unwatched_tags("it is a pool, of two", 4.2)
    note = remarks.unwatched_note(layout.Saved("id", 0, "attic", tags))
    schedule = {"metadata": {"name": "b"}, "spec": {"repository": "/r"}}
    replica = {"metadata": {"namespace": "photos"}, "spec": {"claimName": "data"}}
    status = {"unwatched": "it is a share", "longestFreeze": "950ms"}
    items = {
        "backupschedules": [schedule | {"status": {"unwatched": [note]}}],
        "volumereplicas": [replica | {"status": status}, replica],
    }

    def get(path, *_, **__):
        return defaultdict(list, items=items.get(path.rpartition("/")[2], []))

    text = report.text(survey.gather(SimpleNamespace(get=get)))
    backup, copy = (line for line in text.splitlines() if "cannot be watched" in line)
    assert backup.startswith("Backup of claim photos/data: the last freeze took 4.20 s")
    assert backup.endswith("because it is a pool, of two.")
    assert copy.startswith("Replica of claim photos/data: each freeze takes up to 950ms")
