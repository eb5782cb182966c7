"""Which point in time a restore takes, and which options go together."""

import re

import pytest

from edgek.cli.console import Terminal
from edgek.cli.root import run
from edgek.client.failure import Failure
from edgek.procedures.backups import repository, restore, sending
from edgek.procedures.backups.archive import Backup
from tests.support.storage.offsitekit import writer


def point(id_, **fields):
    usual = {"time": "T", "cluster": "c", "schedule": "s", "complete": True, "own": False}
    return {"id": id_, "claims": [], **usual, **fields}


@pytest.mark.parametrize(
    ("points", "wanted"),
    [
        ([point("a"), point("b")], None),
        ([point("a", complete=False), point("b")], None),
        ([point("b", own=True), point("a", cluster="other")], None),
        ([point("b", complete=False), point("a", cluster="other")], "b"),
    ],
)
def test_the_newest_or_the_named_point_is_taken(points, wanted):
    assert repository._chosen(points, wanted) == "b"


@pytest.mark.parametrize(
    ("points", "wanted", "said"),
    [
        ([], None, "has no backup of edgek"),
        ([point("a")], "", "has no point in time"),
        ([point("a"), point("b", cluster="reinstalled")], None, "several clusters or schedules"),
        ([point("a"), point("b", schedule="other")], None, "several clusters or schedules"),
        ([point("a"), point("b", complete=False)], None, "b of T, is partial; .* one is a of T"),
        ([point("b", complete=False)], None, "the newest complete one is none"),
    ],
)
def test_no_point_is_guessed(points, wanted, said):
    with pytest.raises(Failure, match=said):
        repository._chosen(points, wanted)


def test_a_claim_comes_from_the_newest_point_that_has_it():
    has = [{"claim": "shop/db"}]
    points = [point("a", claims=has), point("b", claims=has, complete=False), point("c", own=True)]
    assert repository._chosen(points, None, "shop/db") == "b"
    with pytest.raises(Failure, match="no backup of the claim shop/other"):
        repository._chosen(points, None, "shop/other")


@pytest.mark.parametrize(("partial", "reason"), [(False, ""), (True, ""), (True, "Disconnected")])
def test_only_a_damaged_volume_is_left_out_and_on_request(monkeypatch, capsys, partial, reason):
    volumes = [{"name": name, "namespace": "shop", "claim": name} for name in ("bad", "good")]
    created = []

    def fetch(_self, item, _directory):
        if item["name"] == "bad":
            raise Failure("it is damaged", reason=reason)
        return "copy"

    def send(_client, _found, _namespace, _moves, sent):
        dry_run, staged = sent is None, sent and sent.staged
        created.extend([] if dry_run else [staged])
        plan = {"volumes": {"bad": "/v", "good": "/v"} if dry_run else staged, "images": []}
        return plan | {"kept": [], "warnings": [], "created": 4, "node": "a"}

    found = Backup({"created": "T"}, {}, [], [], volumes, [])
    monkeypatch.setattr(restore, "_read", lambda *_: found)
    monkeypatch.setattr(repository.Repository, "fetch", fetch)
    monkeypatch.setattr(sending, "send_objects", send)
    code = run(["restore", "--schedule=s", "-n", "shop", *["--partial"] * partial])
    assert (code, created) == ((3, [{"good": "copy"}]) if partial and not reason else (1, []))
    assert re.search("the volume shop/bad.*: it is damaged", capsys.readouterr().err)


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("restore", "expected either FILE"),
        ("restore f", "Missing option '--passphrase-file'"),
        ("restore f --passphrase-file p --point a", "expected either FILE"),
        ("restore --schedule s --passphrase-file p", "expected either FILE"),
        ("restore --schedule s --repository /r", "expected either --schedule"),
        ("restore --schedule s --claim c", "--claim needs --namespace"),
        ("restore --schedule s -n shop --claim=", "--claim needs a name"),
        ("backup f", "Missing option '--passphrase-file'"),
        ("backup f --passphrase-file p --schedule s", "only for `list`"),
    ],
)
def test_options_that_do_not_go_together(capsys, words, said):
    assert run(words.split()) == 2
    assert said in capsys.readouterr().err


def test_a_restore_names_the_places_that_it_leaves_empty(capsys):
    pods = [writer("/srv/a", "/srv/b", nodeName="n"), writer("/srv/c", namespace="shop")]
    header = {"created": "T", "paths": [{"node": "n", "path": "/srv/b", "snapshot": "5ce1e573"}]}
    plan = {"volumes": {}, "images": [], "kept": [], "warnings": [], "created": 1, "node": "n"}
    options = restore.BackupRestoreOptions(None, namespace="default")
    found = Backup(header, {}, pods, [], [], [])
    restore.show(restore.BackupRestorePlan(options, None, found, plan), Terminal())
    out, err = capsys.readouterr()
    assert "without the data of 2 places" in out
    assert "restic restore 5ce1e573" in out
    assert "/srv/a on node n of namespace default is left out" in err
    assert "/srv/b on node n of namespace default is saved as a path" in err
    assert "/srv/c" not in err
