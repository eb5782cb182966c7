"""Keeps this node's links and nftables table in line with the objects.

The task wakes when objects or membership change, when another program changes edgek's table, links
or routes, and when a retry is due. It polls only for a port that another program holds, or has
just left, and for the first WireGuard handshake with a peer that still uses VXLAN. All pending
changes become one transaction. Small changes run inline (0.1 ms); full comparisons and conntrack
work run in a thread.

If the kernel refuses a change, the installed rules keep working, the error appears in the node's
health, and the change is retried.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Awaitable, Callable, Set
from contextlib import ExitStack
from functools import partial
from ipaddress import IPv4Network
from typing import NamedTuple

import trio

from edgek.api.core import Node
from edgek.api.kinds.addresspool import L2Advertisement
from edgek.api.kinds.autoscaler import Autoscaler
from edgek.api.kinds.node import ON_NETWORKS, is_placement_news
from edgek.api.kinds.user import User
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.registry import KINDS as REGISTRY
from edgek.cluster.cache.cache import Cache, Changes
from edgek.cluster.membership import Membership, View
from edgek.config import Config, Encryption
from edgek.errors import NetworkUnavailable
from edgek.host.facts.health import HIDES_LAN, MULTICAST, HealthRegistry
from edgek.network import lan
from edgek.network.addresses.external import unannounced_facts
from edgek.network.change_tracker import INGRESS_OWNER, KINDS, ChangeTracker, network_fields
from edgek.network.firewalls.foreign import FORWARD, filter_chains, has_legacy_docker
from edgek.network.ipv6_support import IPv6Support, detect_ipv6
from edgek.network.links.announce import RENEWALS
from edgek.network.links.events import LinkEvents
from edgek.network.links.host import Interrupted, Links
from edgek.network.links.route_reconciler import RouteReconciler
from edgek.network.links.thread import LinkThread
from edgek.network.links.wireguard import WireGuardConfig
from edgek.network.multicast_table import MulticastTable
from edgek.network.nftables.conntrack import Conntrack
from edgek.network.nftables.dataplane import Dataplane
from edgek.network.nftables.expressions import UDP
from edgek.network.nftables.headers import prefix_of
from edgek.network.nftables.kernel import Events, KernelTable
from edgek.network.nftables.nfnl import Drifted, Netfilter
from edgek.network.nftables.render import Stale, split
from edgek.network.nftables.rules import program
from edgek.network.ports.host_ports import HostPorts
from edgek.network.ports.listeners import TCP, listening
from edgek.util import memory
from edgek.util.backoff import next_backoff_s

log = logging.getLogger(__name__)

RETRY_S_MIN, RETRY_S_MAX = 1.0, 60.0  # after a refusal; doubles
INTERRUPTED_S = 30.0  # Interrupted listings make the node unready only after this long.
PORTS_AGAIN_S = 1.0
HANDSHAKE_POLL_S = 5.0  # The kernel reports no handshake, and tries one this often.
PROBLEMS_MAX = 5  # of peers, named in the Node's condition; status has all
SHADOWED_MAX = 5  # overlaps named in the Node's condition; status has all
PART = "network"  # this component's name in the health registry
SCALING_KINDS = [kind.cls for kind in REGISTRY.kinds if kind.scale or kind.cls is Autoscaler]
_SCALING = frozenset(cls.KIND for cls in SCALING_KINDS)

Wake = Callable[[ObjectKey, ObjectKey], Awaitable[None]]  # takes a workload and the called Service


class _FeaturesInUse(NamedTuple):
    """What a firewall must let through besides the pods' own traffic."""

    peers: tuple[str, ...]
    node_ports: bool
    ingress: bool
    users: bool
    wireguard: bool


async def run_dataplane(
    config: Config,
    cache: Cache,
    registry: HealthRegistry | None = None,
    membership: Membership | None = None,
    wg: WireGuardConfig | None = None,
    host_ports: HostPorts | None = None,
    wake: Wake | None = None,
    catch_up: Callable[[], Awaitable[None]] | None = None,
    *,
    ipv6: IPv6Support | None = None,
    task_status: trio.TaskStatus[Dataplane] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Keep this node's network up to date until cancelled, and leave it in place afterwards.
    Endpoints on hosts that `membership` reports as down are left out. The task counts as started
    after the first attempt, even a failed one. Without `wake`, no Service sleeps. Until `catch_up`
    returns, the host announces only the addresses that it already carries. `ipv6` is detected here
    unless it is given."""
    ipv6 = ipv6 or detect_ipv6(config)

    def ignores(new: Object, old: Object | None) -> bool:
        if isinstance(new, Pod):
            return isinstance(old, Pod) and network_fields(new) == network_fields(old)
        if old is None or not is_placement_news(new, old):
            return False
        # An advertisement can select its hosts by any label.
        return new.metadata.labels == old.metadata.labels or not cache.snapshot.has(L2Advertisement)

    with ExitStack() as stack, cache.changes((*KINDS, *SCALING_KINDS, User), ignores) as changes:
        reconciler = _Reconciler(config, cache, registry, membership, wg, wake, ipv6, stack)
        if host_ports is not None:
            reconciler.follow_host_ports(host_ports)
        reconciler.read_scaling({scaler.key for scaler in cache.snapshot.list(Autoscaler)})
        await reconciler.tracker.read_all()
        reconciler.hold_announcements(hold=catch_up is not None)
        await reconciler.keep()
        task_status.started(reconciler.dataplane)
        async with trio.open_nursery() as nursery:
            reconciler.dataplane.note_ipv4_only = partial(reconciler.note_ipv4_only, nursery)
            nursery.start_soon(reconciler.follow_objects, changes)
            nursery.start_soon(reconciler.follow_table)
            nursery.start_soon(reconciler.follow_links)
            nursery.start_soon(reconciler.renew_announcements)
            nursery.start_soon(reconciler.follow_handshakes)
            nursery.start_soon(reconciler.follow_sleepers)
            nursery.start_soon(reconciler.run)
            if catch_up is not None:
                await catch_up()
                reconciler.hold_announcements(hold=False)


class _Reconciler:
    """Collects changes and applies them in one loop."""

    def __init__(
        self,
        config: Config,
        cache: Cache,
        registry: HealthRegistry | None,
        membership: Membership | None,
        wg: WireGuardConfig | None,
        wake: Wake | None,
        ipv6: IPv6Support,
        stack: ExitStack,
    ) -> None:
        table = KernelTable()
        stack.callback(table.close)
        self._config = config
        self._stack = stack
        self._wake_workload = wake
        self._has_sleepers = trio.Event()
        self._ipv6 = ipv6
        prefix = self._ipv6.prefix
        self._cache = cache
        self._health = registry
        self._links = Links()
        stack.callback(self._links.close)
        self._thread_links = Links()  # for the repairs that run in `_thread`
        self._thread = LinkThread()
        stack.callback(self._thread.close, self._thread_links.close)
        self._conntrack = Conntrack(prefix_of(prefix))
        stack.callback(self._conntrack.close)
        self._foreign = Netfilter()
        stack.callback(self._foreign.close)
        self._table_events = Events(table.port_id)
        stack.callback(self._table_events.close)
        self._link_events = LinkEvents()
        stack.callback(self._link_events.close)
        required = config.encryption is Encryption.REQUIRE
        cidrs = config.pod_cidr, config.service_cidr
        self._overlaps: tuple[lan.Overlap, ...] = ()
        self._ruleset = ruleset = program(*cidrs, encrypted=required, ipv6_prefix=prefix)
        self.dataplane = Dataplane(table, ruleset, time.perf_counter)
        self.dataplane.health.ipv4_only = self._ipv6.missing
        self._routes = RouteReconciler(config, cache, self._links, self.dataplane, wg, prefix)
        stack.callback(self._routes.close)
        self.tracker = ChangeTracker(config, cache, self.dataplane.desired, self._routes, prefix)
        stack.callback(lambda: self.tracker.keeper.close() if self.tracker.keeper else None)
        self._multicast = MulticastTable(config, table)
        self.dataplane.foresee = self.tracker.foresee
        if membership is not None:
            self.tracker.view = membership.view
            membership.listen(self._on_membership)
        self._worker = trio.CapacityLimiter(1)  # the sockets are not for two threads at once
        self._dirty: set[ObjectKey] = set()
        self._host_ports = HostPorts()
        self._swept = False
        self._groups_dirty = True
        self._audited = False
        self._foreign_dirty = True
        self._uses: _FeaturesInUse | None = None  # None: to be read again
        self._stale: set[Stale] = set()
        self._gone: frozenset[str] = frozenset()  # nodes whose unanswered connections are given up
        self._announcing = trio.Event()
        self._awaits_handshake = trio.Event()
        self._wake = trio.Event()
        self._retry_s = 0.0  # 0: the last attempt succeeded
        self._trying_since = 0.0  # the first attempt since the last success
        self._logged: list[str] = []  # the refusals already logged

    # --- noticing --------------------------------------------------------------------------------

    async def follow_objects(self, changes: Changes) -> None:
        while True:
            keys = await changes.wait()
            if users := {key for key in keys if key.kind == User.KIND}:
                keys -= users
                self._uses = None
                self._wake_up()
            # iptables-legacy sends no events, but a grant that changes it appears in the Node.
            self._foreign_dirty |= ObjectKey(Node.KIND, "", self._config.node_name) in keys
            scaling = {key for key in keys if key.kind in _SCALING}
            self._read_again((keys - scaling) | self.read_scaling(scaling))

    def _read_again(self, keys: Set[ObjectKey]) -> None:
        if keys:
            self._dirty.update(keys)
            self._wake_up()

    def read_scaling(self, keys: Set[ObjectKey]) -> Set[ObjectKey]:
        """Return the Services that these changed Autoscalers and workloads affect."""
        if self.tracker.wakeup is None:
            scalers = (
                self._cache.snapshot.get(Autoscaler, key.namespace, key.name)
                for key in keys
                if key.kind == Autoscaler.KIND
            )
            if not self._wake_workload or not any(a and a.spec.min_replicas == 0 for a in scalers):
                return frozenset()
            from edgek.network.wakeup import Wakeup  # Most clusters never need it.

            self.tracker.wakeup = Wakeup(
                self._cache.snapshot, self.dataplane, self._wake_workload, self._read_again
            )
            self._stack.callback(self.tracker.wakeup.close)
            self._has_sleepers.set()
        return self.tracker.wakeup.read(keys)

    async def follow_sleepers(self) -> None:
        await self._has_sleepers.wait()
        assert self.tracker.wakeup is not None
        await self.tracker.wakeup.run()

    def note_ipv4_only(self, nursery: trio.Nursery, pod: ObjectKey, ports: frozenset[int]) -> None:
        """Relay the IPv6 clients of these published ports of a pod, and of none of its others."""
        if ports and self._ipv6.prefix and self.tracker.relay is None:
            from edgek.network.ipv6_relay import Ipv6Relay  # Many hosts never need it.

            self.tracker.relay = Ipv6Relay(nursery).serve
        if self.tracker.relay is not None:
            self.tracker.note_ipv4_only(pod, ports)
            self._wake_up()

    def follow_host_ports(self, host_ports: HostPorts) -> None:
        """Read them before the first transaction, so that an agent restart does not close them."""
        self._host_ports = host_ports
        host_ports.listen(self._wake_up)
        host_ports.port = self.dataplane.desired.port

    async def follow_table(self) -> None:
        while True:
            await trio.lowlevel.wait_readable(self._table_events.socket)
            touched = self._table_events.read()
            if touched.ours:
                self.dataplane.distrust()
                self._multicast.planned_for = None
            if touched.any:
                self._foreign_dirty = True
                self._wake_up()

    async def follow_links(self) -> None:
        while True:
            await trio.lowlevel.wait_readable(self._link_events.socket)
            happened = self._link_events.read()
            self._routes.dirty |= happened.reach
            if happened.lost:
                self.tracker.links_dirty = True
                self._wake_up()

    def hold_announcements(self, *, hold: bool) -> None:
        if hold != self._routes.behind:
            self._routes.behind = hold
            self._routes.dirty = self.tracker.links_dirty = True
            self._wake_up()

    async def renew_announcements(self) -> None:
        """While this host carries an address that ends by itself (`announce.py`)."""
        while True:
            await self._announcing.wait()
            await trio.sleep(self._routes.lifetime_s / RENEWALS)
            self._announcing = trio.Event()
            self._routes.dirty = self.tracker.links_dirty = True
            self._wake_up()

    async def follow_handshakes(self) -> None:
        while True:
            await self._awaits_handshake.wait()
            await trio.sleep(HANDSHAKE_POLL_S)
            if not self._routes.awaited_keys:
                self._awaits_handshake = trio.Event()
            elif self._routes.awaited_keys & self._routes.handshakes():
                self._routes.dirty = self.tracker.links_dirty = True
                self._wake_up()

    def _on_membership(self, view: View) -> None:
        """Membership says something new. Only who is live and where concerns us."""
        old, self.tracker.view = self.tracker.view, view
        if old is None or _peer_states(old) != _peer_states(view):
            self._routes.forget()
            self._uses = None
            self.tracker.links_dirty = True
        before, now = old.answering if old is not None else frozenset(), view.answering
        changed = now ^ before
        self._gone = (self._gone | (before - now)) - now
        if changed:
            self._dirty |= self.tracker.slices_on(changed)
        if changed or self.tracker.links_dirty:
            self._wake_up()

    def _wake_up(self) -> None:
        self.dataplane.health.pending = True
        self._wake.set()

    # --- keeping ---------------------------------------------------------------------------------

    async def run(self) -> None:
        while True:
            waits = self.tracker.keeper is not None and self.tracker.keeper.waits
            with trio.move_on_after(self._retry_s or (PORTS_AGAIN_S if waits else float("inf"))):
                await self._wake.wait()
            self._wake = trio.Event()
            keys, self._dirty = self._dirty, set()
            self.tracker.read(keys)
            self._groups_dirty |= any(key.kind not in ("Service", "EndpointSlice") for key in keys)
            await self.keep()
            self.dataplane.health.pending = bool(self._retry_s) or self._wake.is_set()

    async def keep(self) -> None:
        """Apply all pending changes, or record the error and schedule a retry. Links and table are
        tried separately. A new peer gets its link before its traffic, and a failed one loses it
        after."""
        refusals: list[str] = []
        errors: list[str] = []
        if not self._retry_s:
            self._trying_since = trio.current_time()
        parts = [self._keep_links, self._keep_flows]
        for keep in reversed(parts) if self._gone else parts:
            try:
                await keep()
            except NetworkUnavailable as e:
                refusals.append(str(e))
                is_brief = trio.current_time() - self._trying_since < INTERRUPTED_S
                if not (isinstance(e, Interrupted) and is_brief):
                    errors.append(str(e))
        self.dataplane.health.error = "; ".join(errors)
        if refusals:
            self._retry_s = next_backoff_s(self._retry_s, RETRY_S_MIN, RETRY_S_MAX)
            if refusals != self._logged:
                log.warning("network.refused error=%r", refusals)
        else:
            self._retry_s = 0.0
            self.dataplane.notify()
        self._logged = refusals
        self._keep_multicast()
        self._report()

    def _keep_multicast(self) -> None:
        if not self._groups_dirty and self._multicast.planned_for is not None:
            return
        self._groups_dirty = False
        _, routes = self.dataplane.routed
        limit = self._multicast.keep(self._cache.snapshot, routes)
        if self._health is not None:  # Most groups never use multicast, so a limit fails no check.
            self._health.report(MULTICAST, ok=True, message=limit)

    async def _keep_flows(self) -> None:
        await self._keep_table()
        await self._forget()
        await self._check_firewalls()

    async def _keep_links(self) -> None:
        block = self.tracker.block()
        if not self.tracker.links_dirty:
            return
        self._groups_dirty = True  # They follow the routes.
        self.tracker.links_dirty = False  # what happens meanwhile is looked at next
        try:
            # pyroute2's messages are cycles. Those that survive a collection would stay for long.
            with memory.bulk():
                await self._keep_lans()
                if not block or self._is_in_lan(block):
                    return
                await self._thread.run(self._repair, block)
                # The device by which a peer's packets arrive may have changed.
                self._foreign_dirty |= self._routes.dirty and bool(self.dataplane.health.firewall)
                self._routes.keep(block, self.tracker.view, first=not self._swept)
            self._link_events.uplinks_matter = self._routes.wanted
            self._link_events.ipv6_matters = self._routes.seeks_ipv6
            if self._routes.lifetime_s:
                self._announcing.set()
            if self._routes.awaited_keys:
                self._awaits_handshake.set()
            if self._uses is not None and self._uses.wireguard != self._routes.uses_wireguard:
                self._uses = None
            if not self._swept:
                self._sweep()
        except NetworkUnavailable:
            self.tracker.links_dirty = True
            raise

    async def _keep_lans(self) -> None:
        lans = await self._thread.run(self._thread_links.lans)
        self._foreign_dirty |= any(each.device == "docker0" for each in lans)
        self._overlaps = lan.overlaps(self._config, lans)
        self._link_events.lans_matter = bool(self._overlaps)
        winners = [overlap for overlap in self._overlaps if overlap.wins]
        networks = tuple(sorted({overlap.shared for overlap in winners}))
        if networks != self._routes.lans:
            self._routes.lans, self._routes.dirty = networks, True
            self.dataplane.use(lan.spare(self._ruleset, networks))
            self._wake_up()  # The table may have had its turn.
        for overlap in winners:
            await self._thread.run(self._thread_links.yield_to, overlap)

    def _is_in_lan(self, block: str) -> bool:
        """Then the node has no pod network: its gateway or a pod might hide the LAN's router."""
        return bool(block) and any(n.overlaps(IPv4Network(block)) for n in self._routes.lans)

    def _repair(self, block: str) -> None:
        """In the thread."""
        services, lans = self._config.service_cidr, self._routes.lans
        self._thread_links.ensure_node(block, services, self._ipv6.prefix, lans)
        self._thread_links.heal_pods(ipv6=bool(self._ipv6.prefix))

    def _sweep(self) -> None:
        """Remove the links of pods that a previous agent did not detach."""
        snapshot = self._cache.snapshot
        known = {p.metadata.uid or "" for p in snapshot.list(Pod)}
        unknown = self._links.sweep(known, snapshot.tombstoned)
        self.dataplane.health.unknown_links = tuple(f"{e.name} {e.uid}".strip() for e in unknown)
        self._swept = True

    async def _keep_table(self) -> None:
        plane, pods = self.dataplane, self.tracker.pods
        plane.refused = self.tracker.read_host_ports(self._host_ports.gateway)
        self._host_ports.refuse(plane.refused.get(INGRESS_OWNER, ""))
        if plane.known:
            self._stale |= plane.apply()
        else:
            self._stale |= await trio.to_thread.run_sync(plane.apply, limiter=self._worker)
        self._keep_multicast()  # A new pod must not start while its address is in an old group.
        plane.pods = pods
        self._host_ports.table_changed()
        if self.tracker.wakeup is not None:
            self._host_ports.set_sleepers(self.tracker.wakeup.sleepers())
        plane.health.contested = tuple(
            f"{loser} waits for a port of {winner}"
            for loser, winner in sorted(plane.desired.contested().items())
        )
        if self.tracker.open_dirty or self._uses is None:
            uses = self._read_uses()
            self._foreign_dirty |= uses != self._uses
            self._uses = uses
        if self.tracker.open_dirty or plane.health.shadowed:
            self.tracker.open_dirty = False
            plane.health.shadowed = self._shadowed()

    def _read_uses(self) -> _FeaturesInUse:
        view = self.tracker.view
        peers = [p.address for n, p in view.peers.items() if n != view.me] if view else []
        owners = self.tracker.open.keys()
        return _FeaturesInUse(
            tuple(sorted(peers)),
            bool(owners - {INGRESS_OWNER}),
            INGRESS_OWNER in owners,
            bool(self._cache.snapshot.list(User)),
            self._routes.uses_wireguard,
        )

    async def _check_firewalls(self) -> None:
        """Find what other firewalls block. The kernel announces each change of their rules."""
        if not self._foreign_dirty or self._uses is None:
            return
        self._foreign_dirty = False
        health = self.dataplane.health
        try:
            found = await trio.to_thread.run_sync(self._blocked, self._uses, limiter=self._worker)
        except Drifted:
            self._foreign_dirty = True  # Their rules are changing, and that event wakes us again.
            return
        health.foreign_drops, health.firewall = found

    def _blocked(self, uses: _FeaturesInUse) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Return the forward chains that block pods, and the findings. Runs in a thread."""
        chains = filter_chains(self._foreign)
        if not chains and not has_legacy_docker(self._foreign):
            return (), ()
        from edgek.network.firewalls import firewall  # A host without a firewall never loads it.

        flows = firewall.flows(
            self._config,
            firewall.read_routes(uses.peers),
            ipv6=bool(self._ipv6.prefix),
            peers=uses.peers,
            node_ports=uses.node_ports,
            ingress=uses.ingress,
            users=uses.users,
            wireguard=uses.wireguard,
        )
        needed = [flow for flow in flows if flow.needed]
        blocks = firewall.read_blocks(self._foreign, chains, needed)
        blocks += firewall.legacy_blocks(self._foreign, self._config, needed)
        drops = {str(block.chain) for block in blocks if block.chain.hook == FORWARD}
        return tuple(sorted(drops)), tuple(map(str, firewall.check(self._config, blocks)))

    def _shadowed(self) -> tuple[str, ...]:
        """Services and pods whose port of this host a program of it listens on. Looked for when
        such ports change, and as long as there is one."""
        if not self.tracker.open:
            return ()
        keeper = self.tracker.keeper
        heard = listening(keeper.inodes() if keeper else ())  # a millisecond for a hundred sockets
        return tuple(
            f"{key} takes port {number}/{'TCP' if protocol == TCP else 'UDP'} from a program of "
            f"this host that listens there too: from outside only the {key.kind} is reached"
            for key, slots in sorted(self.tracker.open.items())
            for protocol, number in sorted(slots & heard)
        )

    async def _forget(self) -> None:
        if self.dataplane.unlearns:
            await trio.to_thread.run_sync(self.dataplane.unlearn, limiter=self._worker)
        if not self._audited:
            udp = {
                p.key: split(p.targets + p.draining)
                for p in self.dataplane.desired.ports()
                if p.key[4] == UDP
            }
            audit = partial(self._conntrack.audit, udp, self._config.service_cidr)
            await trio.to_thread.run_sync(audit, limiter=self._worker)
            self._audited = True
            self._stale.clear()
        if self._gone:
            gone = self._gone
            nodes = (self._cache.snapshot.get(Node, "", name) for name in sorted(gone))
            blocks = [n.spec.pod_cidr for n in nodes if n is not None and n.spec.pod_cidr]
            give_up = partial(self._conntrack.give_up, blocks)
            await trio.to_thread.run_sync(give_up, limiter=self._worker)
            self._gone -= gone
        if self._stale:
            stale = frozenset(self._stale)
            forget = partial(self._conntrack.forget, stale)
            await trio.to_thread.run_sync(forget, limiter=self._worker)
            self._stale -= stale  # only now: a refusal is tried again

    def _report(self) -> None:
        if self._health is None:
            return
        if self._swept:
            self._health.report_announced(self._routes.claims)
        if self._routes.wanted and (networks := self._routes.networks):
            listed = ", ".join(f"{net} on {on}" for net, on in networks.items() if "/" in net)
            self._health.report(ON_NETWORKS, ok=True, message=listed, facts=networks)
        health = self.dataplane.health
        overlaps = " ".join(map(str, self._overlaps[:PROBLEMS_MAX]))
        encryption = self._routes.report.facts()
        fail = partial(self._health.report, PART, ok=False, facts=encryption)
        note = partial(self._health.report, PART, ok=True, facts=encryption)
        if health.error:
            fail(reason="KernelRefuses", message=health.error)
        elif self._routes.lans:
            blocking = self._is_in_lan(self.tracker.block())
            message = f"Its pods have no network. {overlaps}" if blocking else overlaps
            fail(reason="LanOverlap", message=message, blocking=blocking)
        elif missing := self._routes.missing:
            fail(reason="AddressMissing", message=missing, blocking=False)
        elif health.firewall:
            fail(reason="ForeignFirewall", message="\n".join(health.firewall), blocking=False)
        elif health.cannot_wake:
            fail(reason="CannotWake", message=health.cannot_wake, blocking=False)
        elif health.peers:
            message = "; ".join(health.peers[:PROBLEMS_MAX])
            facts = unannounced_facts(self._routes.unannounced[:PROBLEMS_MAX])
            note(reason="PeersNotReached", message=message, facts=facts | encryption)
        elif health.plain:
            note(reason="NotEncrypted", message="; ".join(health.plain[:PROBLEMS_MAX]))
        elif overlaps:
            note(reason=HIDES_LAN, message=overlaps)
        elif health.shadowed:
            note(reason="PortsOverlap", message="; ".join(health.shadowed[:SHADOWED_MAX]))
        else:
            note()


def _peer_states(view: View) -> tuple[str, dict[str, tuple[object, ...]]]:
    peers = view.peers.items()
    return view.removed_by, {n: (p.live, view.is_live(n), p.address) for n, p in peers}
