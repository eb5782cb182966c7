"""What is read of a folder or a file, and what is refused before anything is sent."""

import os
import socket
from pathlib import Path

import pytest

from edgek.cli.console import Terminal
from edgek.client.failure import Failure
from edgek.procedures.inputs import contents, progress, scan
from edgek.storage.inputs import listing


@pytest.fixture(autouse=True)
def _in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(*paths, data=b"x"):
    for path in map(Path, paths):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)


def read(source="."):
    return contents.read(Path(source), Terminal())


def paths(source="."):
    return [os.fsdecode(entry.path) for entry in read(source).listing.entries]


def refusal(source="."):
    with pytest.raises(Failure) as raised:
        read(source)
    return str(raised.value)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_git_and_what_dockerignore_names_are_left_out(encoding):
    write("fit.py", ".git/HEAD", "lib/.git", "data/big", "data/small/keep", "data/small/other")
    write(".dockerignore", data="data\r\n!data/*/keep\r\n.dockerignore\r\n".encode(encoding))
    assert paths() == ["data", "data/small", "data/small/keep", "fit.py", "lib"]


def test_a_single_file_is_a_folder_with_that_file():
    write("one/fit.py")
    os.symlink("one/fit.py", "fit.py")
    assert read("one/fit.py").digest == read("one").digest == read("fit.py").digest


def test_the_digest_follows_contents_and_modes_but_not_times():
    write("small")
    write("large", data=b"y" * contents.LARGE_BYTES * 3)
    digests = [read().digest]
    os.utime("small", (0, 0))
    assert read().digest == digests[0]
    os.chmod("small", 0o755)
    digests.append(read().digest)
    write("large", data=b"y" * (contents.LARGE_BYTES * 3 - 1) + b"z")
    assert len({*digests, read().digest}) == 3


def test_what_cannot_be_sent_is_named_unless_it_is_ignored():
    write("in/secret", "in/file", "beside")
    write("in/.dockerignore", data=b"secret")
    os.mkfifo("in/pipe")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("in/socket")
    os.symlink("../beside", "in/out")
    os.symlink(os.path.abspath("in/file"), "in/absolute")
    os.symlink("secret", "in/hidden")
    os.symlink("file", "in/good")
    text = refusal("in")
    assert "in/pipe is a named pipe" in text
    assert "in/socket is a socket" in text
    assert "in/out is a link to ../beside, which lies outside the inputs" in text
    assert "which is an absolute path" in text
    assert "in/hidden is a link to secret, which is left out" in text
    write("in/.dockerignore", data=b"*\n!file\n!good")
    assert paths("in") == ["file", "good"]


def test_a_link_that_leaves_through_another_link_is_refused():
    write("in/file", "beside")
    os.symlink(".", "in/here")
    os.symlink("here/../beside", "in/out")
    assert "in/out is a link to here/../beside, which lies outside" in refusal("in")


def test_inputs_past_a_limit_are_refused_before_a_file_is_read(monkeypatch):
    monkeypatch.delattr(contents, "file_digest")
    write("fit.py", "data/a", "data/b", "data/c")
    os.truncate("data/a", listing.BYTES_MAX)
    assert "the largest parts: data (20" in refusal()
    assert ".dockerignore" in refusal()
    os.truncate("data/a", 0)
    monkeypatch.setattr(listing, "ENTRIES_MAX", 4)
    assert "the largest parts: data (at least 4 files)" in refusal()


@pytest.mark.parametrize(("call", "closed"), [("scandir", "data"), ("open", "data/a")])
def test_what_is_unreadable_is_named(monkeypatch, call, closed):
    write("data/a")
    real = getattr(os, call)

    def denying(path, *more, **options):  # The tests may run as root, who reads everything.
        if str(path) == closed:
            raise PermissionError(13, "Permission denied")
        return real(path, *more, **options)

    monkeypatch.setattr(os, call, denying)
    assert f"read inputs: {closed}: Permission denied" in refusal()


def test_a_missing_source_and_a_bad_dockerignore_are_named():
    assert "read inputs: nowhere: No such file" in refusal("nowhere")
    write(".dockerignore", data=b"a\nb[\n")
    assert refusal().startswith(".dockerignore:2: b[ is not a valid pattern")
    write(".dockerignore", data=b"a\n\xff\n")
    assert "line 2 is not UTF-8" in refusal()


def test_a_file_that_is_written_while_it_is_hashed_is_refused(monkeypatch):
    write("log")

    def growing(_fd, _reached):
        write("log", data=b"more")
        return bytes(16)

    monkeypatch.setattr(contents, "file_digest", growing)
    assert "log changed during the upload" in refusal()


@pytest.mark.parametrize(
    ("change", "named"),
    [(lambda: write("d/a", data=b"yy"), "d/a"), (lambda: write("d/new"), "d/new"),
     (lambda: os.remove("d/a"), "d/a")],
)  # fmt: skip
def test_a_later_change_is_noticed_unless_it_is_ignored(change, named):
    write("d/a")
    write(".dockerignore", data=b"**/*.log")
    found = read().found
    write("d/out.log")
    scan.require_unchanged(found)
    change()
    with pytest.raises(Failure, match=f"{named} changed during the upload"):
        scan.require_unchanged(found)


def test_a_pipe_gets_a_line_of_progress_twice_a_minute(monkeypatch, capsys):
    now = 0
    monkeypatch.setattr(progress.time, "monotonic", lambda: now)
    with progress.shown(Terminal(), "Sending inputs") as report:
        for now in range(60):
            report(now << 20, 60 << 20)
    lines = capsys.readouterr().err.splitlines()
    assert lines == ["Sending inputs: 5 MiB of 60 MiB", "Sending inputs: 35 MiB of 60 MiB"]
