"""What `edgek volume recover` shows and asks."""

import click
import pytest

from edgek.cli.volumes import recover
from edgek.client import caller
from edgek.client.console import Undecided
from edgek.client.failure import Failure
from tests.support.storage.copy_answers import catalogue, listed_copy, recovery


def test_the_copy_with_the_lost_writes_is_named_and_a_pasted_name_is_taken(monkeypatch, capsys):
    lost = [{"since": "01:00", "until": "03:00"}]
    item = listed_copy("trash-6a70b7", time="03:00", losesSince="03:00", lostWrites=lost)
    monkeypatch.setattr(click, "prompt", lambda *_, **__: " trash-6a70b7 ")
    place = recover.snapshots.parse_claim("data", "default")
    assert recover._offer(catalogue([item]), place, asks=True) == "trash-6a70b7"
    assert "trash-6a70b7 has the writes from 01:00 to 03:00" in capsys.readouterr().out


@pytest.mark.parametrize("form", ["text", "json"])
def test_it_fails_while_the_data_cannot_be_put_in_place(monkeypatch, capsys, form):
    done = recovery(listed_copy("empty"), op="done", folder="/srv/data", stalled="the disk is full")
    monkeypatch.setattr(recover, "_listing", lambda *_: catalogue([]))
    monkeypatch.setattr(recover.snapshots, "records", lambda *_: [done])
    with pytest.raises(Failure, match=r"not in place yet.*the disk is full"):
        recover.recover.callback("data", "empty", "", False, False, "default", form)
    said = capsys.readouterr().out
    assert "attic" in said
    assert "The data is in" not in said


@pytest.mark.parametrize(("since", "has_gap"), [("03:00", False), ("01:00", True)])
def test_a_loss_from_before_a_copy_s_own_time_is_explained(capsys, since, has_gap):
    item = listed_copy("trash-1", time="03:00", losesSince=since)
    listing = catalogue([item], failedOverWith=["uploads"] if has_gap else [])
    recover._offer(listing, recover.snapshots.parse_claim("data", "default"), asks=False)
    said = capsys.readouterr().out
    assert f"writes since {since}" in said
    for words in ("some writes since", "a gap before its own time", "writes of uploads behind"):
        assert (words in said) is has_gap


def test_a_copy_is_not_said_to_have_writes_from_after_its_last_one():
    item = listed_copy("released-1", time="02:00", losesSince="02:00")
    item["lostWrites"] = [{"since": "01:00", "until": "03:00"}]
    assert "has the writes from 01:00 to 02:00" in recover._table([item])


def test_the_problem_of_a_copy_names_its_host():
    item = listed_copy("released-1", problem="/data is missing")
    assert "released-1 on attic: /data is missing" in recover._table([item])


def test_a_host_that_did_not_answer_is_named_once_in_its_note():
    item = listed_copy("bound-1", reachable=False)
    assert "\nbound-1: node attic did not answer\n" in recover._table([item])


@pytest.mark.parametrize("kind", ["replica", "snapshot", "backup"])
@pytest.mark.parametrize("yes", [[], ["--yes"]])
def test_a_lone_doubtful_copy_is_taken_only_by_its_name(monkeypatch, kind, yes):
    item = listed_copy(f"{kind}-1", standing="Doubtful")
    taken = []

    def run(*_, **query):
        taken.append(query["from"])
        return recovery(item)

    monkeypatch.setattr(caller, "current", caller.Caller())  # Importing the CLI's root sets it.
    monkeypatch.setattr(recover, "_listing", lambda *_: catalogue([item]))
    monkeypatch.setattr(recover.snapshots, "run", run)

    def recover_from(source):
        recover.recover.main(["data", "--from", source, *yes], standalone_mode=False)

    with pytest.raises(Undecided, match="is in doubt") as refusal:
        recover_from(kind)
    assert f"--from {kind}-1" in refusal.value.hint
    assert taken == []
    recover_from(f"{kind}-1")
    item["standing"] = "Good"
    recover_from(kind)
    assert taken == [f"{kind}-1"] * 2
