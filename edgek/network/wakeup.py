"""Wakes a sleeping Service's workload when the kernel reports a connection to it.

`sleep` holds the decisions. This shell adds the clock and the nflog socket, which is open only
while a Service sleeps. If the kernel cannot report packets, connections are refused instead of
held, and the node's health says why.

A DNS query wakes nothing. A pod that a NetworkPolicy keeps out wakes the workload, and is refused
afterwards. A UDP sender on the host itself gets EPERM while the Service sleeps.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Iterable, Set

import trio

from edgek.api.apps import EndpointSlice
from edgek.api.core import Service
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.errors import EdgekError, NetworkUnavailable
from edgek.network.nftables.balancing import Hold
from edgek.network.nftables.dataplane import Dataplane
from edgek.network.nftables.headers import map_address, prefix_of
from edgek.network.nftables.nflog import PacketLog, check_support
from edgek.network.nftables.render import Live
from edgek.network.sleep import Sleep

log = logging.getLogger(__name__)

RETRY_S = 10.0  # after the socket could not be opened


class Wakeup:
    """`wake` scales a workload up for a Service. `read_again` has Services passed to `hold`."""

    def __init__(
        self,
        snapshot: Snapshot,
        dataplane: Dataplane,
        wake: Callable[[ObjectKey, ObjectKey], Awaitable[None]],
        read_again: Callable[[Set[ObjectKey]], None],
    ) -> None:
        self._sleep = Sleep(snapshot)
        self._dataplane = dataplane
        self._prefix = prefix_of(dataplane.ipv6_prefix)
        self._wake = wake
        self._read_again = read_again
        self._log: PacketLog | None = None
        self._supported = False
        self._retry_at: float | None = None
        self._waiting = trio.CancelScope()
        self._writing: set[ObjectKey] = set()
        self.read = self._sleep.read

    def hold(self, service: Service, slices: Iterable[EndpointSlice], live: Live | None) -> Hold:
        """Return what happens to the Service's new connections."""
        hold = self._sleep.hold(service, slices, live, trio.current_time())
        if hold is Hold.ASLEEP and self._log is None and self._retry_at is None:
            self._open()  # before the table drops the first packet
        self._changed()
        return Hold.NONE if service.key in self._sleep.asleep and self._log is None else hold

    def forget(self, service: ObjectKey) -> None:
        self._sleep.forget(service)
        self._changed()

    def sleepers(self) -> frozenset[ObjectKey]:
        """Return the Services whose clients may have to wait for a pod."""
        return frozenset(self._sleep.sleepers if self._retry_at is None else ())

    def close(self) -> None:
        if self._log is not None:
            trio.lowlevel.notify_closing(self._log.socket)
            self._log.close()
            self._log = None

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            while True:
                if not self._sleep.asleep:
                    self.close()
                await self._wait()
                now = trio.current_time()
                for service in self._called():
                    for workload in self._sleep.called(service, now):
                        self._read_again({service})
                        if workload not in self._writing:
                            self._writing.add(workload)
                            nursery.start_soon(self._write, workload, service)
                self._read_again(self._sleep.expire(now))
                if self._retry_at is not None and self._retry_at <= now:
                    self._retry_at = None
                    self._read_again(self._sleep.asleep.keys())

    def _changed(self) -> None:
        if not self._sleep.asleep:
            self._retry_at, self._dataplane.health.cannot_wake = None, ""
        self._waiting.cancel()

    async def _wait(self) -> None:
        """Wait for a packet, a deadline, or a change in a Service's state."""
        deadline = min(self._sleep.deadline(), self._retry_at or float("inf"))
        with trio.CancelScope(deadline=deadline) as self._waiting:
            if self._log is None:
                await trio.sleep_forever()
            else:
                await trio.lowlevel.wait_readable(self._log.socket)

    def _called(self) -> set[ObjectKey]:
        found = (
            self._dataplane.desired.called(map_address(address, self._prefix), protocol, port)
            for address, protocol, port in (self._log.read() if self._log else ())
        )
        return {owner for owner, _ in filter(None, found)}

    async def _write(self, workload: ObjectKey, service: ObjectKey) -> None:
        try:
            await self._wake(workload, service)
        except EdgekError as error:  # The client's next packet tries again.
            log.warning("network.wake_failed key=%s error=%r", workload, str(error))
        finally:
            self._writing.discard(workload)

    def _open(self) -> None:
        health = self._dataplane.health
        try:
            if not self._supported:
                check_support(self._prefix)
                self._supported = True
            self._log = PacketLog()
        except NetworkUnavailable as error:
            message = f"Connections to this host cannot wake a sleeping Service: {error}"
            if message != health.cannot_wake:
                log.warning("network.cannot_wake error=%r", str(error))
            health.cannot_wake = message
            self._retry_at = trio.current_time() + RETRY_S
        else:
            health.cannot_wake = ""
