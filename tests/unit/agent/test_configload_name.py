"""A node keeps its name when its host gets another one."""

from __future__ import annotations

import socket

import pytest

from edgek.agent.configload import load
from edgek.cluster.security import identity
from edgek.errors import Invalid


@pytest.fixture
def state_dir(tmp_path, monkeypatch):
    """Of an agent that first started while its host was called "attic"."""
    monkeypatch.setattr(socket, "gethostname", lambda: "Attic.example.org")
    flags = {"state_dir": str(tmp_path / "state")}
    config = load(flags, {})
    assert config.node_name == "attic"
    identity.ensure(config.state_dir, config.node_name)
    return config.state_dir


def test_a_renamed_host_is_the_same_node(state_dir, monkeypatch):
    before = identity.ensure(state_dir, "attic")
    monkeypatch.setattr(socket, "gethostname", lambda: "dhcp-17")
    config = load({"state_dir": str(state_dir)}, {})
    assert identity.ensure(config.state_dir, config.node_name) == before


def test_a_name_that_a_person_states_is_not_bent(state_dir):
    config = load({"state_dir": str(state_dir), "node_name": "cellar"}, {})
    with pytest.raises(Invalid, match='belongs to node "attic"'):
        identity.ensure(config.state_dir, config.node_name)


@pytest.mark.parametrize("text", ["", "{", "[]", '{"node_name": 3}'])
def test_a_broken_file_is_left_to_who_reads_it(tmp_path, monkeypatch, text):
    monkeypatch.setattr(socket, "gethostname", lambda: "attic")
    (tmp_path / "identity.json").write_text(text)
    assert load({"state_dir": str(tmp_path)}, {}).node_name == "attic"
