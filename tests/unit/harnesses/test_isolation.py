"""Test files that use the same addresses and names pass side by side."""

import os
import socket
import subprocess
import sys

import pytest

from tests.support import isolation, privileges
from tests.support.paths import ROOT

# Each file waits at collection for the other process, so that both tests start together.
TOGETHER = """
import os, pathlib, socket, time

pathlib.Path(f"ready-{os.getpid()}").touch()
deadline = time.monotonic() + 120
while len(list(pathlib.Path().glob("ready-*"))) < 2:
    assert time.monotonic() < deadline
    time.sleep(0.02)
"""
SAME_ADDRESS = """
def test_it():
    with socket.create_server(("127.81.3.1", 18080)), socket.socket(socket.AF_UNIX) as abstract:
        abstract.bind("\\0edgek-test")
        time.sleep(1)
"""
SAME_CLUSTER = """
def test_it(monkeypatch):
    from tests.e2e import conftest

    monkeypatch.setattr(conftest, "CLUSTER", "true")
    os.mkdir(conftest.NAME)
    conftest.cluster("down", name="guard")
    os.mkdir("in-use")
    time.sleep(1)
    os.rmdir("in-use")
"""
WITHOUT_NAMESPACES = ["setpriv", "--bounding-set=-sys_admin", "--inh-caps=-sys_admin"]
TWO_RUNS = [["test_a.py"], ["test_b.py"]]
TWO_WORKERS = [["-n2", "--dist=loadfile"]]
privileged = pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())


def pass_together(folder, text, runs, prefix=()):
    (folder / "conftest.py").write_text((ROOT / "tests/conftest.py").read_text())
    for name in ("test_a.py", "test_b.py"):
        (folder / name).write_text(text)
    options = {"cwd": folder, "env": os.environ | {"PYTHONPATH": str(ROOT)}}
    started = [
        subprocess.Popen([*prefix, sys.executable, "-m", "pytest", *run], **options) for run in runs
    ]
    assert {process.wait() for process in started} == {0}


@pytest.mark.parametrize(
    ("runs", "prefix"),
    [
        pytest.param(TWO_WORKERS, [], id="workers"),
        pytest.param(TWO_RUNS, [], id="runs"),
        pytest.param(TWO_RUNS, WITHOUT_NAMESPACES, id="without-namespaces", marks=privileged),
    ],
)
def test_two_files_may_listen_on_one_address(tmp_path, runs, prefix):
    pass_together(tmp_path, TOGETHER + SAME_ADDRESS, runs, prefix)


@privileged
def test_two_runs_never_share_a_cluster(tmp_path):
    pass_together(tmp_path, "import tests.e2e.conftest" + TOGETHER + SAME_CLUSTER, TWO_RUNS)


@privileged
def test_a_download_leaves_the_namespace_and_returns():
    own = os.readlink(isolation.NETWORK)
    with isolation.machine_network():
        assert subprocess.check_output(["readlink", isolation.NETWORK], text=True).strip() != own
    assert os.readlink(isolation.NETWORK) == own


def test_a_free_port_is_neither_repeated_nor_in_use(monkeypatch):
    first, second = isolation.free_port(), isolation.free_port()
    assert first != second
    monkeypatch.setattr(isolation, "_ports", iter([first, second]))
    with socket.create_server(("127.0.0.1", first)):
        assert isolation.free_port() == second
    isolation.unlock()  # The other tests of this file start processes that need the lock.
