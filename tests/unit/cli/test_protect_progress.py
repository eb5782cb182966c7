"""What `edgek protect` shows while the first backup runs."""

import pytest

from edgek.cli.backup import site
from edgek.cli.protect import progress


@pytest.mark.parametrize(
    ("status", "line"),
    [
        ({"progress": {"source": "db", "totalBytes": 261}}, "db"),
        ({"progress": {"source": "db", "doneBytes": 261}}, "db (261 B so far)"),
        ({"progress": {"source": "db", "doneBytes": 5, "totalBytes": 9}}, "db (5 B of 9 B)"),
        ({"point": "4be1d07a"}, "checking the repository"),
    ],
)
def test_only_known_sizes_are_shown(monkeypatch, status, line):
    running = {"phase": "Running", "observedGeneration": 1, **status}
    schedule = {"metadata": {"generation": 1}, "status": running}
    monkeypatch.setattr(site, "native", lambda _: schedule)
    assert progress._backup("offsite").working == [f"backup: {line}"]
