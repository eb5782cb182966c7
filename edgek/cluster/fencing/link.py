"""The agent's connection to the fencer: it arms, renews and disarms deadlines and detects failure.

The link keeps a copy of the armed deadlines (`mirror`), but never chooses one.

While the fencer is dead, not installed or unresponsive for ANSWER_S, the task renews no leases.
`guard` then enforces the deadlines from the copy: it terminates a pod when its grace period starts
and kills it by the deadline. A restarted fencer reads its state from tmpfs and kills overdue pods
at once. The agent then arms every lease that it still holds and resumes renewals.

Nothing enforces deadlines while the fencer is dead *and* the agent is dead or hung. systemd
restarts the fencer within 100 ms.
"""

from __future__ import annotations

import array
import logging
import os
import socket
import time
from collections.abc import Callable, Iterable
from pathlib import Path

import trio

from edgek import syscalls
from edgek.fencer import killer, packets
from edgek.fencer.deadlines import KILLED, TERMED, DeadlineRefused, DeadlineTable, Pod
from edgek.util.backoff import next_backoff_s

log = logging.getLogger(__name__)

ANSWER_S = 1.0  # the fencer answers in microseconds; one that takes longer is hung
RETRY_S_MIN = 0.1  # between attempts to reach it: the pause in which systemd restarts it
RETRY_S_MAX = 5.0
CLOCK_BOOTTIME = 7


def boottime() -> float:
    """Seconds since boot, suspension included; nobody can set it."""
    return time.clock_gettime(CLOCK_BOOTTIME)


class FencerUnavailable(Exception):
    """The fencer does not respond. `Link.up` is False until it is reached again."""


class Link:
    """`run` must be running. `on_change` is called when `up` changes; it must not raise."""

    def __init__(self, path: Path, on_change: Callable[[], None]) -> None:
        self.up = False
        self.tried = trio.Event()  # the first attempt is over
        self.mirror = DeadlineTable()
        self._path = path
        self._on_change = on_change
        self._socket: trio.socket.SocketType | None = None
        self._broken = trio.Event()
        self._answers: list[tuple[str, list[str]]] = []
        self._answered = trio.Event()
        self._lock = trio.Lock()
        self._armed_again = trio.Event()  # set when the mirror may have an earlier deadline

    async def run(self) -> None:
        """Keep connected until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.guard)
            pause_s = RETRY_S_MIN
            logged = False
            while True:
                try:
                    await self._connect_once()
                    pause_s, logged = RETRY_S_MIN, False
                except (OSError, FencerUnavailable) as error:
                    if not logged:
                        log.warning("fencing.fencer_away path=%s cause=%s", self._path, error)
                        logged = True
                self.tried.set()
                await trio.sleep(pause_s)
                pause_s = next_backoff_s(pause_s, RETRY_S_MIN, RETRY_S_MAX)

    async def arm(
        self, uid: str, deadline: float, grace_s: float, groups: Iterable[str], pids: Iterable[int]
    ) -> None:
        """Fences a pod until `deadline` (CLOCK_BOOTTIME), mirror first. Raises FencerAway."""
        groups, pids = tuple(groups), tuple(pids)
        born = tuple((pid, at) for pid in pids if (at := killer.born_at(pid)))
        try:
            self.mirror.arm(Pod(uid, deadline, grace_s, groups, born), boottime())
        except DeadlineRefused as error:
            raise FencerUnavailable(str(error)) from error
        self._armed_again.set()
        fields = (uid, packets.format_seconds(deadline), packets.format_seconds(grace_s), *groups)
        await self._request("arm", *fields, pids=[pid for pid, _ in born])

    async def renew(self, uid: str, deadline: float) -> None:
        """Raises FencerAway."""
        await self._request("renew", uid, packets.format_seconds(deadline))
        if uid in self.mirror.pods:
            self.mirror.renew(uid, deadline, boottime())

    async def disarm(self, uid: str) -> None:
        """Disarms a pod that is gone, in the mirror first. Raises FencerAway."""
        self.mirror.disarm(uid)
        await self._request("disarm", uid)

    async def guard(self) -> None:
        """Enforces the deadlines whenever the fencer is down. Runs until cancelled."""
        while True:
            due = self.mirror.next_due()
            self._armed_again = trio.Event()
            wait_s = max(0.0, due - boottime()) if due is not None else float("inf")
            with trio.move_on_after(wait_s):
                await self._armed_again.wait()
            if self.up:
                await self._broken.wait()
                continue
            for pod, what in self.mirror.due(boottime()):
                end = killer.terminate if what == TERMED else killer.kill
                count = await trio.to_thread.run_sync(end, pod.groups, pod.pids)
                if count:
                    log.warning("fencing.%s uid=%s processes=%d by=agent", what, pod.uid, count)

    async def _connect_once(self) -> None:
        """One connection, from its start to its end."""
        with trio.socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as sock:
            await sock.connect(str(self._path))
            self._socket, self._broken = sock, trio.Event()
            self._answers.clear()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._read, sock)
                try:
                    await self._load_deadlines()
                    self.up = True
                    log.info("fencing.fencer_found armed=%d", len(self.mirror.pods))
                    self.tried.set()
                    self._on_change()
                    await self._broken.wait()
                except FencerUnavailable as error:  # It hangs. Raising here would wrap the error.
                    log.debug("fencing.fencer_silent cause=%s", error)
                finally:
                    nursery.cancel_scope.cancel()
                    self.up = False
                    self._socket = None
                    self._broken.set()
                    self._on_change()
        raise FencerUnavailable("it closed the connection, or did not answer")

    async def _load_deadlines(self) -> None:
        """Loads the deadlines that an earlier agent armed. Other fields are sent again later."""
        _, lines = await self._request("list")
        for line in lines:
            uid, deadline, _phase = line.split()
            if uid not in self.mirror.pods:
                self.mirror.pods[uid] = Pod(uid, packets.seconds(deadline), 0.0)

    async def _request(
        self, verb: str, *fields: str, pids: Iterable[int] = ()
    ) -> tuple[str, list[str]]:
        async with self._lock:
            sock = self._socket
            if sock is None:
                raise FencerUnavailable("not connected")
            self._answered = trio.Event()
            with trio.move_on_after(ANSWER_S):
                try:
                    await _send(sock, packets.encode(verb, *fields), pids)
                except OSError as error:
                    self._broken.set()
                    raise FencerUnavailable(str(error)) from error
                while not self._answers and not self._broken.is_set():
                    await self._answered.wait()
                    self._answered = trio.Event()
            if not self._answers:
                self._broken.set()
                raise FencerUnavailable(f"no answer to {verb} in {ANSWER_S} s")
            answer, details = self._answers.pop(0)
        if answer == "no":
            raise FencerUnavailable(f"{verb} refused: {' '.join(details)}")
        return answer, details

    async def _read(self, sock: trio.socket.SocketType) -> None:
        while True:
            try:
                packet = await sock.recv(packets.PACKET_BYTES_MAX)
                verb, fields = packets.decode(packet)
            except OSError, packets.ProtocolError:
                break
            if verb in (TERMED, KILLED):
                log.warning("fencing.%s uid=%s by=fencer", verb, " ".join(fields))
                continue
            self._answers.append((verb, fields))
            self._answered.set()
        self._broken.set()
        self._answered.set()


async def _send(sock: trio.socket.SocketType, packet: bytes, pids: Iterable[int]) -> None:
    fds: list[int] = []
    try:
        for pid in pids:
            try:
                fds.append(syscalls.pidfd_open(pid))
            except OSError:  # it has ended meanwhile
                continue
        rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", fds))] if fds else []
        await sock.sendmsg([packet], rights)
    finally:
        for fd in fds:
            os.close(fd)
