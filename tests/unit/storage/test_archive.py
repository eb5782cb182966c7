"""Packing and unpacking volumes, beside GNU tar."""

import gzip
import io
import os
import shutil
import stat
import subprocess
import tarfile
import time
from contextlib import suppress
from pathlib import Path

import pytest

from edgek.storage import archive
from edgek.storage.archive import Refused, pack, unpack
from edgek.storage.programs import python_module

needs_tar = pytest.mark.skipif(not shutil.which("tar"), reason="tar is not installed")


@pytest.fixture
def tree(tmp_path):
    root = tmp_path / "tree"
    (root / "empty").mkdir(parents=True)
    (root / ("long" * 40)).mkdir(0o750)
    (root / "file").write_bytes(b"text")
    (root / os.fsdecode(b"caf\xe9\n")).write_bytes(b"")
    os.link(root / "file", root / "hard")
    (root / "link").symlink_to("/etc/passwd")
    os.mkfifo(root / "fifo")
    os.mknod(root / "whiteout", stat.S_IFCHR)
    with open(root / ("long" * 40) / "holes", "wb") as file:
        file.seek(5 << 20)
        file.write(b"middle")
        file.truncate(20 << 20)
    if os.geteuid() == 0:
        os.chown(root / "file", 999, 70)
    (root / "file").chmod(0o4750)
    return root


def described(root, *, seconds=False):
    def about(path):
        s = path.lstat()
        content = path.readlink() if path.is_symlink() else path.is_file() and path.read_bytes()
        time = int(s.st_mtime) if seconds else s.st_mtime_ns
        return s.st_mode, s.st_uid, s.st_gid, s.st_nlink, time, s.st_blocks < 999, hash(content)

    return {path.relative_to(root): about(path) for path in (root, *root.rglob("*"))}


def tar_of(*members):
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as tar:
        for name, kind, text in members:
            info = tarfile.TarInfo(name)
            info.type, info.uid, info.gid = kind, os.getuid(), os.getgid()
            info.devmajor, info.devminor = (1, 3) if name == "null" else (0, 0)
            info.size, info.linkname = (len(text), "") if info.isreg() else (0, text)
            tar.addfile(info, io.BytesIO(text.encode()))
    return data.getvalue()


def test_a_tree_survives(tree, tmp_path):
    os.link(tree / "whiteout", tree / "shared-whiteout")  # as overlayfs makes them
    os.setxattr(tree / "file", "user.key", b"\xff\0\n")
    unpack(io.BytesIO(b"".join(pack(str(tree)))), str(tmp_path / "out"))
    assert described(tmp_path / "out") == described(tree)
    assert os.getxattr(tmp_path / "out/file", "user.key") == b"\xff\0\n"


def test_unpacking_continues_wherever_it_was_cut_off(tree, tmp_path):
    whole, out = b"".join(pack(str(tree))), tmp_path / "hidden/out"
    for end in (*range(700, len(whole) - 1024, 700), None):
        shutil.rmtree(out, ignore_errors=True)
        with suppress(Refused):
            unpack(io.BytesIO(whole[:end]), str(out), resume=True)
        unpack(io.BytesIO(whole), str(out), resume=True)
        assert described(out) == described(tree), end


def test_continuing_writes_only_what_a_power_cut_has_lost(tree, tmp_path):
    def written():
        return int(Path("/proc/self/io").read_text().split()[3])

    (tree / "large").write_bytes(os.urandom(16 * archive.CHUNK_BYTES))
    whole, out = b"".join(pack(str(tree))), tmp_path / "out"
    unpack(io.BytesIO(whole), str(out))
    with open(out / "large", "r+b") as file:  # Its size and time do not tell.
        os.pwrite(file.fileno(), bytes(4096), 3 * archive.CHUNK_BYTES)
    shutil.copystat(tree / "large", out / "large")
    (out / "file").unlink()
    (out / "file").symlink_to(outside := tmp_path / "outside")
    before = written()
    unpack(io.BytesIO(whole), str(out), resume=True)
    assert written() - before < 2 * archive.CHUNK_BYTES
    assert described(out) == described(tree)
    assert not outside.exists()


@pytest.mark.parametrize("key", ["user.a=b", "user.%3D%25=%"])
def test_an_attribute_with_an_equals_sign_in_its_name_survives(tree, tmp_path, key):
    os.setxattr(tree / "file", key, b"value")
    unpack(io.BytesIO(b"".join(pack(str(tree)))), str(tmp_path / "out"))
    assert os.getxattr(tmp_path / "out/file", key) == b"value"


def test_packing_resumes_at_an_offset(tree):
    argv = [*python_module(archive.__name__), "pack", tree, "3001"]
    assert subprocess.check_output(argv) == b"".join(pack(str(tree)))[3001:]


@needs_tar
def test_gnu_tar_reads_an_export(tree, tmp_path):
    (tmp_path / "out").mkdir()
    data = b"".join(pack(str(tree)))
    subprocess.run(["tar", "-xpC", tmp_path / "out"], input=data, check=True)
    assert len(data) < 1 << 20
    assert described(tmp_path / "out") == described(tree)


@needs_tar
@pytest.mark.parametrize("options", ["-z", "-J", "--format=posix", "--format=oldgnu", "-Vlabel"])
def test_archives_of_gnu_tar_are_read(tree, tmp_path, options):
    data = subprocess.check_output(["tar", "-cS", options, "-C", tree, "."])
    unpack(io.BytesIO(data), str(tmp_path / "out"))
    assert described(tmp_path / "out", seconds=True) == described(tree, seconds=True)


def test_missing_parents_are_made_and_the_last_version_wins(tmp_path):
    (tmp_path / "victim").write_text("mine")
    data = tar_of(
        ("a/b", tarfile.SYMTYPE, str(tmp_path / "victim")), ("a/b", tarfile.REGTYPE, "old"),
        ("a/b", tarfile.REGTYPE, "new"), ("a/b", tarfile.LNKTYPE, "a/b"),
    )  # fmt: skip
    unpack(io.BytesIO(data), str(tmp_path / "out"))
    assert [(tmp_path / name).read_text() for name in ("out/a/b", "victim")] == ["new", "mine"]
    assert (tmp_path / "out").stat().st_mode & 0o777 == 0o777


@pytest.mark.parametrize(
    ("members", "words"),
    [
        ([("{}/x", tarfile.REGTYPE, "x")], "absolute path"),
        ([("a/../../x", tarfile.REGTYPE, "x")], r"contains '\.\.'"),
        ([("null", tarfile.CHRTYPE, "")], "device"),
        ([("disk", tarfile.BLKTYPE, "")], "device"),
        ([("a", tarfile.SYMTYPE, ".."), ("a/x", tarfile.REGTYPE, "x")], "symbolic link 'a'"),
        ([("a", tarfile.SYMTYPE, ".."), ("a", tarfile.DIRTYPE, "")], "symbolic link 'a'"),
        ([("a/x", tarfile.REGTYPE, "x"), ("a", tarfile.SYMTYPE, "..")], "both a directory"),
        ([("a", tarfile.SYMTYPE, ".."), ("b", tarfile.LNKTYPE, "a/x")], "not in the archive"),
        ([("b", tarfile.LNKTYPE, "../x")], r"contains '\.\.'"),
        ([(".", tarfile.SYMTYPE, "..")], "both a directory"),
    ],
)
@pytest.mark.parametrize("only_check", [False, True])
def test_unsafe_archives_are_refused(tmp_path, members, words, only_check):
    data = tar_of(*((name.format(tmp_path), kind, text) for name, kind, text in members))
    with pytest.raises(Refused, match=words):
        unpack(io.BytesIO(data), None if only_check else str(tmp_path / "out"))
    assert set(os.listdir(tmp_path)) <= {"out"}


@pytest.mark.parametrize("compress", [bytes, gzip.compress])
def test_every_truncation_is_refused(tree, compress):
    data = compress(b"".join(pack(str(tree))))
    end = len(data) - (512 if compress is bytes else 0)  # The second end block is optional.
    for length in (*range(0, end, 128), end - 1):
        with pytest.raises(Refused):
            unpack(io.BytesIO(data[:length]), None)


def test_damage_is_refused():
    data = tar_of(("a", tarfile.REGTYPE, "x"), ("b", tarfile.REGTYPE, "y"))
    packed = gzip.compress(data)
    for damaged, words in (
        (data[:1024] + b"?" + data[1025:], "damaged near byte 1024"),
        (data[:1024] + bytes(512) + data[1536:], "data after its end"),
        (packed[:-8] + bytes(4) + packed[-4:], "CRC"),
        (Path(__file__).read_bytes(), "not a tar archive"),
    ):
        with pytest.raises(Refused, match=words):
            unpack(io.BytesIO(damaged), None)


def first_copy(tree, target, age_s=-1):
    copied = {}
    chunks = archive.pack_live(str(tree), copied, time.time() - age_s)
    unpack(io.BytesIO(b"".join(chunks)), str(target))
    return copied


def update(tree, target, copied):
    return unpack(io.BytesIO(b"".join(pack(str(tree), copied))), str(target), update=True)


def test_an_update_of_a_first_copy_sends_only_what_has_changed(tree, tmp_path):
    for name in ("same", "rewritten", "removed", "to-folder", "to-link", "to-file/a", "gone/b/c"):
        (tree / name).parent.mkdir(parents=True, exist_ok=True)
        (tree / name).write_bytes(b"old" * 1000)
    copied = first_copy(tree, tmp_path / "copy")
    time.sleep(0.02)  # a step of the clock that files get their times from
    before = (tree / "rewritten").stat()
    (tree / "rewritten").write_bytes(b"new" * 1000)
    os.utime(tree / "rewritten", ns=(before.st_atime_ns, before.st_mtime_ns))
    for name in ("removed", "to-folder", "to-link"):
        (tree / name).unlink()
    for name in ("to-file", "gone"):
        shutil.rmtree(tree / name)
    (tree / "to-folder").mkdir()
    (tree / "to-link").symlink_to("same")
    for name in ("to-file", "to-folder/new"):
        (tree / name).write_bytes(b"1")
    assert update(tree, tmp_path / "copy", copied) == 3002
    assert described(tmp_path / "copy") == described(tree)


def test_a_first_copy_leaves_out_what_is_being_written(tree, tmp_path):
    assert first_copy(tree, tmp_path / "copy", age_s=60) == {}
    update(tree, tmp_path / "copy", {})
    assert described(tmp_path / "copy") == described(tree)


def test_an_update_refuses_a_first_copy_that_has_lost_a_file(tree, tmp_path):
    copied = first_copy(tree, tmp_path / "copy")
    (tmp_path / "copy/file").write_bytes(b"")
    with pytest.raises(Refused, match="the first copy lacks"):
        update(tree, tmp_path / "copy", copied)
