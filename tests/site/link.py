"""Carries frames between two tap devices as a slow link does, for a kernel without netem.

Usage: python -m tests.site.link NAMESPACE DEVICE NAMESPACE DEVICE [ROUND_TRIP_S]

It ends when one of the devices is deleted.
"""

from __future__ import annotations

import fcntl
import os
import select
import struct
import sys
import time
from collections import deque
from contextlib import suppress

from tests.support import isolation

ROUND_TRIP_S = 0.030
BITS_PER_S = 20_000_000  # in each direction
QUEUE_S = 0.1  # A frame that would wait longer for its turn is dropped, as by a router.
BATCH_S = 0.004  # While frames queue, it wakes only this often, which saves processor time.
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TAP, IFF_NO_PI, IFF_VNET_HDR = 0x2, 0x1000, 0x4000
TUN_F_CSUM, TUN_F_TSO4 = 0x1, 0x2


def attach(namespace: str, device: str) -> int:
    """Open a tap device. TCP may hand it several segments in one frame, which saves time."""
    with open(f"/run/netns/{namespace}", "rb") as there:
        isolation.set_network(there.fileno())
    tap = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    flags = IFF_TAP | IFF_NO_PI | IFF_VNET_HDR
    fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH22x", device.encode(), flags))
    fcntl.ioctl(tap, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
    return tap


class Direction:
    def __init__(self, target: int, round_trip_s: float) -> None:
        self.round_trip_s = round_trip_s
        self.target = target
        self.busy_until = 0.0
        self.in_flight: deque[tuple[float, bytes]] = deque()  # each with its time of arrival

    def send(self, frame: bytes, now: float) -> None:
        if self.busy_until - now <= QUEUE_S:
            self.busy_until = max(self.busy_until, now) + len(frame) * 8 / BITS_PER_S
            self.in_flight.append((self.busy_until + self.round_trip_s / 2, frame))

    def deliver(self, now: float) -> None:
        while self.in_flight and self.in_flight[0][0] <= now:
            with suppress(OSError):  # The device is down.
                os.write(self.target, self.in_flight.popleft()[1])


def carry(one: int, other: int, round_trip_s: float = ROUND_TRIP_S) -> None:
    directions = {one: Direction(other, round_trip_s), other: Direction(one, round_trip_s)}
    while True:
        arrivals = [way.in_flight[0][0] for way in directions.values() if way.in_flight]
        wait_s = max(0, min(arrivals) - time.monotonic()) if arrivals else None
        readable, _, _ = select.select(directions, (), (), wait_s)
        now = time.monotonic()
        for tap in readable:
            try:
                while True:
                    directions[tap].send(os.read(tap, 1 << 17), now)
            except BlockingIOError:
                continue
            except OSError:  # The device was deleted.
                return
        for way in directions.values():
            way.deliver(now)
        if any(way.busy_until > now + BATCH_S for way in directions.values()):
            time.sleep(BATCH_S)


if __name__ == "__main__":
    os.nice(-15)  # A busy machine must not make the link longer.
    carry(attach(*sys.argv[1:3]), attach(*sys.argv[3:5]), *map(float, sys.argv[5:]))
