"""Makes an nftables `Table` match the desired state. Synchronous.

Normally `apply` sends only the changes since its last call. At startup, or after another program
has changed the table, it reads the whole table and corrects the elements that differ. If the rules
differ, it replaces the table.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from ipaddress import IPv6Network

from attrs import define

from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.errors import NetworkUnavailable
from edgek.network.nftables.desired_state import DesiredState
from edgek.network.nftables.expressions import AFFINE, COUNTS, ENDPOINTS, MAPS, UDP, Program
from edgek.network.nftables.nfnl import Drifted
from edgek.network.nftables.render import (
    Changes,
    Element,
    Stale,
    counts_map,
    packed,
    split,
    stale_flows,
)
from edgek.network.nftables.table import Installed, Table
from edgek.network.route_plan import KernelRoute, Neighbour

RESYNCS_MAX = 5  # in a row: someone else keeps changing our table; then say so and back off


@define
class Health:
    """What `status` shows of the dataplane."""

    error: str = ""  # "" when the table holds what it should
    ipv4_only: str = ""  # why pods of this host have no IPv6; "" when they have
    pending: bool = False  # something was noticed that is not yet in the kernel
    elements: int = 0
    ports: int = 0
    transactions: int = 0
    resyncs: int = 0  # whole comparisons: one at start, more when others touched the table
    last_apply_ms: float = 0.0
    contested: tuple[str, ...] = ()  # "Service a/b waits for a port of Service c/d"
    unknown_links: tuple[str, ...] = ()  # pods' host ends of no known pod: kept, and shown
    foreign_drops: tuple[str, ...] = ()  # foreign FORWARD chains that drop pods' packets
    firewall: tuple[str, ...] = ()  # what other firewalls block, each with its remedy
    peers: tuple[str, ...] = ()  # "n2 has no address yet: its pods are unreachable"
    encrypted: int = 0  # peers whose pods are reached through the encrypted link
    plain: tuple[str, ...] = ()  # which peers are reached without encryption, and why
    announced: tuple[str, ...] = ()  # external addresses that this host carries
    shadowed: tuple[str, ...] = ()  # "Service a/b takes port 30080 from a program of this host"
    cannot_wake: str = ""  # why sleeping Services refuse connections on this host


class Dataplane:
    """The caller changes `desired`, and `apply` writes the changes to the table."""

    def __init__(self, table: Table, program: Program, clock: Callable[[], float]) -> None:
        self.desired = DesiredState(program.pods)
        self.health = Health()
        self.pods: frozenset[tuple[str, str]] = frozenset()  # see `guards`
        self.refused: Mapping[ObjectKey, str] = {}  # why a pod does not get a port of the host
        self.foresee: Callable[[Pod], str] = lambda _: ""  # the same for one that is yet to come
        # Takes a pod, and those of its published ports that are open only by IPv4.
        self.note_ipv4_only: Callable[[ObjectKey, frozenset[int]], None] = lambda *_: None
        self.routed: tuple[tuple[Neighbour, ...], frozenset[KernelRoute]] = (), frozenset()
        self._table = table
        self._program = program
        self._clock = clock
        self._counts: frozenset[int] = frozenset()  # whose chains stand
        self._known = False  # whether the table was ever read, and not touched since
        self._doubts = 0
        self.unlearns = False  # clients may be remembered with endpoints that are gone
        self._listeners: list[Callable[[], None]] = []

    @property
    def ipv6_prefix(self) -> str:
        """The IPv6 prefix that the table filters, or "". Pods and proxies take their prefix from
        here, so that none has an address that escapes NetworkPolicies."""
        prefix = self._program.prefix
        return str(IPv6Network((prefix + bytes(4), 96))) if prefix else ""

    @property
    def known(self) -> bool:
        """False when the next `apply` will read the whole table (it then takes a while)."""
        return self._known

    def reaches(self, owner: ObjectKey, address: str) -> bool:
        """Whether a new connection to one of the Service's ports may go to this address, by what
        is in the kernel now. True when that is not known."""
        to = packed(address)
        return not self._known or (to is not None and self.desired.reaches(owner, to))

    def guards(self, uid: str, address: str) -> bool:
        """Return whether the kernel's table already enforces the policies for this local pod."""
        return (uid, address) in self.pods

    def listen(self, moved: Callable[[], None]) -> None:
        """Call `moved()` after every change of the kernel's table, in trio's thread. It stays."""
        self._listeners.append(moved)

    def notify(self) -> None:
        for moved in self._listeners:
            moved()

    def distrust(self) -> None:
        """Someone else may have changed the table. Also while `apply` runs in another thread."""
        self._doubts += 1
        self._known = False

    def use(self, program: Program) -> None:
        """Replace the rules at the next `apply`."""
        self._program = program
        self.distrust()

    def apply(self) -> frozenset[Stale]:
        """One transaction (none if nothing changed). Returns the UDP flows to forget. Raises
        NetworkUnavailable; the next call then compares the whole."""
        began = self._clock()
        try:
            stale = self._change() if self._known else self._resync()
        except NetworkUnavailable as e:
            self._known = False
            self.health.error = str(e)
            raise
        self.health.error = ""
        self.health.last_apply_ms = (self._clock() - began) * 1e3
        self.health.ports = len(self.desired)
        return stale

    def unlearn(self) -> None:
        """Forgets clients' endpoints that take no new connections, if there may be any: the next
        connection finds another. Until a reading shows none, as a map that grows is read with
        holes. Raises NetworkUnavailable, and is then to be called again."""
        for _ in range(RESYNCS_MAX if self.unlearns else 0):
            gone = [key for key, to in self._table.learned().items() if not self._serves(key, to)]
            if not gone:
                self.unlearns = False
                return
            self._unlearn(gone)
        if self.unlearns:
            raise NetworkUnavailable(
                "delete stale session affinity entries: new ones keep appearing"
            )

    def _unlearn(self, keys: list[bytes]) -> None:
        """Delete in halves if needed: one key that has expired makes the whole batch fail."""
        try:
            self._table.unlearn(keys)
        except Drifted:
            half = len(keys) // 2
            for part in (keys[:half], keys[half:]) if half else ():
                self._unlearn(part)

    def _serves(self, key: bytes, to: bytes) -> bool:
        port = self.desired.port(key[4:])
        return port is not None and bool(port.affinity_s) and to[4:] in split(port.targets)

    def _change(self) -> frozenset[Stale]:
        wanted = self.desired.take()
        self.unlearns = self.unlearns or wanted.unlearn
        if not wanted:
            return wanted.stale
        try:
            self._transact(wanted)
        except Drifted:
            return wanted.stale | self._resync()
        added = sum(map(len, wanted.add.values())) - sum(map(len, wanted.delete.values()))
        self.health.elements += added
        return wanted.stale

    def _transact(self, wanted: Changes) -> None:
        new = wanted.counts - self._counts
        self._table.change(self._program, wanted, new)
        self._counts |= new
        self.health.elements += len(new)
        self.health.transactions += 1

    def _resync(self) -> frozenset[Stale]:
        self._known = False
        doubts = self._doubts
        self.unlearns = True  # a previous agent may have left some
        self.health.resyncs += 1
        problem: Drifted | None = None
        for _ in range(RESYNCS_MAX):
            try:
                stale = self._compare()
            except Drifted as e:
                problem = e
                continue
            self._known = self._doubts == doubts
            self.desired.settle()
            return stale
        raise NetworkUnavailable(
            f"keep table edgek: {problem}", hint="another program keeps changing it"
        )

    def _compare(self) -> frozenset[Stale]:
        installed = self._table.read()
        if installed is None or not installed.runs(self._program):
            self._counts = self.desired.counts()
            self._table.install(self._program, self._counts, self.desired.stream())
            self.health.transactions += 1
            self.health.elements = sum(1 for _ in self.desired.stream())
            return self._stale_after(_endpoints(installed.elements) if installed else {})
        self._counts = frozenset(installed.counts())
        wanted = self._difference(installed)
        if wanted:
            self._transact(wanted)
        self.health.elements = sum(1 for _ in self.desired.stream()) + len(
            self._counts - self.desired.counts()
        )
        return self._stale_after(_endpoints(installed.elements))

    def _difference(self, installed: Installed) -> Changes:
        """Element by element. Chains (and counts) that stand without need stay: they cost two
        rules each and may be needed again by the next rolling update."""
        add: dict[str, list[Element]] = {m.name: [] for m in MAPS}
        delete: dict[str, list[bytes]] = {m.name: [] for m in MAPS}
        shall = self.desired.elements()
        shall[COUNTS.name] = counts_map(self._counts)
        for name, wanted in shall.items():
            held = installed.elements[name]
            delete[name] = [k for k, v in held.items() if wanted.get(k) != v]
            add[name] = [(k, v) for k, v in wanted.items() if held.get(k) != v]
        return Changes(add, delete, self.desired.counts())

    def _stale_after(self, old: dict[bytes, bytes]) -> frozenset[Stale]:
        """UDP flows that the endpoints which stood before may have left behind."""
        was: dict[bytes, set[bytes]] = {}
        for key, to in old.items():
            if key[4] == UDP:
                was.setdefault(key[:12], set()).add(to)
        found: set[Stale] = set()
        for key, targets in was.items():
            port = self.desired.port(key)
            now = split(port.targets + port.draining) if port else set()
            found |= {Stale(key, gone) for gone in targets - now}
        for port in self.desired.ports():
            if port.key not in was:
                found |= stale_flows(None, port)
        return frozenset(found)


def _endpoints(elements: Mapping[str, Mapping[bytes, bytes]]) -> dict[bytes, bytes]:
    """(port . slot) -> target, of the ports with affinity as well."""
    affine = elements.get(AFFINE.name, {}).items()
    return {**elements.get(ENDPOINTS.name, {}), **{key: to[4:] for key, to in affine}}
