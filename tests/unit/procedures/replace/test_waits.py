"""A replacement waits through a restart of the agent."""

from unittest.mock import Mock

import pytest

from edgek.client import following, watching
from edgek.client.failure import Failure
from edgek.procedures.replace import procedure


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    monkeypatch.setattr(following, "POLL_S", 0)
    monkeypatch.setattr(watching, "RETRY_S", 0)


def test_the_wait_for_the_removal_outlasts_a_restart():
    away = Failure("no agent answers", reason="Disconnected")
    client = Mock(exists=Mock(side_effect=[True, away, away, False, True, False, False]))
    procedure._await_removal(client, "cellar")
    assert client.exists.call_count == 7


def test_a_removal_that_does_not_end_is_told(monkeypatch):
    monkeypatch.setattr(procedure, "WAIT_S", 0.001)
    with pytest.raises(Failure, match="the removal of cellar has not finished"):
        procedure._await_removal(Mock(exists=lambda _: True), "cellar")
