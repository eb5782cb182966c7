"""The service's side of sd_notify: what goes over the wire, and what the environment means."""

import os
import socket
from pathlib import Path

import pytest

from edgek.util import systemd
from edgek.util.systemd import FdStore, Notifier, watchdog_interval_s


class Manager:
    """A service manager that only listens."""

    def __init__(self, address: str) -> None:
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.sock.bind(address)
        self.sock.settimeout(5)

    def receive(self) -> tuple[list[str], list[int]]:
        data, fds, _, _ = socket.recv_fds(self.sock, 4096, 4)
        return data.decode().split("\n"), list(fds)


@pytest.fixture
def manager(tmp_path: Path):
    made = Manager(str(tmp_path / "n"))
    yield made
    made.sock.close()


@pytest.fixture
def notifier(manager: Manager):
    return Notifier(manager.sock.getsockname())


def test_messages_are_what_systemd_reads(manager: Manager, notifier: Notifier):
    assert notifier.ready("12 pods")
    assert notifier.status("two\nlines")
    assert notifier.watchdog()
    assert notifier.stopping()
    assert [manager.receive()[0] for _ in range(4)] == [
        ["READY=1", "STATUS=12 pods"],
        ["STATUS=two lines"],
        ["WATCHDOG=1"],
        ["STOPPING=1"],
    ]


def test_a_long_status_is_cut(manager: Manager, notifier: Notifier):
    notifier.status("x" * 10_000)
    assert manager.receive()[0] == ["STATUS=" + "x" * systemd.STATUS_CHARS_MAX]


def test_an_abstract_socket_is_reached():
    name = f"edgek-test-{os.getpid()}"
    manager = Manager("\0" + name)
    assert Notifier("@" + name).ready()
    assert manager.receive()[0] == ["READY=1"]
    manager.sock.close()


def test_without_a_manager_nothing_happens():
    assert not Notifier().ready()
    store = FdStore()
    with socket.socket() as sock:
        assert not store.keep("a", sock)
    assert store.take("a") is None
    assert store.names == frozenset()


def test_a_manager_that_is_gone_is_logged_not_raised(tmp_path: Path, caplog):
    assert not Notifier(str(tmp_path / "gone")).ready()
    assert "notify_failed message=READY=1" in caplog.text


def test_a_manager_that_does_not_read_costs_a_bounded_time(manager: Manager, notifier: Notifier):
    sent = 0
    while notifier.watchdog():
        sent += 1
        assert sent < 100_000
    assert sent > 0


def test_the_address_is_taken_out_of_the_environment():
    environ = {"NOTIFY_SOCKET": "@x", "OTHER": "1"}
    assert Notifier.from_environment(environ).managed
    assert environ == {"OTHER": "1"}


def test_keep_sends_the_descriptor_itself(manager: Manager, notifier: Notifier):
    store = FdStore(notifier)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind(("127.0.0.1", 0))
        assert store.keep("dns-udp", sock)
        lines, (fd,) = manager.receive()
        assert lines == ["FDSTORE=1", "FDNAME=dns-udp", "FDPOLL=0"]
        assert os.fstat(fd).st_ino == os.fstat(sock.fileno()).st_ino
        os.close(fd)
    assert store.names == {"dns-udp"}


def test_keeping_a_name_again_replaces_what_was_kept(manager: Manager, notifier: Notifier):
    store = FdStore(notifier)
    with socket.socket() as one, socket.socket() as two:
        store.keep("a", one)
        store.keep("a", two)
    got = [manager.receive() for _ in range(3)]
    assert [lines[0] for lines, _ in got] == ["FDSTORE=1", "FDSTOREREMOVE=1", "FDSTORE=1"]
    for _, fds in got:
        for fd in fds:
            os.close(fd)


@pytest.mark.parametrize("name", ["", "a:b", "a b", "ü", "x" * 256, "a\n"])
def test_names_the_manager_would_refuse_are_our_bug(name: str, notifier: Notifier):
    with socket.socket() as sock, pytest.raises(ValueError, match="stored descriptor"):
        FdStore(notifier).keep(name, sock)


def test_stored_sockets_are_taken_once_and_duplicates_closed():
    one, two, three = socket.socket(), socket.socket(), socket.socket()
    store = FdStore(stored={"a": [one, two], "b": [three]})
    assert store.take("a") is one
    assert two.fileno() == -1
    assert store.take("a") is None
    assert store.forget_untaken() == ("b",)
    assert three.fileno() == -1
    assert store.names == {"a"}
    one.close()


def test_forget_tells_the_manager(manager: Manager, notifier: Notifier):
    store = FdStore(notifier, {"a": [socket.socket()]})
    store.forget("a")
    store.forget("a")  # idempotent: one message
    notifier.ready()
    assert manager.receive()[0] == ["FDSTOREREMOVE=1", "FDNAME=a"]
    assert manager.receive()[0] == ["READY=1"]


def test_descriptors_for_another_process_are_left_alone():
    environ = {"LISTEN_FDS": "3", "LISTEN_PID": "1", "LISTEN_FDNAMES": "a:b:c"}
    store = FdStore.from_environment(environ, Notifier())
    assert store.names == frozenset()
    assert environ == {}


def test_broken_counts_and_missing_descriptors_are_ignored():
    mine = str(os.getpid())
    for count in ("", "-1", "x"):
        environ = {"LISTEN_FDS": count, "LISTEN_PID": mine}
        assert FdStore.from_environment(environ, Notifier()).names == frozenset()


def test_watchdog_interval_is_half_of_what_is_allowed():
    me = str(os.getpid())
    assert watchdog_interval_s({"WATCHDOG_USEC": "30000000", "WATCHDOG_PID": me}) == 15.0
    assert watchdog_interval_s({"WATCHDOG_USEC": "30000000"}) == 15.0
    assert watchdog_interval_s({"WATCHDOG_USEC": "30000000", "WATCHDOG_PID": "1"}) is None
    assert watchdog_interval_s({"WATCHDOG_USEC": "0"}) is None
    assert watchdog_interval_s({}) is None


def systemctl(folder: Path, script: str) -> None:
    tool = folder / "systemctl"
    tool.write_text(f"#!/bin/sh\n{script}\n")
    tool.chmod(0o755)


@pytest.mark.parametrize(
    ("script", "stopping"),
    [
        ("echo stopping; exit 1", True),
        ("echo running", False),
        ("echo degraded; exit 1", False),
        ("echo offline; echo no bus >&2; exit 1", False),
        ("exec sleep 1000", False),  # it is not waited for
    ],
)
async def test_whether_the_host_goes_down_is_what_systemd_says(
    tmp_path: Path, monkeypatch, script: str, stopping: bool
):
    systemctl(tmp_path, script)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(systemd, "BOOTED", tmp_path)
    monkeypatch.setattr(systemd, "STATE_TIMEOUT_S", 20.0 if stopping else 1.0)
    assert await systemd.host_is_stopping() is stopping


async def test_without_systemd_nobody_says_that_the_host_goes_down(tmp_path: Path, monkeypatch):
    monkeypatch.setattr(systemd, "BOOTED", tmp_path / "not there")
    assert not await systemd.host_is_stopping()
    monkeypatch.setattr(systemd, "BOOTED", tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert not await systemd.host_is_stopping()
