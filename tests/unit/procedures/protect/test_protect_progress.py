"""What `edgek protect` shows during the first backup, and in its report."""

from types import SimpleNamespace

import pytest

from edgek.cli.protect import report
from edgek.procedures.protect import progress


@pytest.mark.parametrize(
    ("status", "line"),
    [
        ({"progress": {"source": "db", "totalBytes": 261}}, " of blog: /db"),
        ({"progress": {"source": "db", "doneBytes": 261}}, " of blog: /db (261 B so far)"),
        ({"progress": {"source": "x", "doneBytes": 5, "totalBytes": 9}}, " of x (5 B of 9 B)"),
        ({"point": "4be1d07a"}, ": checking the repository"),
    ],
)
def test_only_known_sizes_are_shown(status, line):
    running = {"phase": "Running", "observedGeneration": 1, **status}
    schedule = {"metadata": {"generation": 1}, "status": running}
    client = SimpleNamespace(get=lambda _: schedule)
    assert progress._backup(client, "offsite", {"db": "blog: /db"}).working == [f"backup{line}"]


@pytest.mark.parametrize("unreachable", [[], ["cellar"]])
def test_an_absent_second_host_is_the_one_reason_for_missing_replicas(unreachable):
    place = {
        **dict.fromkeys(("waived", "lastBackup", "lastReplica", "toInclude", "toClaim")),
        **dict.fromkeys(("claim", "scheduled", "lastBackupKnown", "crashConsistent"), True),
        "namespace": "blog",
        "kind": "folder",
        "path": "/db",
        "node": "attic",
        "sizeBytes": 1,
    }
    backup = {"repository": "/mnt/my disk", "schedule": "", "suspended": False, "problems": []}
    text = report.text(
        {
            "projects": [{"name": "blog", "places": [place], "lacksFiles": False}],
            "backups": [backup],
            "replicas": True,
            "hosts": 2,
            "unreachableHosts": unreachable,
            "witnesses": 0,
            "warnings": [],
            "unsavedImages": [{"namespace": "blog", "image": name} for name in ("db:1", "web")],
        }
    )
    assert "in no backup, so a restore needs their registries:\n  blog: db:1, web\n" in text
    assert "edgek protect --to '/mnt/my disk'\n" in text
    assert ("without cellar" in text) is bool(unreachable)
    for words in ("blog: /db has no replica", "Replicas are kept", "a failover ends"):
        assert (words in text) is not bool(unreachable)


@pytest.mark.parametrize(("is_scheduled", "shown"), [(True, "not yet"), (False, "none")])
def test_a_first_backup_that_is_still_to_come_is_told_from_none(is_scheduled, shown):
    place = {"waived": False, "kind": "share", "sizeBytes": 1, "scheduled": is_scheduled}
    place |= {"lastBackup": None, "lastBackupKnown": True}
    assert report._row({"name": "blog", "places": [place]})[2] == shown


@pytest.mark.parametrize(("day", "told"), [(1, "failed: locked"), (2, "was made, but the check")])
def test_only_a_complete_point_of_this_run_counts_as_made(monkeypatch, day, told):
    status = {"phase": "Failed", "problems": ["locked"], "point": "1a"}
    status |= {"startTime": "2027-01-02T03:00:00Z", "lastSuccessTime": f"2027-01-0{day}T03:05:00Z"}
    monkeypatch.setattr(progress.cluster, "get", lambda *_: {"status": status})
    monkeypatch.setattr(progress.site, "has_begun", lambda _: True)
    (problem,) = progress._backup(None, "offsite", {}).problems
    assert problem.startswith(f"the backup {told}")


@pytest.mark.parametrize(("reason", "waits"), [("in a rehearsal: ./a", True), ("no Secret", False)])
def test_an_earlier_rehearsal_does_not_end_the_wait_for_a_run(monkeypatch, reason, waits):
    status = {"phase": "Succeeded", "rehearsals": [{"project": "blog", "problem": "./a"}]}
    verdict = {"state": "Unsettled", "reason": reason, "remedy": "repair it"}
    monkeypatch.setattr(progress.cluster, "get", lambda *_: {"status": status, "settled": verdict})
    monkeypatch.setattr(progress.site, "has_begun", lambda _: False)
    state = progress._backup(None, "offsite", {})
    assert (bool(state.working), bool(state.problems)) == (waits, not waits)
