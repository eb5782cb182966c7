"""volumes.projections: whole or not at all, also through a crash; names that try to leave."""

import os
import stat
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.volume import KeyToPath
from edgek.errors import ConfigError
from edgek.host.mounts.projections import (
    PATH_DEPTH_MAX,
    PROJECTION_BYTES_MAX,
    PROJECTION_FILES_MAX,
    ProjectedFile,
    _current_version,
    _read_version,
    project,
    write_projection,
)


def files(**data):
    return {name: ProjectedFile(text.encode(), 0o644) for name, text in data.items()}


def read_projection(target):
    """What `target` shows now, or None when nothing was ever completed there."""
    current = _current_version(target)
    return None if current is None else _read_version(target / current)


def shown(folder):
    """name -> content as a container sees it (through the symlinks, '..' entries hidden)."""
    return {
        str(p.relative_to(folder)): p.read_bytes()
        for p in folder.rglob("*")
        if not p.relative_to(folder).parts[0].startswith("..") and p.is_file()
    }


def internal(folder):
    return sorted(n for n in os.listdir(folder) if n.startswith(".."))


# --- project (pure) ------------------------------------------------------------------------


def test_every_key_becomes_a_file_with_the_default_mode():
    got = project({"b": b"2", "a": b"1"}, (), None, optional=False, what="ConfigMap d/x")
    assert got == {"a": ProjectedFile(b"1", 0o644), "b": ProjectedFile(b"2", 0o644)}
    assert list(got) == ["a", "b"]


def test_items_choose_keys_paths_and_modes():
    items = (KeyToPath(key="a", path="deep/er/x"), KeyToPath(key="b", path="y", mode=0o400))
    got = project({"a": b"1", "b": b"2", "c": b"3"}, items, 0o640, optional=False, what="w")
    assert got == {"deep/er/x": ProjectedFile(b"1", 0o640), "y": ProjectedFile(b"2", 0o400)}


def test_a_missing_key_is_an_error_unless_optional():
    items = (KeyToPath(key="no", path="x"),)
    assert project({}, items, None, optional=True, what="w") == {}
    with pytest.raises(ConfigError, match="references non-existent key: no"):
        project({}, items, None, optional=False, what="w")


@pytest.mark.parametrize(
    "path",
    ["/abs", "../up", "a/../b", "a//b", "a/", ".", "..", "..data", "..x/y", "", "a\0b",
     "/".join("x" * (PATH_DEPTH_MAX + 1)), "n" * 256],
)  # fmt: skip
def test_paths_that_leave_or_hide_are_refused(path):
    with pytest.raises(ConfigError, match="stay inside the volume"):
        project({"k": b""}, (KeyToPath(key="k", path=path),), None, optional=False, what="w")


@pytest.mark.parametrize("key", ["..data", "..", ".", "a/b", "", "a b", "ü", "x" * 254, "a\n"])
def test_keys_that_are_no_file_names_are_refused(key):
    with pytest.raises(ConfigError, match="cannot be a file name"):
        project({key: b""}, (), None, optional=False, what="w")


def test_a_file_below_a_file_is_refused():
    items = (KeyToPath(key="a", path="x"), KeyToPath(key="a", path="x/y"))
    with pytest.raises(ConfigError, match="lies below the file x"):
        project({"a": b""}, items, None, optional=False, what="w")


def test_sizes_are_bounded():
    at = {"a": b"x" * PROJECTION_BYTES_MAX}
    assert project(at, (), None, optional=False, what="w")
    with pytest.raises(ConfigError, match="bytes; the limit is"):
        project({**at, "b": b"x"}, (), None, optional=False, what="w")
    many = {f"k{i}": b"" for i in range(PROJECTION_FILES_MAX + 1)}
    with pytest.raises(ConfigError, match="files; the limit is"):
        project(many, (), None, optional=False, what="w")


# --- write_projection ----------------------------------------------------------------------


def test_files_show_and_change_in_place(tmp_path):
    assert write_projection(tmp_path, files(a="1", b="2"))
    assert shown(tmp_path) == {"a": b"1", "b": b"2"}
    inode = (tmp_path / "..data").stat().st_ino
    assert write_projection(tmp_path, files(a="1", c="3"))
    assert shown(tmp_path) == {"a": b"1", "c": b"3"}
    assert (tmp_path / "..data").stat().st_ino != inode
    assert len(internal(tmp_path)) == 2  # ..data and the one version it names


def test_no_change_writes_nothing(tmp_path):
    write_projection(tmp_path, files(a="1"))
    before = os.readlink(tmp_path / "..data")
    assert not write_projection(tmp_path, files(a="1"))
    assert os.readlink(tmp_path / "..data") == before


def test_modes_are_exact_whatever_the_umask(tmp_path):
    old = os.umask(0o077)
    try:
        write_projection(tmp_path, {"d/a": ProjectedFile(b"", 0o755)})
    finally:
        os.umask(old)
    assert stat.S_IMODE((tmp_path / "d/a").stat().st_mode) == 0o755
    assert stat.S_IMODE((tmp_path / "d").stat().st_mode) == 0o755
    assert stat.S_IMODE((tmp_path / "..data").stat().st_mode) == 0o755
    assert write_projection(tmp_path, {"d/a": ProjectedFile(b"", 0o700)})  # a mode is content


def test_nested_paths_hang_on_one_link(tmp_path):
    write_projection(tmp_path, files(**{"d/e/f": "x", "d/g": "y"}))
    assert os.readlink(tmp_path / "d") == "..data/d"
    assert shown(tmp_path / "d") == {"e/f": b"x", "g": b"y"}


def test_a_file_emptied_by_a_power_cut_is_written_again(tmp_path):
    write_projection(tmp_path, files(a="content"))
    (tmp_path / "..data" / "a").write_bytes(b"")
    assert write_projection(tmp_path, files(a="content"))
    assert shown(tmp_path) == {"a": b"content"}


def test_an_old_reader_keeps_its_version(tmp_path):
    write_projection(tmp_path, files(a="old"))
    with (tmp_path / "a").open("rb") as held:
        write_projection(tmp_path, files(a="new"))
        assert held.read() == b"old"


def test_strange_leftovers_are_cleared(tmp_path):
    (tmp_path / "..data").symlink_to("/etc")  # not one of ours: never followed
    (tmp_path / "stray").mkdir()
    (tmp_path / "stray" / "f").write_bytes(b"")
    (tmp_path / "file").write_bytes(b"")
    write_projection(tmp_path, files(a="1"))
    assert shown(tmp_path) == {"a": b"1"}
    assert os.path.exists("/etc/passwd")


def die_at_step(step, target, content):
    """In a child process: stop dead at the step-th file system call. True when it got through."""
    pid = os.fork()
    if pid == 0:
        left = [step]

        def hook(event, args):
            if event.startswith(("os.", "open", "shutil.", "tempfile.")):
                left[0] -= 1
                if left[0] == 0:
                    os._exit(9)

        sys.addaudithook(hook)
        try:
            write_projection(target, content)
        finally:
            os._exit(0)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0


def test_a_crash_at_any_step_shows_one_version_and_is_finished_later(tmp_path):
    old, new = files(a="old", b="gone"), files(a="new", c="more")
    step, through, seen_old, seen_new = 0, False, 0, 0
    while not through:
        step += 1
        target = tmp_path / str(step)
        target.mkdir()
        write_projection(target, old)
        through = die_at_step(step, target, new)
        version = read_projection(target)
        assert version in (old, new)
        seen_old += version == old
        seen_new += version == new
        write_projection(target, new)
        assert shown(target) == {"a": b"new", "c": b"more"}
        assert len(internal(target)) == 2
    assert seen_old > 3
    assert seen_new > 3


@given(
    st.lists(
        st.dictionaries(st.text("abc.-_", min_size=1, max_size=3), st.binary(max_size=8)),
        min_size=1,
        max_size=4,
    )
)
def test_what_is_written_is_what_shows(tmp_path_factory, versions):
    target = tmp_path_factory.mktemp("p")
    for data in versions:
        try:
            wanted = project(data, (), None, optional=False, what="w")
        except ConfigError:
            continue
        write_projection(target, wanted)
        assert read_projection(target) == wanted
        assert shown(target) == {k: f.data for k, f in wanted.items()}
