"""What `edgek node failover` says if the host returns, which removes the orders."""

import pytest

from edgek.cli.client.watching import Deadline
from edgek.cli.cluster import failover
from edgek.cli.failure import Failure

ORDERED = {
    "project": "shop", "state": "Switching", "node": "n1", "takenAt": "2026-12-01T10:00:00Z",
    "final": False, "claims": [{"name": "data"}], "lines": [], "problem": "", "unready": [],
    "command": "",
}  # fmt: skip


def outcome(monkeypatch, claims_there):
    ordered = {"node": "n2", "projects": [ORDERED], "claimsThere": ["shop/data"]}
    answers = iter([ordered, {"node": "n2", "projects": [], "claimsThere": claims_there}])
    monkeypatch.setattr(failover, "_call", lambda *_, **__: next(answers))
    monkeypatch.setattr(failover.agent, "POLL_S", 0)
    return failover.carry_out(None, "n2", Deadline(60))


def test_a_project_that_was_not_switched_has_not_failed_over(monkeypatch):
    with pytest.raises(Failure, match="shop has not failed over: n2 has returned meanwhile"):
        failover.require_done(outcome(monkeypatch, ["shop/data"]))


def test_a_project_that_was_switched_is_reported_with_its_loss(monkeypatch):
    result = outcome(monkeypatch, ["shop/cache", "blog/data"])
    failover.require_done(result)
    text = "\n".join(failover.result_lines(result))
    assert "shop is on n1" in text
    assert "edgek project dismiss shop" in text
