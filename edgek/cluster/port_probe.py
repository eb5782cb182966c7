"""Decides what the probes of a member's ports mean, and when they are repeated. Pure.

Gossip cannot tell a host that is off from one whose gossip port is closed or whose agent hangs. It
also says nothing about the peer port, which `logs`, `exec` and copies need. A probe tries both.
"""

from __future__ import annotations

import math
from enum import Enum, auto

from edgek.cluster.membership import Peer, State
from edgek.util.classes import define

ROUND_S = 540.0  # for each live member whose ports are open
ABSENT_S = 30.0  # for each member that seems to be off, up to ROUND_S
RETRY_S_MIN, RETRY_S_MAX = 2.0, 45.0  # Between these, the pause is a tenth of the fault's age.
# A fault is confirmed after this time without a success, if so many probes agree.
CONFIRM_S, CONFIRM_PROBES = 30.0, 3
HUNG_CONFIRM_S = 20.0  # two whole dials, which end before gossip gives the member up
# A member that nobody can connect to still appears at each of its own table exchanges.
APPEARS_S = 100.0


class Dial(Enum):
    """The outcome of a dial to the peer port."""

    ANSWERED = auto()  # by that member's agent
    SILENT = auto()  # The host accepted the connection, and nothing followed.
    REFUSED = auto()  # TLS failed, or another host has that address.
    NO_CONNECTION = auto()


class Finding(Enum):
    """The values of the faults are stored in a Node's condition."""

    OPEN = "open"
    ABSENT = "absent"  # Nothing shows that the host is on.
    UNSURE = "unsure"
    PEER_PORT = "peer-port-closed"
    GOSSIP_PORT = "gossip-port-closed"
    BOTH_PORTS = "ports-closed"
    HUNG = "agent-hangs"
    ADRIFT = "adrift"  # Its ports are open, but it exchanges no objects.


CLOSED_PORTS = (Finding.PEER_PORT, Finding.GOSSIP_PORT, Finding.BOTH_PORTS)
FAULTS = (*CLOSED_PORTS, Finding.HUNG, Finding.ADRIFT)


def _is_alive(peer: Peer) -> bool:
    return peer.state is State.ALIVE and not peer.restarting


def needs_gossip_port(peer: Peer, dial: Dial, *, appeared: bool) -> bool:
    """Return whether the finding depends on a connection to the gossip port."""
    if dial is Dial.NO_CONNECTION:
        return appeared or _is_alive(peer)
    return dial is Dial.ANSWERED and peer.live


def diagnose(peer: Peer, dial: Dial, *, gossip_connects: bool, appeared: bool) -> Finding:
    """`peer` is as gossip sees it after the probe. `appeared` says whether it has returned from
    the dead since the probe before."""
    if peer.live and peer.indirect:
        return Finding.OPEN  # That is gossip's own finding, and no port explains it.
    if peer.restarting:
        return Finding.UNSURE
    if dial is Dial.NO_CONNECTION:
        if _is_alive(peer) or appeared:
            return Finding.PEER_PORT if gossip_connects else Finding.BOTH_PORTS
        return Finding.UNSURE if peer.live else Finding.ABSENT
    if dial is Dial.SILENT and not _is_alive(peer):
        return Finding.HUNG
    if dial is Dial.ANSWERED and not (gossip_connects and peer.live):
        return Finding.GOSSIP_PORT
    if not peer.live:
        return Finding.ABSENT
    return Finding.ADRIFT if peer.adrift else Finding.OPEN


@define(eq=False)
class PortProbeRecord:
    """What the probes of one member have found since its ports last worked."""

    fault: Finding | None = None  # what is reported
    is_confirmed: bool = False
    _failures: tuple[Finding, ...] = ()  # the latest ones
    _failing_since: float = 0.0
    _failed_at: float = -math.inf

    @property
    def is_failing(self) -> bool:
        return bool(self._failures or self.fault)

    def note(self, found: Finding, peer: Peer, began: float, now: float) -> None:
        """Take a probe's finding. That a dead member's host is on is reported at once."""
        if found is Finding.OPEN or (found is Finding.ABSENT and not self._may_appear(now)):
            self.fault, self.is_confirmed, self._failures = None, False, ()
            return
        if found not in FAULTS:
            return
        if not self._failures:
            self._failing_since = began
        self._failures, self._failed_at = (*self._failures, found)[-CONFIRM_PROBES:], now
        if self._is_certain(found, now - self._failing_since):
            self.fault, self.is_confirmed = found, True
        elif not self.is_confirmed and (peer.adrift or not peer.live):
            self.fault = found

    def _may_appear(self, now: float) -> bool:
        is_walled = self._failures[-1:] == (Finding.BOTH_PORTS,)
        return is_walled and now - self._failed_at < APPEARS_S

    def _is_certain(self, found: Finding, age_s: float) -> bool:
        if found is Finding.HUNG:
            return age_s >= HUNG_CONFIRM_S and self._failures[-2:] == (found, found)
        return age_s >= CONFIRM_S and self._failures.count(found) == CONFIRM_PROBES

    def pause_s(self, peer: Peer, now: float, *, live: int, absent: int) -> float:
        """Return the time until the next probe. `live` and `absent` count the other members."""
        if self.is_failing:
            age_s = now - self._failing_since if self._failures else 0.0
            return min(max(age_s / 10, RETRY_S_MIN), RETRY_S_MAX)
        return ROUND_S * live if peer.live else min(ABSENT_S * absent, ROUND_S)
