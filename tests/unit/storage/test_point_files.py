"""A file or a folder of a point goes back into a volume, and what it replaces is kept."""

import fcntl
import io
import json
import os
import subprocess
from contextlib import nullcontext
from types import SimpleNamespace
from urllib.parse import unquote

import pytest
import trio

from edgek.api.codec import structure_lenient
from edgek.cli.console import Terminal
from edgek.client.failure import Failure
from edgek.errors import BadRequest
from edgek.procedures.restore import one_file
from edgek.procedures.restore.one_file import _pass_tree
from edgek.procedures.restore.options import RestoreOptions
from edgek.server.http.messages import Query, Request
from edgek.server.volumes import point_files as routes
from edgek.storage.attributed_files import WithUserAttributes
from edgek.storage.files.receiving import Receiver
from edgek.storage.files.records import Records
from edgek.storage.layout.on_disk import TRASH
from edgek.storage.operations.point_files import command
from edgek.storage.refusals import ACL, ACLS
from edgek.storage.replaced_files import PREFIX
from edgek.storage.trees.by_descriptor import opened
from edgek.storage.trees.errors import Refused
from edgek.storage.worker.attributes import extended
from tests.support import privileges
from tests.support.storage import deep_trees
from tests.support.storage.acls import acl

TAKEN_AT = "2026-01-01T00:00:00Z"


def run(verb, root, path, tree=b"", mounts=(), prefix=(), trash=None):
    request = json.dumps({"op": "request", "onlyChecks": False, "mayTrash": True}).encode() + b"\n"
    argv = [*prefix, *command(verb, root, path, mounts, trash=trash)]
    done = subprocess.run(argv, input=request + tree, capture_output=True, check=True)
    return Records(io.BytesIO(done.stdout), io.BytesIO())


def put_back(point, volume, path, *prefix, trash=None):
    reading = run("read", point, path)
    reading.receive()
    tree = io.BytesIO()
    _pass_tree(reading, Records(io.BytesIO(), tree))
    answer = run("put", volume, path, tree.getvalue(), prefix=prefix, trash=trash)
    answer.receive()
    return answer.receive()


def source_of(path):
    return one_file.PathInPoint("blog", "p", {"name": "data", "place": "", "time": 0}, path)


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


def test_a_file_gets_its_acl_back_or_else_a_narrower_mode(tmp_path):
    point = tree(tmp_path / "point", a="old", same="1")
    volume = tree(tmp_path / "volume", same="1")
    denying = acl(group=4, mask=6, others=4, users={7: 0})
    for file in (point / "a", point / "same", volume / "same"):
        os.setxattr(file, ACL, denying)
    done = put_back(point, volume, ".")
    assert (done["added"], done["unchanged"]) == (1, 1)
    assert os.getxattr(volume / "a", ACL) == denying

    reading = run("read", point, "a")
    reading.receive()
    with opened(str(tmp_path), os.O_DIRECTORY) as directory:  # as with --to
        Receiver(reading, in_volume=False).receive(directory, "a", "a", "")
    assert (tmp_path / "a").stat().st_mode & 0o777 == 0o600


@pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())
def test_an_acl_that_cannot_be_set_stays_or_is_named_and_leaves_no_more_rights(tmp_path):
    point = tree(tmp_path / "point", edited="old", same="1")
    volume = tree(tmp_path / "volume", edited="new", same="1")
    (point / "edited").chmod(0o666)
    (point / "same").chmod(0o640)
    for file in volume.iterdir():
        os.setxattr(file, ACL, acl(group=4, mask=6, others=0, users={7: 6}))
    done = put_back(point, volume, ".", "unshare", "--map-root-user")
    modes = [(volume / name).stat().st_mode & 0o777 for name in ("edited", "same")]
    assert (modes, done["unchanged"]) == ([0o640, 0o660], 1)
    source = source_of(".")._replace(claim={"name": "data", "place": "", "only": ""})
    lines = one_file._result_lines(source, "It", done, [])
    assert "These lack an ACL or attributes that they had: 'data:edited'." in lines


def test_files_and_folders_get_their_attributes_back_and_inherit_no_acl(tmp_path):
    point = tree(tmp_path / "point", **{"up/a": "old", "untagged": "1", "tagged": "1"})
    volume = tree(tmp_path / "volume", untagged="1", tagged="1")
    for name in ("up", "up/a", "untagged"):
        os.setxattr(point / name, "user.tags", b"holiday \xff")
    os.setxattr(point / "up", ACLS[1], acl(group=4, mask=6, others=4, users={7: 0}))
    (point / "up/a").chmod(0o444)
    os.setxattr(volume / "tagged", "user.later", b"1")
    os.setxattr(volume, ACLS[1], acl(group=4, mask=6, others=4, users={8: 6}))

    done = put_back(point, volume, ".")

    assert (done["added"], done["replaced"], done["unchanged"], done["lostCount"]) == (1, 1, 1, 0)
    for name in ("up", "up/a", "untagged"):
        assert extended(os.fsencode(volume / name)) == extended(os.fsencode(point / name))
    assert os.listxattr(volume / "tagged") == ["user.later"]

    reading = run("read", point, "up")
    reading.receive()
    with opened(str(tmp_path), os.O_DIRECTORY) as directory:  # as with --to
        WithUserAttributes(reading, in_volume=False).receive(directory, "out", "out", "")
    assert [os.listxattr(tmp_path / name) for name in ("out", "out/a")] == [["user.tags"]] * 2


@pytest.fixture(params=["renamed", "copied"])
def class_directory(request, tmp_path):
    """A class directory, and the prefix of a command for which it may be another mount."""
    (directory := tmp_path / "class").mkdir()
    if request.param == "renamed":
        return directory, ()
    if privileges.lacking():
        pytest.skip(privileges.lacking())
    bind = 'mount --bind "$0" "$0" && exec "$@"'
    return directory, ("unshare", "--mount", "sh", "-c", bind, str(directory))


def test_what_is_replaced_leaves_the_volume_for_the_trash(tmp_path, class_directory):
    directory, prefix = class_directory
    point = tree(tmp_path / "point", **{"up/a": "old"})
    left = {f"{PREFIX}left/b": "earlier", f"{PREFIX}busy/c": "of a running restore"}
    volume = tree(tmp_path / "volume", **{"up/a": "new", **left})
    os.setxattr(volume / "up/a", "user.tags", b"new")
    trash = {"directory": str(directory), "label": "blog-data", "usable_bytes": 1 << 20}

    with opened(str(volume / f"{PREFIX}busy"), os.O_DIRECTORY) as busy:
        fcntl.flock(busy, fcntl.LOCK_EX)
        done = put_back(point, volume, "up", *prefix, trash=trash)

    assert (done["kept"], sorted(os.listdir(volume))) == ("", [f"{PREFIX}busy", "up"])
    kept = directory / TRASH / done["trashed"] / "up/a"
    assert (kept.read_text(), os.getxattr(kept, "user.tags")) == ("new", b"new")
    (earlier,) = done["trashedEarlier"]
    assert (directory / TRASH / earlier / "b").read_text() == "earlier"


@pytest.mark.parametrize("class_directory", ["copied"], indirect=True)
def test_what_the_trash_has_no_room_for_stays_in_the_volume(tmp_path, class_directory):
    directory, prefix = class_directory
    point, volume = tree(tmp_path / "point", a="old"), tree(tmp_path / "volume", a="new")
    trash = {"directory": str(directory), "label": "blog-data", "usable_bytes": 2}
    done = put_back(point, volume, "a", *prefix, trash=trash)
    assert (volume / done["kept"] / "a").read_text() == "new"
    assert (done["trashed"], os.listdir(directory / TRASH)) == ("", [])


def test_a_path_with_more_levels_than_descriptors_is_put_back(tmp_path):
    deep = "d/" * 250 + deep_trees.path_of(3500)
    point, volume = tree(tmp_path / "point", other=""), tree(tmp_path / "volume", other="")
    deep_trees.put(point, deep, "old")
    deep_trees.put(volume, deep, "new")
    done = put_back(point, volume, ".", "prlimit", "--nofile=200")
    texts = [deep_trees.read(top, deep) for top in (volume, volume / done["kept"])]
    deep_trees.remove(point, volume)
    assert texts == ["old", "new"]


def test_a_sparse_file_keeps_its_holes_and_needs_no_room_for_them(tmp_path):
    point, volume = tree(tmp_path / "point", image="head"), tree(tmp_path / "volume", other="")
    with (point / "image").open("r+b") as image:
        image.seek(10 << 20)
        image.write(b"middle")
        image.truncate(20 << 20)
    found = run("has", point, "image").receive()
    put_back(point, volume, "image")
    assert (volume / "image").read_bytes() == (point / "image").read_bytes()
    assert (volume / "image").stat().st_blocks * 512 < 1 << 20
    assert found["size"] == 20 << 20
    one_file._require_room(found, 1 << 20)


def test_a_folder_keeps_later_files_and_what_it_replaces(tmp_path):
    point = tree(tmp_path / "point", same="1", edited="old", removed="old")
    volume = tree(tmp_path / "volume", same="1", edited="new", later="new")
    done = put_back(point, volume, ".")
    assert (done["added"], done["replaced"], done["unchanged"]) == (1, 1, 1)
    texts = {str(p.relative_to(volume)): p.read_text() for p in volume.rglob("*") if p.is_file()}
    kept = {f"{done['kept']}/edited": "new"}
    assert texts == {"same": "1", "edited": "old", "removed": "old", "later": "new", **kept}


@pytest.mark.parametrize(
    ("beside", "path"),
    [("db-wal", "db"), ("PG_VERSION", "."), ("ibdata1", "db"), ("other", "db-wal")],
)
def test_a_database_is_refused(tmp_path, beside, path):
    volume = tree(tmp_path / "volume", db="new", **{beside: "1"})
    with pytest.raises(Refused, match="database"):
        put_back(tree(tmp_path / "point", **{"db": "old", "db-wal": ""}), volume, path)
    assert (volume / "db").read_text() == "new"


@pytest.mark.parametrize("path", ["pg/base/1/2", "pg/base", "pg/base/gone/3", "link/1/2"])
def test_a_part_of_a_stopped_database_is_refused(tmp_path, path):
    volume = tree(tmp_path / "volume", **{"pg/PG_VERSION": "17", "pg/base/1/2": "new"})
    (volume / "link").symlink_to("pg/base")
    with pytest.raises(Refused, match="belongs to a database"):
        run("put", volume, path).receive()
    assert put_back(tree(tmp_path / "point", dump="old"), volume, "dump")["added"] == 1


def test_a_database_does_not_leave_the_point_without_its_journal(tmp_path, monkeypatch, capsys):
    point = tree(tmp_path / "point", **{"db": "old", "db-wal": "rows", "db-journal": ""})
    monkeypatch.setattr(one_file, "session_at", lambda _: nullcontext(run("read", point, "db")))
    client = SimpleNamespace(get=lambda _: run("has", point, "db").receive())
    asked = RestoreOptions("blog", dry_run=True)
    with pytest.raises(Failure, match=r"nothing was changed.*db-wal"):
        one_file._plan_data(client, source_of("db"), TAKEN_AT, asked, Terminal())
    asked = asked._replace(to=str(tmp_path / "new"), dry_run=False)
    plan = one_file._plan_data(client, source_of("db"), TAKEN_AT, asked, Terminal())
    one_file.run(plan, Terminal())
    assert "db-wal" in capsys.readouterr().out
    assert (tmp_path / "new/db").read_text() == "old"
    (point / "db-wal").write_text("")
    assert run("has", point, "db").receive()["journal"] == ""


def test_a_folder_that_is_partly_back_names_what_it_has_replaced(tmp_path, monkeypatch):
    point = tree(tmp_path / "point", a="old", b="old")
    volume = tree(tmp_path / "volume", a="new", b="new")
    sent = io.BytesIO()
    reading = run("read", point, ".")
    reading.receive()
    _pass_tree(reading, Records(io.BytesIO(), sent))
    until_b = sent.getvalue().partition(b'"b"')[0]
    sessions = [run("put", volume, ".", until_b), run("read", point, ".")]
    monkeypatch.setattr(one_file, "session_at", lambda *_, **__: nullcontext(sessions.pop()))
    with pytest.raises(Failure, match="only partly back") as failure:
        one_file._relay(source_of("."), {"size": 6, "roomBytes": 6}, Terminal())
    kept = failure.value.hint.rpartition("data:")[2]
    assert [(volume / name).read_text() for name in ("a", f"{kept}/a")] == ["old", "new"]


def test_a_link_and_a_folder_that_have_changed_places_are_put_back(tmp_path):
    point = tree(tmp_path / "point", **{"a": "old", "up/1": "old", "z": "old"})
    (point / "latest").symlink_to("up")
    volume = tree(tmp_path / "volume", **{"a": "new", "latest/2": "new", "z": "new"})
    (volume / "up").symlink_to("latest")
    done = put_back(point, volume, ".")
    assert [(volume / name).read_text() for name in ("a", "latest/1", "z")] == ["old"] * 3
    assert not (volume / "up").is_symlink()
    assert (volume / done["kept"] / "latest/2").read_text() == "new"
    assert str((volume / done["kept"] / "up").readlink()) == "latest"
    assert done["displaced"] == ["latest", "up"]


def test_a_path_through_a_link_goes_back_to_where_it_led_in_the_point(tmp_path, monkeypatch):
    point = tree(tmp_path / "point", **{"v1/page": "old"})
    (point / "current").symlink_to("v1")
    client = SimpleNamespace(get=lambda _: run("has", point, "current/page").receive())
    monkeypatch.setattr(one_file, "_plan_put_back", lambda source, *_: source.path)
    asked = RestoreOptions("blog", yes=True)
    plan = one_file._plan_data(client, source_of("current/page"), TAKEN_AT, asked, Terminal())
    assert plan.step == "v1/page"


def test_a_copy_through_a_link_is_checked_and_read_at_its_real_path(tmp_path):
    point = tree(tmp_path / "point", **{"v1/page": "old"})
    (point / "latest").symlink_to("v1/page")
    checked = []

    def has(url):
        checked.append(unquote(Query.parse(url.partition("?")[2]).get("quotedPath")))
        return run("has", point, checked[-1]).receive()

    asked = RestoreOptions("blog", to=str(tmp_path))
    client = SimpleNamespace(get=has)
    step = one_file._plan_data(client, source_of("latest"), TAKEN_AT, asked, Terminal()).step
    assert checked == ["latest", "v1/page"]
    assert (step.path, step.content.path) == (str(tmp_path / "latest"), "v1/page")


def test_a_name_that_is_not_utf_8_reaches_the_volume(tmp_path, monkeypatch):
    name = os.fsdecode(b"caf\xe9 100%")
    point = tree(tmp_path / "point", **{name: "old", f"{name}-wal": "rows"})

    async def find(*_):
        return None

    async def has(context, argv):
        return run("has", point, json.loads(argv[-1])["path"]).receive()

    monkeypatch.setattr(routes, "_find", find)
    monkeypatch.setattr(routes, "_node_with", lambda *_: "here")
    monkeypatch.setattr(routes, "is_elsewhere", lambda *_: False)
    monkeypatch.setattr(routes, "_reading", lambda *all: nullcontext(command("", point, all[-1])))
    monkeypatch.setattr(routes.point_files, "has", has)
    request = Request("GET", "", Query.parse(source_of(name).url("has").partition("?")[2]))
    reply = trio.run(routes.read, SimpleNamespace(rights=None), None, "p", "has", request)
    assert json.loads(reply.body)["exists"]


def test_only_the_mounts_of_files_need_a_restart(tmp_path):
    volume = tree(tmp_path / "volume", **{"conf/app.ini": "new"})
    mounts = [{"path": path} for path in ("conf", "conf/app.ini", "conf/deleted.ini")]
    assert run("put", volume, "conf", mounts=mounts).receive()["fileMounts"] == mounts[1:]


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
