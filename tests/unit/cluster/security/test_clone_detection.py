"""What a state directory remembers of being the copy of another, and of where it was a member."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from click.testing import CliRunner

from edgek import supervise
from edgek.agent import daemon
from edgek.cli.host import agent
from edgek.cluster.security import clone_detection
from edgek.errors import Cloned

FOUND = 'node "attic" (0011) runs twice, at 10.0.0.2 and 10.0.0.9: a copied state directory'


def test_nothing_is_known_of_a_new_directory(tmp_path: Path):
    clone_detection.check(tmp_path / "not there", "attic")
    clone_detection.check(tmp_path, "attic")
    assert not clone_detection.is_elsewhere(tmp_path, "10.0.0.9")


def test_the_refusal_says_what_to_do_and_stays(tmp_path: Path):
    error = clone_detection.refuse(tmp_path, "attic", FOUND)
    assert error.message == f"run node attic: {FOUND}"
    words = (tmp_path / clone_detection.REFUSED).read_text()
    for part in (FOUND, f"move {tmp_path} away", "edgek join", f"remove {tmp_path}"):
        assert part in words
    for _ in range(2):
        with pytest.raises(Cloned) as caught:
            clone_detection.check(tmp_path, "attic")
        assert caught.value.message == error.message
        assert clone_detection.REFUSED in caught.value.hint
    (tmp_path / clone_detection.REFUSED).unlink()
    clone_detection.check(tmp_path, "attic")


def test_a_disk_that_takes_nothing_does_not_hide_it(tmp_path: Path):
    (tmp_path / "file").write_text("")
    assert isinstance(clone_detection.refuse(tmp_path / "file" / "below", "attic", FOUND), Cloned)


def test_an_empty_or_odd_refusal_is_one(tmp_path: Path):
    (tmp_path / clone_detection.REFUSED).write_bytes(b"\xff")
    with pytest.raises(Cloned):
        clone_detection.check(tmp_path, "attic")
    (tmp_path / clone_detection.REFUSED).write_bytes(b"")
    with pytest.raises(Cloned, match="it runs twice"):
        clone_detection.check(tmp_path, "attic")


def test_a_place_is_remembered_and_written_once(tmp_path: Path):
    clone_detection.note_place(tmp_path, "10.0.0.2")
    assert clone_detection.is_elsewhere(tmp_path, "10.0.0.9")
    assert not clone_detection.is_elsewhere(tmp_path, "10.0.0.2")
    assert not clone_detection.is_elsewhere(tmp_path, ""), "no address yet says nothing"
    before = os.stat(tmp_path / clone_detection.PLACE).st_ino
    clone_detection.note_place(tmp_path, "10.0.0.2")
    assert os.stat(tmp_path / clone_detection.PLACE).st_ino == before, "an idle node writes nothing"


@pytest.mark.parametrize("data", [b"", b"{", b"[]", b"7", b'{"address": null}', b"\xff"])
def test_an_unreadable_place_is_none(tmp_path: Path, data: bytes):
    (tmp_path / clone_detection.PLACE).write_bytes(data)
    assert not clone_detection.is_elsewhere(tmp_path, "10.0.0.9")


def test_the_agent_ends_with_a_code_of_its_own(tmp_path: Path):
    clone_detection.refuse(tmp_path, "attic", FOUND)
    run = CliRunner().invoke(agent.agent, ["--node-name=attic", f"--state-dir={tmp_path}"])
    assert run.exit_code == agent.EXIT_CLONED == supervise.EXIT_CLONED
    assert agent.EXIT_CLONED not in (0, 1, 2, agent.EXIT_CONFIG)
    assert "runs twice" in run.output
    assert "move" in run.output
    assert daemon.main is not None
    assert not (tmp_path / "identity.json").exists(), "nothing was opened"
