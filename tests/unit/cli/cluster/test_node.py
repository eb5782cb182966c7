"""What `edgek node remove` says about volumes, and when it asks."""

import io
import sys

import click
import pytest

from edgek.cli.cluster import node
from edgek.client.failure import Failure
from edgek.client.routes import cluster
from edgek.controllers.storage import stranded
from tests.support.benches.replicated_claims import copied, running
from tests.support.objects.storagekit import report

SNAPSHOT = {"namespace": "default", "claim": "data", "takenAt": "2026-01-01T00:00:00Z"}


@pytest.fixture
def remove(monkeypatch, capfd):
    bench = running()

    def get(_client, path):
        if path == "volumes/snapshots":
            return {"items": [{**SNAPSHOT, "name": "monday", "node": "n2"}]}
        return {"node": (name := path.split("/")[1]), **stranded.by_removal(name, bench.snapshot)}

    def post(_client, path, _body):
        run.removed.append(name := path.split("/")[1])
        return {"pods": len(bench.on(name)), "barePods": [], "live": False}

    def run(name, *, answer=None, yes=False):
        monkeypatch.setattr(sys, "stdin", io.StringIO())
        monkeypatch.setattr(sys.stdin, "isatty", lambda: answer is not None)
        monkeypatch.setattr(sys.stderr, "isatty", lambda: answer is not None)
        monkeypatch.setattr(click, "confirm", lambda *_, **__: answer)
        node.remove.callback(name, force=False, yes=yes, form="text")
        return capfd.readouterr().out

    monkeypatch.setattr(cluster, "get", get)
    monkeypatch.setattr(cluster, "post", post)
    run.bench, run.removed = bench, []
    return run


def test_it_names_what_is_stranded_and_what_is_left(remove):
    assert "no copy on another node is known" in remove("n2", yes=True)
    copied(remove.bench, "n3")
    said = remove("n2", yes=True)
    assert "claim default/data loses its volume, which stays on" in said
    assert "left: the replica spare on node n3, with the data of 20" in said
    assert "edgek volume recover default/data" in said
    assert "claim default/data loses its snapshot monday" in said
    assert "1 pod cannot run again" in said
    assert "recreated" not in said
    assert "claim default/data loses the copy of its replica spare" in remove("n3", yes=True)


def test_a_script_needs_yes(remove, capfd):
    with pytest.raises(Failure, match="add --yes"):
        remove("n2")
    assert "claim default/data loses its volume" in capfd.readouterr().err
    assert remove.removed == []


def test_a_terminal_is_asked(remove, capfd):
    with pytest.raises(Failure, match="nothing was changed"):
        remove("n2", answer=False)
    assert "claim default/data loses its volume" in capfd.readouterr().err
    assert remove.removed == []
    remove("n2", answer=True)
    remove("n3", answer=False, yes=True)
    assert remove.removed == ["n2", "n3"]


@pytest.mark.parametrize(("reason", "advice"), [("DiskFull", "drain"), ("ReadOnly", "volume cp")])
def test_volumes_are_copied_if_their_disk_allows_no_move(remove, capfd, reason, advice):
    report(remove.bench, "n2", volumes=[{"name": "v", "problem": "no", "problemReason": reason}])
    with pytest.raises(Failure, match="nothing was changed"):
        remove("n2", answer=False)
    assert f"first save its volumes: edgek {advice} " in capfd.readouterr().err
