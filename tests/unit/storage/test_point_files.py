"""A file or a folder of a point goes back into a volume, and what it replaces is kept."""

import io
import json
import subprocess
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
import trio

from edgek.api.codec import structure_lenient
from edgek.cli.failure import Failure
from edgek.cli.projects import restore_file
from edgek.cli.projects.restore_file import _pass_tree
from edgek.errors import BadRequest
from edgek.server.volumes import point_files as routes
from edgek.storage.file_access import Records, Refused
from edgek.storage.operations.point_files import command


def run(verb, root, path, tree=b""):
    request = json.dumps({"op": "request", "onlyChecks": False}).encode() + b"\n"
    argv = command(verb, root, path)
    done = subprocess.run(argv, input=request + tree, capture_output=True, check=True)
    return Records(io.BytesIO(done.stdout), io.BytesIO())


def put_back(point, volume, path):
    reading = run("read", point, path)
    reading.receive()
    tree = io.BytesIO()
    _pass_tree(reading, Records(io.BytesIO(), tree))
    answer = run("put", volume, path, tree.getvalue())
    answer.receive()
    return answer.receive()


def tree(root, **files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root


def test_a_file_returns_with_its_folder_and_mode(tmp_path):
    point = tree(tmp_path / "point", **{"up/2026/a": "old"})
    volume = tree(tmp_path / "volume", other="")
    (point / "up/2026/a").chmod(0o640)
    assert not run("has", volume, "up/2026/a").receive()["exists"]
    assert put_back(point, volume, "up/2026/a")["kept"] == ""
    assert (volume / "up/2026/a").read_text() == "old"
    assert (volume / "up/2026/a").stat().st_mode & 0o777 == 0o640


def test_a_folder_keeps_later_files_and_what_it_replaces(tmp_path):
    point = tree(tmp_path / "point", same="1", edited="old", removed="old")
    volume = tree(tmp_path / "volume", same="1", edited="new", later="new")
    done = put_back(point, volume, ".")
    assert (done["added"], done["replaced"], done["unchanged"]) == (1, 1, 1)
    texts = {str(p.relative_to(volume)): p.read_text() for p in volume.rglob("*") if p.is_file()}
    kept = {f"{done['kept']}/edited": "new"}
    assert texts == {"same": "1", "edited": "old", "removed": "old", "later": "new", **kept}


@pytest.mark.parametrize(("beside", "path"), [("db-wal", "db"), ("PG_VERSION", ".")])
def test_a_database_is_refused(tmp_path, beside, path):
    volume = tree(tmp_path / "volume", db="new", **{beside: "1"})
    with pytest.raises(Refused, match="database"):
        put_back(tree(tmp_path / "point", db="old"), volume, path)
    assert (volume / "db").read_text() == "new"


def test_a_database_does_not_leave_the_point_without_its_journal(tmp_path, monkeypatch, capsys):
    point = tree(tmp_path / "point", **{"db": "old", "db-wal": "rows", "db-journal": ""})
    monkeypatch.setattr(restore_file, "session_at", lambda _: nullcontext(run("read", point, "db")))
    source = restore_file.Source("blog", "p", {"name": "data", "place": "", "time": 0}, "db")
    with pytest.raises(Failure, match=r"nothing was changed.*db-wal"):
        restore_file._relay(source, "")
    with restore_file._folder(str(tmp_path)) as directory:
        restore_file._download(source, directory, "copy", "text")
    assert "db-wal" in capsys.readouterr().out
    assert (tmp_path / "copy").read_text() == "old"
    (point / "db-wal").write_text("")
    assert run("read", point, "db").receive()["journal"] == ""


def test_nothing_is_put_into_a_read_only_volume(monkeypatch):
    spec = {"nfs": {"server": "nas", "path": "/media", "readOnly": True}}
    doc = {"kind": "PersistentVolume", "metadata": {"name": "media"}, "spec": spec}
    monkeypatch.setattr(routes.lookup, "volume", lambda *_: structure_lenient(doc))
    project = SimpleNamespace(name="blog", snapshot=None)
    request = SimpleNamespace(query={"claim": "media", "path": "a"})
    with pytest.raises(BadRequest, match="read-only"):
        trio.run(routes.put, SimpleNamespace(rights=None), project, request)


def test_an_open_file_is_refused(tmp_path):
    volume = tree(tmp_path / "volume", db="new")
    with open(volume / "db", "a"), pytest.raises(Refused, match="open for writing"):
        put_back(tree(tmp_path / "point", db="old"), volume, "db")
