"""What `edgek volume recover` prints and asks, with the agent's answers given."""

import pytest

from edgek.cli import options
from edgek.cli.root import run
from edgek.cli.volumes import recover
from tests.integration.cli.helpers import put_claim
from tests.support.server.command import Edgek
from tests.support.server.serverkit import serving
from tests.support.storage.copy_answers import catalogue, listed_copy, recovery

TIME, EARLIER = "2026-11-25T03:00:00Z", "2026-11-25T02:00:00Z"
ITEMS = [
    listed_copy(
        f"{kind}-{n}", name=f"name{n}", node=node, time=TIME, losesSince=TIME,
        covered=kind != "bound", reachable=node != "dead",
    )
    for n, (kind, node) in enumerate(
        (("replica", "a"), ("snapshot", "a"), ("snapshot", "b"), ("bound", "dead"))
    )
]  # fmt: skip
BACKUPS = [
    {**ITEMS[0], "id": f"backup-{n}", "kind": "backup", "name": f"daily/{n}", "covered": bool(n)}
    for n in range(2)
]


@pytest.fixture
def posted(monkeypatch):
    listing = catalogue(ITEMS, risk="node dead may still run")
    paths = []

    def records(method, path, show):
        paths.append(path.partition("&from=")[2])
        yield recovery(ITEMS[0], op="done", majority=False)

    monkeypatch.setattr(
        recover, "_listing", lambda _, backups: {**listing, "items": ITEMS + BACKUPS * backups}
    )
    monkeypatch.setattr(recover.snapshots, "records", records)
    return paths


@pytest.mark.parametrize(
    ("words", "said", "path"),
    [
        ("", "recover default/data --from COPY --force", None),
        ("--from replica --yes", "recover --force data --from replica --yes", None),
        ("--from replica --force", "no majority", "replica-0&node=a&force=true"),
        ("--from pv/name2 --force", "recovered on", "snapshot-2&node=b&force=true"),
        ("--from snapshot --node b --force", "recovered on", "snapshot-2&node=b&force=true"),
        ("--from snapshot", "several copies match", None),
        ("--from backup-1 --force", "recovered on", "backup-1&node=a&force=true"),
        ("--from daily/1 --node c --force", "recovered on", "backup-1&node=c&force=true"),
        ("--from backup", "several copies match", None),
        ("--from other", "no copy matches other", None),
        ("--from other", "to list all copies with their times, omit --from", None),
        ("--from trash", "only a cluster administrator sees", None),
        ("--from bound", "node dead did not answer", None),
    ],
)
def test_a_script_names_the_copy(posted, capsys, words, said, path):
    code = run(["volume", "recover", "data", *words.split()])
    assert said in "".join(capsys.readouterr())
    assert (posted, code) == ([path] if path else [], int(bool(words and not path)))


@pytest.mark.parametrize(
    ("answers", "paths"),
    [([""], []), (["replica", "n"], []), (["replica", "y"], ["replica-0&node=a&force=true"])],
)
def test_a_terminal_is_asked(posted, monkeypatch, answers, paths):
    left = iter(answers)
    monkeypatch.setattr(options, "on_terminal", lambda *_: True)
    monkeypatch.setattr("click.termui.visible_prompt_func", lambda _: next(left))
    run(["volume", "recover", "data"])
    assert (posted, list(left)) == (paths, [])


@pytest.mark.parametrize(
    ("first", "second", "taken"),
    [
        ({}, {"time": EARLIER}, ["replica-0"]),
        ({"epoch": 2, "time": EARLIER}, {}, ["replica-0"]),
        ({}, {"time": EARLIER, "reachable": False}, ["replica-0"]),
        ({"time": EARLIER}, {"reachable": False}, []),
        ({"time": EARLIER}, {"standing": "Doubtful"}, []),
        ({}, {"kind": "snapshot", "name": "replica"}, []),
    ],
)
def test_of_several_replicas_the_newest_is_taken(posted, monkeypatch, first, second, taken):
    items = [{**ITEMS[0], **first}, {**ITEMS[0], "id": "replica-1", "node": "b", **second}]
    monkeypatch.setattr(recover, "_listing", lambda *_: catalogue(items))
    assert run(["volume", "recover", "data", "--from", "replica"]) == (0 if taken else 1)
    assert [path.partition("&")[0] for path in posted] == taken


@pytest.mark.parametrize("verb", ["restore", "promote"])
def test_the_usual_words_for_this_job_lead_to_it(verb, capsys):
    assert run(["volume", verb, "data"]) == 2
    assert "Did you mean 'recover'?" in capsys.readouterr().err


def test_another_clusters_backup_is_marked_and_taken_only_by_name(posted, monkeypatch, capsys):
    def said(words, code):
        assert run(["volume", "recover", "data", *words.split()]) == code
        return "".join(capsys.readouterr())

    items = [ITEMS[3], {**BACKUPS[1], "cluster": "0123456789", "foreign": True}]
    listing = catalogue(items)
    monkeypatch.setattr(recover, "_listing", lambda *_: listing)
    listed = said("", 1)
    assert "everything   daily/1 (of another cluster, 01234567)" in listed
    assert "no usable copy of its own" in listed
    assert "backup-1 on a (of another cluster" in said("--from backup", 1)
    items.insert(0, {**BACKUPS[0], "cluster": "former", "foreign": False})
    assert "daily/0 (from before this cluster's restore)" in said("", 0)
    said("--from backup", 0)
    said("--from backup-1", 0)
    assert [path.partition("&")[0] for path in posted] == ["backup-0", "backup-1"]


async def test_without_a_copy_it_says_how_to_go_on(tmp_path):
    async with serving() as world:
        edgek = Edgek(world, tmp_path)
        assert "does not exist" in await edgek("volume", "recover", "data", code=1)
        await put_claim(world, "data")
        said = await edgek("volume", "recover", "data", code=1)
        assert "restore a backup" in said
        assert "`edgek volume recover default/data --from empty`" in said
        assert "no node" in await edgek(
            "volume", "recover", "data", "--from=empty", "--node=x", code=1
        )


@pytest.mark.parametrize(("answer", "recovered"), [("n", 0), ("y", 1)])
def test_a_failed_versions_data_is_marked(posted, monkeypatch, capsys, answer, recovered):
    listing = catalogue([{**ITEMS[0], "failedUpdate": True}])
    monkeypatch.setattr(recover, "_listing", lambda *_: listing)
    run(["volume", "recover", "data"])
    assert "replica-0 is the data of the failed version" in capsys.readouterr().out
    monkeypatch.setattr(options, "on_terminal", lambda *_: True)
    monkeypatch.setattr("click.termui.visible_prompt_func", lambda _: answer)
    run(["volume", "recover", "data", "--from", "replica-0"])
    assert "members keep the old version" in capsys.readouterr().err
    assert len(posted) == recovered


def test_a_copy_on_a_silent_node_is_not_called_lost(monkeypatch, capsys):
    listing = catalogue(ITEMS, silent=[{"node": "busy", "message": "it did not answer"}])
    monkeypatch.setattr(recover, "_listing", lambda *_: listing)
    assert run(["volume", "recover", "data", "--from", "trash"]) == 1
    errors = capsys.readouterr().err
    assert "try again" in errors
    assert "the claim has" not in errors


@pytest.mark.parametrize(("answer", "recovered"), [("n", 0), ("y", 1)])
def test_an_intact_volume_is_replaced_after_a_question(posted, monkeypatch, answer, recovered):
    live = {**ITEMS[0], "id": "bound-1", "kind": "bound", "name": "pvc-1"}
    listing = catalogue([live, ITEMS[0]])
    monkeypatch.setattr(recover, "_listing", lambda *_: listing)
    monkeypatch.setattr(options, "on_terminal", lambda *_: True)
    monkeypatch.setattr("click.termui.visible_prompt_func", lambda _: answer)
    run(["volume", "recover", "data", "--from", "replica-0"])
    assert len(posted) == recovered


def test_a_refusal_marks_the_deleted_volume_among_the_copies_in_the_trash(monkeypatch, capsys):
    items = [listed_copy("trash-1", taken=True), listed_copy("trash-2")]
    monkeypatch.setattr(recover, "_listing", lambda *_: catalogue(items))
    assert run(["volume", "recover", "data", "--from", "trash"]) == 1
    said = " ".join(capsys.readouterr().err.split())
    assert "trash-1 on attic, trash-2 on attic (a deleted volume); to list all copies" in said
