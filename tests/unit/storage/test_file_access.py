"""The parts of the file program that a command line cannot reach on purpose."""

import errno
import io
import json
import os
import resource
import stat
import subprocess

import pytest

from edgek.cli.containers import container_path
from edgek.storage import file_access
from edgek.storage.container_files import _IntoContainer
from edgek.storage.files import sending
from edgek.storage.files.lookup import located
from edgek.storage.files.owners import is_system, located_on_host
from edgek.storage.files.receiving import Receiver
from edgek.storage.files.records import Records
from edgek.storage.files.sending import send_tree
from edgek.storage.programs import python_module
from edgek.storage.trees.by_descriptor import opened, walk
from edgek.storage.trees.errors import Refused
from edgek.util import open_directories
from tests.support import privileges


def packed(path):
    sink = io.BytesIO()
    with opened(str(path.parent), os.O_PATH) as directory:
        send_tree(Records(io.BytesIO(), sink), directory, path.name, str(path))
    return sink.getvalue()


def unpack(stream, target):
    with opened(str(target), os.O_PATH) as directory:
        receiver = Receiver(Records(io.BytesIO(stream), io.BytesIO()), in_volume=False)
        receiver.receive(directory, ".", str(target), "")


@pytest.fixture
def places(tmp_path):
    found = [tmp_path / name for name in ("source", "target", "outside")]
    for path in found:
        path.mkdir()
    return found


@pytest.mark.parametrize("unnamed_files", [True, False])
def test_a_stream_cut_anywhere_leaves_the_old_or_the_new_file(places, monkeypatch, unnamed_files):
    source, target, _ = places
    real_open = os.open

    def open_as_nfs(path, flags, *args, **options):
        if flags & os.O_TMPFILE == os.O_TMPFILE:
            raise OSError(errno.EOPNOTSUPP, "not supported")
        return real_open(path, flags, *args, **options)

    if not unnamed_files:
        monkeypatch.setattr(os, "open", open_as_nfs)
    monkeypatch.setattr(sending, "CHUNK_BYTES", 4)
    (source / "file").write_text("the new text")
    (target / "file").write_text("old")
    stream, seen = packed(source), set()
    for length in range(len(stream)):
        with pytest.raises(Refused, match="interrupted"):
            unpack(stream[:length], target)
        seen |= {(path.name, path.read_text()) for path in target.iterdir()}
    assert seen == {("file", "old"), ("file", "the new text")}


@pytest.mark.parametrize("name", ["../outside/file", "..", ""])
def test_a_received_name_cannot_leave_the_target(places, name):
    source, target, outside = places
    (source / "NAME").write_text("x")
    with pytest.raises(Refused, match="not a valid file name"):
        unpack(packed(source).replace(b"NAME", name.encode()), target)
    assert not [*outside.iterdir(), *target.iterdir()]


def test_links_in_the_target_are_not_followed(places):
    source, target, outside = places
    (source / "a").write_text("new")
    (source / "b").mkdir()
    (source / "b/file").touch()
    (outside / "a").write_text("old")
    (target / "a").symlink_to(outside / "a")
    (target / "b").symlink_to(outside)
    with pytest.raises(Refused, match="b is a link"):
        unpack(packed(source), target)
    assert (target / "a").read_text() == "new"
    assert {path.name: path.read_text() for path in outside.iterdir()} == {"a": "old"}


def copy_into_container(source, root, path, *, as_tar=True):
    sink = io.BytesIO()
    container_path.send(Records(io.BytesIO(), sink), source, as_tar=as_tar)
    records = Records(io.BytesIO(sink.getvalue()), io.BytesIO())
    request = {"keeps": ["mode", "specialBits"]}
    with located(str(root), path, is_container=True) as (directory, name):
        _IntoContainer(records, str(root), request).receive(directory, name, path, "")


@pytest.mark.parametrize(("as_tar", "mode", "links"), [(True, 0o6755, 2), (False, 0o755, 1)])
def test_hard_links_and_special_bits_go_in_also_through_a_merged_link(places, as_tar, mode, links):
    source, root, _ = places
    (root / "usr/lib").mkdir(parents=True)
    (root / "app").mkdir()
    (root / "app/lib").symlink_to("/usr/lib")
    (source / "lib").mkdir()
    (source / "lib/first").write_text("program")
    (source / "lib/first").chmod(0o6755)
    os.link(source / "lib/first", source / "second")
    for _ in range(2):  # The second copy replaces the files.
        copy_into_container(source, root, "/app", as_tar=as_tar)
        copied = (root / "app/second").stat()
        assert (stat.S_IMODE(copied.st_mode), copied.st_nlink) == (mode, links)
        assert (root / "usr/lib/first").samefile(root / "app/second") == as_tar


def test_a_special_file_that_is_named_itself_is_skipped_only_as_by_tar(places):
    source, root, _ = places
    os.mkfifo(source / "fifo")
    copy_into_container(source / "fifo", root, "/fifo")
    assert not os.listdir(root)
    with pytest.raises(Refused, match="is a fifo"):
        copy_into_container(source / "fifo", root, "/fifo", as_tar=False)


def test_a_directory_that_becomes_a_link_after_the_lookup_is_still_the_same_one(places):
    source, _, outside = places
    (source / "d").mkdir()
    (source / "d/file").write_text("inside")
    (outside / "file").write_text("outside")
    sink = io.BytesIO()
    with located(str(source), "d/file") as (directory, name):
        (source / "d").rename(source / "moved")
        (source / "d").symlink_to(outside)
        send_tree(Records(io.BytesIO(), sink), directory, name, "d/file")
    assert b"inside" in sink.getvalue()


def test_links_that_stay_inside_are_followed_but_not_for_ever(places):
    source, _, _ = places
    (source / "a/b").mkdir(parents=True)
    (source / "a/current").symlink_to("../a/b")
    (source / "loop").symlink_to("loop")
    with located(str(source), "/a/current/new") as (directory, name):
        assert (os.fstat(directory).st_ino, name) == ((source / "a/b").stat().st_ino, "new")
    with pytest.raises(Refused, match="Too many levels"), located(str(source), "loop"):
        pass


def test_a_host_path_has_no_links_and_is_no_system_directory(places):
    source, target, _ = places
    (source / "link").symlink_to(target)
    refusals = {f"{source}/link/x": "symbolic link", f"{source}/..": "absolute", "/etc": "system"}
    for path, reason in refusals.items():
        with pytest.raises(Refused, match=reason), located_on_host(path):
            pass


def test_system_directories():
    for path in ("/", "//etc", "/etc/ssh/", "/srv/.", "/home/pi", "/var/lib", "/opt/edgek/venv"):
        assert is_system(path), path
    for path in ("/srv/data", "/home/pi/data", "/var/lib/grafana", "/etcetera"):
        assert not is_system(path), path


def nest(top, depth):
    """Each level has a file that comes before the next level, and one that comes after it."""
    fd = os.open(top, os.O_PATH)
    for _ in range(depth):
        os.mknod("a", dir_fd=fd)
        os.mknod("z", dir_fd=fd)
        os.mkdir("down", dir_fd=fd)
        fd, above = os.open("down", os.O_PATH, dir_fd=fd), fd
        os.close(above)
    os.close(fd)


def test_du_and_rm_work_deeper_than_the_limits_of_paths_descriptors_and_the_stack(tmp_path):
    def run(verb, **request):
        job = json.dumps({"verb": verb, "root": str(tmp_path)})
        done = subprocess.run(
            [*python_module(file_access.__name__), job], capture_output=True,
            input=json.dumps({"op": "request", **request}) + "\n", text=True, check=True,
            preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (256, 256)),
        )  # fmt: skip
        *entries, last = map(json.loads, done.stdout.splitlines())
        assert last == {"op": "done"}
        return {entry["path"]: entry["files"] for entry in entries}

    nest(tmp_path, 1500)
    try:
        assert run("du", path="") == {"a": 1, "down": 2998, "z": 1, ".": 3000}
        run("rm", path="down", recursive=True)
        assert sorted(os.listdir(tmp_path)) == ["a", "z"]
    finally:  # The tree is too deep for pytest to remove.
        subprocess.run(["rm", "-rf", tmp_path / "down"], check=True)


def test_a_walk_does_not_follow_a_deep_directory_out_of_its_tree(places, monkeypatch):
    source, _, outside = places
    monkeypatch.setattr(open_directories, "OPEN_MAX", 1)
    nest(source, 5)
    with opened(str(source), os.O_PATH) as directory:
        walked = walk(directory, ".", ".")
        inner = (source / "down/down/down/a").stat()
        next(found for found in walked if os.path.samestat(found.status, inner))
        (source / "down/down/down").rename(outside / "moved")
        with pytest.raises(OSError, match="was moved meanwhile"):
            list(walked)


@pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())
def test_no_verb_reaches_the_copies_at_the_top_of_a_folder(tmp_path):
    replica = tmp_path / ".edgek-snapshots/replicas/rows"
    replica.parent.mkdir(parents=True)
    replica.write_text("another project's")
    (tmp_path / "link").symlink_to(".edgek-snapshots/replicas")
    (tmp_path / "own").write_text("the volume's own")

    def ask(verb, path, **more):
        job = json.dumps({"verb": verb, "root": str(tmp_path), "provisioned": True})
        request = json.dumps({"op": "request", "path": path, **more}) + "\n"
        argv = [*python_module(file_access.__name__), job]
        return subprocess.run(argv, input=request.encode(), capture_output=True, check=True).stdout

    assert b"the volume's own" in ask("download", ".")
    for path in (".", "link/rows", ".edgek-snapshots/replicas/rows"):
        assert b"another project's" not in ask("download", path)
    assert b"replicas" not in ask("ls", ".edgek-snapshots")
    assert b'"error"' in ask("rm", ".edgek-snapshots", recursive=True)
    ask("chown", ".", owner=[7, 7])
    assert (tmp_path / "own").stat().st_uid == 7
    assert (replica.read_text(), replica.stat().st_uid) == ("another project's", 0)
