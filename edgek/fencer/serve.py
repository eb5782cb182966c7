"""The fencer's main loop, with one socket and one timer.

DIR/fencer.sock (SOCK_SEQPACKET) accepts only the fencer's own user and root (SO_PEERCRED). The
timerfd uses CLOCK_BOOTTIME, so a deadline that passed during suspend fires on resume. The fencer
starts no processes, opens no network sockets and never blocks on a client: it disconnects one that
does not read its responses. A failure to kill one pod does not affect the others.

A second fencer on the same directory exits at once (flock), so a manual start cannot conflict with
one by systemd. Sources: timerfd_create(2), unix(7).
"""

from __future__ import annotations

import array
import contextlib
import ctypes
import fcntl
import os
import resource
import select
import signal
import socket
import struct
import sys
import time

from edgek.fencer import deadlines, killer, packets
from edgek.fencer.memory import Memory

DIRECTORY = "/run/edgek/fencer"
CLIENTS_MAX = 8  # the agent, its successor and debugging tools
BACKLOG = 8
EXIT_TAKEN = 75  # EX_TEMPFAIL: another fencer has the directory
CLOCK_BOOTTIME = 7
_MCL_CURRENT, _MCL_FUTURE = 1, 2
_CREDENTIALS = struct.Struct("iII")  # pid, uid, gid


def main(argv: list[str]) -> int:
    """Until SIGTERM or SIGINT. What is armed stays on tmpfs for the next fencer."""
    directory = DIRECTORY
    if argv:
        if len(argv) != 2 or argv[0] != "--dir":
            print("usage: python -m edgek.fencer [--dir DIR]", file=sys.stderr)
            return 64
        directory = argv[1]
    os.makedirs(directory, mode=0o700, exist_ok=True)
    lock = os.open(os.path.join(directory, "lock"), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        report(f"another fencer is already using {directory}")
        return EXIT_TAKEN
    stay_in_memory()
    Fencer(directory).run()
    return 0


class Fencer:
    def __init__(self, directory: str) -> None:
        self._deadlines = deadlines.DeadlineTable()
        self._memory = Memory(directory)
        self._timer = Timer()
        self._listener = listen(os.path.join(directory, "fencer.sock"))
        self._clients: dict[int, socket.socket] = {}
        self._stopping = False
        self._poll = select.poll()

    def run(self) -> None:
        self._restore()
        wake_r, wake_w = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        signal.set_wakeup_fd(wake_w, warn_on_full_buffer=False)
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, self._stop)
        for fd in (wake_r, self._timer.fd, self._listener.fileno()):
            self._poll.register(fd, select.POLLIN)
        while not self._stopping:
            self._fence()
            self._timer.set(self._deadlines.next_due())
            for fd, _ in self._poll.poll():
                if fd == self._timer.fd:
                    self._timer.clear()
                elif fd == self._listener.fileno():
                    self._accept()
                elif fd in self._clients:
                    self._serve(self._clients[fd])

    def _stop(self, number: int, frame: object) -> None:
        self._stopping = True

    def _restore(self) -> None:
        try:
            pods, invalid = self._memory.load()
        except OSError as error:
            report(f"cannot read the saved deadlines: {error}")
            return
        for name in invalid:
            report(f"removed armed/{name}: it is invalid, or from another boot or version")
        for pod in pods:
            self._deadlines.pods[pod.uid] = pod
        if pods:
            report(f"restored the deadlines of {len(pods)} pods")

    # --- fencing -----------------------------------------------------------------------------

    def _fence(self) -> None:
        for pod, what in self._deadlines.due(now()):
            again = pod.again_s > 2 * deadlines.AGAIN_S_MIN
            try:
                end = killer.terminate if what == deadlines.TERMED else killer.kill
                count = end(pod.groups, pod.pids)
            except OSError as error:  # The other pods must still be handled.
                report(f"{pod.uid}: {what} failed: {error}")
                continue
            if count or not again:
                report(f"{pod.uid}: its lease is expiring: {what} {count} processes")
                self._notify(packets.encode(what, pod.uid))

    def _notify(self, packet: bytes) -> None:
        for client in list(self._clients.values()):
            self._send(client, packet)

    # --- clients -----------------------------------------------------------------------------

    def _accept(self) -> None:
        try:
            client, _ = self._listener.accept()
        except OSError:
            return
        credentials = client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        pid, uid, _ = _CREDENTIALS.unpack(credentials)
        if uid not in (0, os.getuid()) or len(self._clients) >= CLIENTS_MAX:
            report(f"refused process {pid} of user {uid}")
            client.close()
            return
        client.setblocking(False)
        self._clients[client.fileno()] = client
        self._poll.register(client.fileno(), select.POLLIN)

    def _serve(self, client: socket.socket) -> None:
        """Handles one packet from a client."""
        room = socket.CMSG_SPACE(deadlines.PIDS_MAX * 4)
        try:
            packet, extra, flags, _ = client.recvmsg(packets.PACKET_BYTES_MAX, room)
        except BlockingIOError:
            return
        except OSError:
            packet, extra, flags = b"", [], 0
        fds = _descriptors(extra)
        try:
            if not packet:
                self._close(client)
                return
            if flags & (socket.MSG_TRUNC | socket.MSG_CTRUNC):
                raise packets.ProtocolError("the packet was too long")
            verb, fields = packets.decode_request(packet)
            self._send(client, self._answer(verb, fields, fds))
        except packets.ProtocolError as error:
            report(f"invalid packet: {error}")
            self._close(client)
        finally:
            for fd in fds:
                os.close(fd)

    def _answer(self, verb: str, fields: list[str], fds: list[int]) -> bytes:
        try:
            if verb == "list":
                pods = self._deadlines.pods.values()
                lines = (f"{p.uid} {packets.format_seconds(p.deadline)} {p.phase}" for p in pods)
                return packets.encode("pods", *lines)
            self._change(verb, fields, fds)
        except deadlines.DeadlineRefused as error:
            return packets.encode("no", str(error))
        return packets.encode("ok")

    def _change(self, verb: str, fields: list[str], fds: list[int]) -> None:
        uid = fields[0]
        if verb == "disarm":
            self._deadlines.disarm(uid)
            self._memory.forget(uid)
            return
        deadline = packets.seconds(fields[1])
        if verb == "arm":
            groups = tuple(fields[3:])
            if killer.contains(groups, os.getpid()):
                raise deadlines.DeadlineRefused("the fencer itself runs in that cgroup")
            born = ((pid, killer.born_at(pid)) for pid in map(_pid, fds))
            first = tuple(one for one in born if one[1])  # not those that have ended already
            pod = deadlines.Pod(uid, deadline, packets.seconds(fields[2]), groups, first)
            self._deadlines.arm(pod, now())
        else:
            pod = self._deadlines.renew(uid, deadline, now())
        try:
            self._memory.save(pod)
        except OSError as error:
            report(f"{uid}: cannot save its deadline: {error}")

    def _send(self, client: socket.socket, packet: bytes) -> None:
        try:
            client.send(packet, socket.MSG_DONTWAIT | socket.MSG_NOSIGNAL)
        except OSError:  # gone, or it does not read
            self._close(client)

    def _close(self, client: socket.socket) -> None:
        fd = client.fileno()
        if self._clients.pop(fd, None) is not None:
            self._poll.unregister(fd)
            client.close()


class Timer:
    """A timerfd on CLOCK_BOOTTIME."""

    def __init__(self) -> None:
        self.fd = os.timerfd_create(CLOCK_BOOTTIME, flags=os.TFD_NONBLOCK | os.TFD_CLOEXEC)
        self._at: float | None = None

    def set(self, at: float | None) -> None:
        """Makes the timer readable at `at`. None disarms it."""
        if at == self._at:
            return
        self._at = at
        nanoseconds = 0 if at is None else max(1, int(at * 1e9))
        os.timerfd_settime_ns(self.fd, flags=os.TFD_TIMER_ABSTIME, initial=nanoseconds)

    def clear(self) -> None:
        self._at = None
        with contextlib.suppress(BlockingIOError):
            os.read(self.fd, 8)


def now() -> float:
    return time.clock_gettime(CLOCK_BOOTTIME)


def listen(path: str) -> socket.socket:
    """Our socket at `path`. One left by a fencer that died is replaced: we have the lock."""
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)
    with contextlib.suppress(FileNotFoundError):
        os.unlink(path)
    old = os.umask(0o177)
    try:
        listener.bind(path)
    finally:
        os.umask(old)
    listener.listen(BACKLOG)
    return listener


def stay_in_memory() -> None:
    """Locks the process in memory if permitted (LimitMEMLOCK=infinity in the unit), because the
    fencer must stay responsive on a host that is swapping heavily."""
    if resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] == resource.RLIM_INFINITY:
        ctypes.CDLL(None).mlockall(_MCL_CURRENT | _MCL_FUTURE)


def report(message: str) -> None:
    print(f"fencer: {message}", file=sys.stderr, flush=True)


def _descriptors(extra: list[tuple[int, int, bytes]]) -> list[int]:
    fds = array.array("i")
    for level, kind, data in extra:
        if (level, kind) == (socket.SOL_SOCKET, socket.SCM_RIGHTS):
            fds.frombytes(data[: len(data) - len(data) % fds.itemsize])
    return list(fds)


def _pid(pidfd: int) -> int:
    """The pid that a pidfd refers to. Raises DeadlineRefused for any other descriptor."""
    with open(f"/proc/self/fdinfo/{pidfd}") as file:
        for line in file:
            if line.startswith("Pid:"):
                return int(line[4:])
    raise deadlines.DeadlineRefused("a file descriptor is not a pidfd")
