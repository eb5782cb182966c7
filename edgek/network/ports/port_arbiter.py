"""Decides which of the host's ports a pod or the Ingress proxy may have. Pure.

NAT comes before the kernel looks for a listener, so it would hide one. The rule is that the first
holder keeps a port, also through a reboot. A holder that goes away may only be restarting. So its
port is taken after a pause, and is given back if the holder returns soon.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Set
from math import inf
from typing import NamedTuple

from attrs import define

from edgek.api.kinds.hostports import ANY, is_loopback
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod

FREE_S = 3.0  # A port must be free for this long after its holder was last seen.
WATCH_S = 300.0  # Then the holder has this long to return.
BOOT_S = 90.0  # The host's own programs have this long to start.
PROXY = "edgek's proxy, which serves the routes"


class Slot(NamedTuple):
    owner: ObjectKey  # a pod, or else the proxy
    port: int
    protocol: str

    def __str__(self) -> str:
        return f"{self.port}/{self.protocol} {self.owner}"


Wanted = Mapping[Slot, Set[str]]  # the addresses of each
Listens = Callable[[Slot, Set[str]], str]  # names the host's program that listens there, if any


@define
class _State:
    holder: str = ""  # who has it instead
    free_at: float = -inf
    watch_until: float = -inf


class Arbiter:
    """`now` is the time since the boot. `earlier` is the previous agent's `record`."""

    def __init__(self, earlier: Mapping[str, str], now: float) -> None:
        self._earlier, self._began = dict(earlier), now
        self._states: dict[Slot, _State] = {}
        self._by_port: dict[tuple[int, str], dict[Slot, Set[str]]] = {}

    def look(self, wanted: Wanted, forced: Set[Slot], listens: Listens, now: float) -> None:
        """`forced` are the plain hostPorts, which take their port as in Kubernetes."""
        if now > self._began + WATCH_S:
            self._earlier.clear()
        self._by_port = {}
        for slot in (*wanted, *forced):
            self._by_port.setdefault(slot[1:], {})[slot] = wanted.get(slot, {ANY})
        self._states = {slot: state for slot, state in self._states.items() if slot in wanted}
        is_due = self.undecided(now)
        for slot in wanted.keys() - self._states.keys():
            holder = self._earlier.pop(str(slot), None)
            self._states[slot] = _State()
            if holder != "":  # It did not have the port before.
                self._states[slot] = _State(holder or "", now + BOOT_S, BOOT_S)
                is_due.add(slot)
        if any(not _is_pod(slot) and self._states[slot].holder for slot in is_due):
            is_due |= {slot for slot in wanted if not _is_pod(slot)}  # Proxies use both ports.
        for slot in sorted(wanted, key=lambda slot: not _is_pod(slot)):
            state, is_open = self._states[slot], slot in is_due
            found = self.rival(slot, wanted[slot], now) if is_open or not _is_pod(slot) else ""
            if found := found or (listens(slot, wanted[slot]) if is_open else ""):
                state.holder, state.free_at = found, now + FREE_S
            elif state.holder and now >= state.free_at:
                state.holder, state.watch_until = "", now + WATCH_S

    def rival(self, slot: Slot, addresses: Set[str], now: float) -> str:
        """Name the pod that is in the proxy's way, or the reverse. The scheduler keeps pods apart.
        A pod may take a port that the proxy has only just got, since it may replace the holder."""
        for other, theirs in self._by_port.get(slot[1:], {}).items():
            if _is_pod(other) == _is_pod(slot) or not any(overlaps(a, theirs) for a in addresses):
                continue
            state = self._states.get(other)
            if _is_pod(other) and not (state and state.holder):
                return f"pod {other.owner.namespace}/{other.owner.name}"
            if state and not state.holder and now >= state.watch_until:
                return PROXY
        return ""

    def refused(self) -> dict[Slot, str]:
        return {slot: state.holder for slot, state in self._states.items() if state.holder}

    def undecided(self, now: float) -> set[Slot]:
        """The ports that must be looked at again."""
        return {slot for slot, s in self._states.items() if s.holder or now < s.watch_until}

    def record(self) -> dict[str, str]:
        return self._earlier | {str(slot): state.holder for slot, state in self._states.items()}


def overlaps(address: str, others: Set[str]) -> bool:
    """In nftables, ANY stands for every address but loopback."""
    outside = not is_loopback(address) and not all(map(is_loopback, others))
    return address in others or (outside and ANY in (address, *others))


def _is_pod(slot: Slot) -> bool:
    return slot.owner.kind == Pod.KIND
