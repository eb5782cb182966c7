"""What `edgek node failover` says if the host returns, which removes the orders."""

import pytest

from edgek.cli.console import Terminal
from edgek.client.failure import Failure
from edgek.client.routes import failovers
from edgek.client.watching import Deadline
from edgek.procedures.failover import report, switching

ORDERED = {
    "project": "shop", "state": "Switching", "node": "n1", "takenAt": "2026-12-01T10:00:00Z",
    "final": False, "claims": [{"name": "data", "folder": "/srv/shop/data"}], "lines": [],
    "problem": "", "unready": [], "command": "",
}  # fmt: skip


def outcome(monkeypatch, nodes, homes=()):
    """Return what the command prints, and why it fails."""
    lost = {
        "node": "n2", "switchedOff": True, "takesOver": [], "addresses": [], "routesAt": [],
        "displaced": [], "hasReturned": False,
    }  # fmt: skip
    ordered, gone = {"projects": [{**ORDERED}]}, {"projects": [], "claimNodes": nodes}
    monkeypatch.setattr(failovers, "start", lambda *_: lost | ordered)
    monkeypatch.setattr(failovers, "progress", lambda *_: lost | gone)
    result = switching.switch(None, "n2", Terminal(), Deadline(60), homes=homes)
    with pytest.raises(Failure) as failure:
        report.require_done(result)
    return "\n".join(report.result_lines(result)), failure.value.message


@pytest.mark.parametrize(
    ("nodes", "why"),
    [
        ({"shop/data": "n2"}, "n2 has returned"),
        ({"shop/data": "n3"}, "its volumes have changed"),
        ({"blog/data": "n1"}, "its volumes have changed"),
    ],
)
def test_a_project_that_was_not_switched_has_not_failed_over(monkeypatch, nodes, why):
    text, problem = outcome(monkeypatch, nodes)
    assert "shop waits for n2" in text
    assert problem == f"shop has not failed over: {why} meanwhile"


@pytest.mark.parametrize("homes", [(), ("shop",)])
def test_a_project_that_was_switched_is_reported_with_what_is_left(monkeypatch, homes):
    text, problem = outcome(monkeypatch, {"shop/data": "n1", "shop/cache": "n2"}, homes)
    assert problem == "shop has failed over, but n2 returned before it was seen to run"
    assert "shop is on n1" in text
    assert "edgek project dismiss shop" in text
    assert ("edgek project move shop n1" in text) == (not homes)
