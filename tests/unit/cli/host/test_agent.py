"""`edgek agent`: settings as flags."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from edgek.agent import daemon
from edgek.cli.host.agent import agent


@pytest.fixture
def configured(monkeypatch, tmp_path):
    """What the agent would start with."""
    seen = []
    monkeypatch.setattr(daemon, "main", lambda config, log_level: seen.append(config) or 0)

    def run(*words):
        given = [*words, "--node-name", "n1", "--state-dir", str(tmp_path)]
        done = CliRunner().invoke(agent, given)
        assert done.exit_code == 0, done.output
        return seen.pop()

    return run


def test_a_switch_needs_no_value(configured):
    assert configured("--witness").witness
    assert configured("--witness=true").witness
    assert not configured("--witness=false").witness
    assert not configured("--network", "false", "--discovery").network
    assert configured("--discovery").discovery
    assert configured().network


def test_other_settings_need_one(configured):
    assert configured("--gossip-port", "7000").gossip_port == 7000
    assert CliRunner().invoke(agent, ["--gossip-port"]).exit_code == 2
