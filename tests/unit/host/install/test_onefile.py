"""The one file's header, before a stand-in for Python that prints what it was given."""

import os
import subprocess
import tempfile
from pathlib import Path

import pytest

from scripts.lib import onefile
from scripts.lib.runtime import MACHINES, NATIVE

(OTHER,) = set(MACHINES) - {NATIVE}


def program(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


@pytest.fixture
def folder():
    with tempfile.TemporaryDirectory(prefix="one file ", dir="/tmp") as name:
        yield Path(name)


def make(folder, arch=NATIVE, megabytes=1, word=""):
    program(folder / "tree/bin/python", f'shift 3; printf "%s|" "$@" "$version" "$(cat)" # {word}')
    (folder / "tree/share").mkdir(exist_ok=True)
    payload = onefile.packed(folder / "tree", last=True)
    onefile.write(folder / "edgek", onefile.header(arch, payload, megabytes) + payload, 0o755)
    return folder / "edgek"


def run(file, *words):
    path = f"{file.parent}/path:{os.environ['PATH']}"
    env = {"XDG_CACHE_HOME": f"{file.parent}/cache", "PATH": path, "version": "mine"}
    return subprocess.run([file, *words], env=env, input="in", capture_output=True, text=True)


def refusal(file):
    done = run(file, "get")
    assert (done.returncode, done.stdout) == (1, "")
    assert not list(file.parent.glob("cache/edgek/*"))
    return done.stderr


def test_it_unpacks_once_and_passes_on_arguments_variables_and_input(folder):
    file = make(folder)
    assert run(file, "get", "a b").stdout == "get|a b|mine|in|"
    (home,) = folder.glob("cache/edgek/*")
    assert home.parent.stat().st_mode & 0o777 == 0o700
    assert next(home.glob("share/edgek-*")).read_bytes() == file.read_bytes()
    program(folder / "path/tar", "exit 1")
    assert run(file, "get").stdout == "get|mine|in|"


def test_a_new_version_removes_only_old_ones_from_the_cache(folder):
    run(make(folder, word="old"))
    (old,) = folder.glob("cache/edgek/*")
    run(make(folder, word="recent"))
    os.utime(old / ".edgek-source", (0, 0))
    run(make(folder, word="new"))
    assert len(list(folder.glob("cache/edgek/*"))) == 2
    assert not old.exists()


def test_a_truncated_file_is_refused(folder):
    file = make(folder)
    whole = file.read_bytes()
    file.write_bytes(whole[:-1])
    assert "incomplete or damaged. Download it again" in refusal(file)
    file.write_bytes(whole[: whole.index(b"\ncheck_host()")])
    assert run(file).returncode != 0


def test_the_refusal_of_another_architecture_names_the_right_file(folder):
    assert f"needs edgek-{onefile.__version__}-{NATIVE}." in refusal(make(folder, OTHER))


@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("getconf", "echo glibc 2.31", "this host has glibc 2.31"),
        ("getconf", "exit 1", "this host has another C library"),
        ("getconf", "echo 32", "32-bit"),
        ("tar", "touch half; exit 2", "Is that disk full"),
    ],
)
def test_an_unfit_host_is_refused(folder, name, text, message):
    program(folder / "path" / name, text)
    assert message in refusal(make(folder))


def test_an_old_ubuntu_is_not_sent_to_the_wheel(folder):
    program(folder / "path" / "getconf", "echo glibc 2.35")
    program(folder / "path" / "apt-get", "")
    assert "too old for edgek's wheel too" in refusal(make(folder))


def test_a_disk_without_room_is_refused(folder):
    assert "edgek needs 999999999 MB there" in refusal(make(folder, megabytes=999999999))


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
@pytest.mark.parametrize(
    ("name", "owner", "mode"),
    [("cache", 1000, 0o755), ("cache", 0, 0o775), ("cache/edgek", 0, 0o1777)],
)
def test_root_runs_nothing_that_another_user_can_replace(folder, name, owner, mode):
    file = make(folder)
    assert run(file).returncode == 0
    os.chown(folder / name, owner, 0)
    (folder / name).chmod(mode)
    done = run(file)
    assert (done.returncode, done.stdout) == (1, "")
    assert f"Another user can write to {folder / name}," in done.stderr
