"""The agent's main process: one tree of trio nurseries. `_agent` lists the tasks in start order.

The store opens first. The API starts before the controllers and stops after them. READY=1 is sent
once everything has started. A bug in any task shuts the whole process down cleanly, and systemd (or
edgek.supervise) restarts it while the pods keep running. Only reconcile errors, an unavailable
Podman and failed kernel calls are retried, by the task in which they occur.

Stopping the agent stops no container and removes nothing from the kernel.
"""

from __future__ import annotations

import faulthandler
import logging
import os
import resource
import signal
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import trio
from attrs import evolve

from edgek.agent import last_run, old_containers, transfers
from edgek.agent.clustering import PROTOCOL as SYNC
from edgek.agent.clustering import Clustering, ClusterTasks, LiveMembership, catch_up
from edgek.agent.disks import Disks
from edgek.agent.leases import PROTOCOL as FENCE
from edgek.agent.leases import Leases
from edgek.agent.peers import levels
from edgek.agent.peers.admin import ClusterAdmin
from edgek.agent.peers.listener import HTTP, Handler
from edgek.agent.peers.task import Peers
from edgek.agent.report import StatusReport
from edgek.agent.wiring import deferred
from edgek.agent.wiring import registry as wiring
from edgek.agent.wiring.host import Host
from edgek.api.autoscalers import AUTOSCALERS
from edgek.api.levels import LEVEL
from edgek.api.meta import ObjectKey
from edgek.api.policies import WorkloadPolicy
from edgek.api.registry import KINDS
from edgek.cluster.cache import hosts, liveness_task
from edgek.cluster.cache.cache import Cache
from edgek.cluster.journal import file as journal_file
from edgek.cluster.journal.clock import Reading
from edgek.cluster.journal.link import PROTOCOL as EVENTS
from edgek.cluster.journal.task import Journal
from edgek.cluster.membership import Peer
from edgek.cluster.security import clone_detection, identity, wirekey
from edgek.cluster.security.nodekey import Identity
from edgek.cluster.security.trust import Trust, choose_address, chosen_network
from edgek.cluster.store.disk.lmdb import LmdbStore, open_store
from edgek.cluster.store.disk.writer import monotonic_ms
from edgek.cluster.turns.task import Turns
from edgek.cluster.turns.wire import PROTOCOL as TURNS
from edgek.config import Config, Encryption
from edgek.controllers.ipam.delegation import MemberSelf, PendingAllocations
from edgek.controllers.ipam.grant import MemberAdmission
from edgek.controllers.runtime import task as runtime
from edgek.errors import EdgekError, first_of
from edgek.host.facts import disk, ranges
from edgek.host.facts.address import device_addresses, is_held, node_address, vpn_towards
from edgek.host.facts.addresswatch import AddressWatch
from edgek.host.facts.advertised_key import AdvertisedKey
from edgek.host.facts.devices import Devices
from edgek.host.facts.facts import read_facts
from edgek.host.facts.grants import Grants
from edgek.host.facts.health import STORE, HealthRegistry, PartHealth
from edgek.host.facts.pressure import read_left
from edgek.host.install import acceptance
from edgek.host.runtime.exec.nsexec import Zygote, open_zygote
from edgek.host.runtime.podman import keyring
from edgek.images.manager import Peers as ImagePeers
from edgek.network import lan
from edgek.network.dns import task as dns
from edgek.network.ingress import task as http
from edgek.network.ipv6_support import IPv6Support, detect_ipv6
from edgek.network.links.host import Links
from edgek.network.links.pods import PodNetwork, plugged
from edgek.network.links.wireguard import WireGuardConfig
from edgek.network.links.wireguard_netlink import WireGuardNetlink
from edgek.network.task import run_dataplane
from edgek.pods import manager as podman
from edgek.pods.exec.io import NodePodIO
from edgek.pods.files import log_end
from edgek.pods.hooks import HookRunner
from edgek.pods.interface import Pods
from edgek.pods.probes.runner import Prober
from edgek.pods.reporting.stale_status import correct_stale_statuses
from edgek.server import task as server
from edgek.server.context import Context
from edgek.server.http.messages import Peer as Client
from edgek.server.port import Port
from edgek.sources.filedrop import task as filedrop
from edgek.sources.filedrop import upgrade
from edgek.status.behaviours import registry as behaviours
from edgek.status.changes.task import ChangeReporter
from edgek.status.settledness.monitor import Monitor
from edgek.util import memory
from edgek.util.systemd import (
    FdStore,
    Notifier,
    host_is_stopping,
    watchdog_interval_s,
)
from edgek.util.tasks.on_demand import OnDemand
from edgek.util.tasks.timeslice import in_turns
from edgek.util.tasks.watchdog import run_watchdog

if TYPE_CHECKING:
    from edgek.agent.path_probes import PathProber
    from edgek.agent.port_probes import PortProber
    from edgek.autoscaling.task import Loops
    from edgek.controllers.certificates.task import Jobs
    from edgek.host.runtime.interface import Runtime
    from edgek.images.peers.transfers import Transfers
    from edgek.images.store import ImageStore
    from edgek.images.tags.checks import Checker
    from edgek.status.notifier_task import Sender
    from edgek.storage.volumes.volumes import NodeVolumes

log = logging.getLogger(__name__)

StopHook = Callable[[], Awaitable[None]]

# How long a thread may hold the GIL while another waits for it; Python's default is 5 ms. The wait
# restarts whenever the holder releases the GIL for a system call and takes it back first. So this
# must be shorter than a worker thread (Podman, DNS) computes between two calls, or the event loop
# starves: beside one such thread, ten calls take 5 ms (p99), or 48 ms with a 1 ms interval.
# The price is a quarter of the DNS throughput under full load.
SWITCH_INTERVAL_S = 0.0002
LAST_PASS_S = 30.0  # how long replicas may delay a shutdown after the pods have ended
FD_LIMIT = 65536  # The default soft limit of 1024 exists only for select(2).


def main(config: Config, log_level: str) -> int:
    """Run until SIGTERM or SIGINT and return the exit code. Raises EdgekError at startup."""
    set_logging(log_level)
    faulthandler.enable(2)  # Print the stacks if the watchdog aborts the process.
    raise_fd_limit()
    keyring.turn_off(spawns_podman=config.podman_spawn)
    forbid_core_dumps()
    share_interpreter()
    config, who = open_state(config)
    try:
        trio.run(_agent, config, who)
    except BaseExceptionGroup as group:
        expected, bugs = group.split(EdgekError)
        if expected is None or bugs is not None:
            raise  # This is a bug, so keep every traceback.
        raise first_of(expected) from group
    last_run.end(config.state_dir)
    return 0


def open_state(config: Config) -> tuple[Config, Identity]:
    """Create a cluster or finish a join if that is due. Either may bring other ranges."""
    state_dir = config.state_dir
    clone_detection.check(state_dir, config.node_name)
    if identity.is_new(state_dir) and config.network and not config.witness:
        with closing(Links()) as links:
            chosen = lan.choose(config, links.lans())
        if chosen:
            log.info("ranges.chosen %s reason='the defaults overlap a network'", chosen)
            ranges.save(state_dir, ranges.unusual(ranges.load(state_dir) | chosen))
    who = identity.ensure(state_dir, config.node_name)
    saved: dict[str, Any] = ranges.load(state_dir)
    return evolve(config, **{name: saved[name] for name in config.open_ranges}), who


async def _agent(config: Config, who: Identity) -> None:
    agent = _Agent(config, who)
    async with (
        open_store(agent.config, cluster_id=who.cluster_id, node_key=who.node_key) as store,
        open_zygote(config.exec_socket) as zygote,
        trio.open_nursery() as infra,
    ):
        upgrade.note(config, store)
        await agent.start_cache(infra, store)
        if config.http_proxy:
            from edgek.agent import http_proxy

            await infra.start(http_proxy.run, config, agent.cache)
        await agent.start_api_and_cluster(infra, store, zygote)
        infra.start_soon(old_containers.follow, config.run_dir, agent.health)
        try:
            async with trio.open_nursery() as workers:
                await agent.start_controllers(workers, store)
                if config.witness:
                    agent.leases.adopted()  # A witness has no pods to adopt.
                else:
                    if config.network:
                        await agent.start_network(workers, store)
                    await agent.start_pods(workers, store, zygote)
                disks = Disks(config, agent.cache, agent.health, agent.grants, agent.report.pods)
                await workers.start(disk.run, disks.places, agent.cache, agent.health, disks.users)
                await workers.start(agent.devices.run, agent.health.nudge)
                images = None if config.witness else agent.images
                agent.report.filedrop = await workers.start(
                    filedrop.run, agent.config, store, agent.cache, agent.health, images
                )
                workers.start_soon(agent.monitor.run)
                if not config.witness:
                    workers.start_soon(agent.run_notifiers, store)
                    workers.start_soon(agent.run_autoscaling)
                    workers.start_soon(agent.run_git_sources, store)
                    workers.start_soon(agent.run_tag_checks)
                    workers.start_soon(agent.run_backup_schedules, store)
                if config.backup_schedule:
                    from edgek.storage.backup import periodic

                    workers.start_soon(periodic.run, agent.config, who.cluster_id, agent.health)
                agent.announce_ready(workers, store)
        except Exception:
            # The pods run on while `install` puts the previous version back. If the others took
            # this host for away meanwhile, they would remove their routes to it.
            if not acceptance.is_accepted():
                await agent.cluster.pause()
            raise
        finally:
            agent.notifier.stopping()


class _Agent:
    """The state that the agent's tasks share, and the stages that start them."""

    # `start_cache` sets these.
    journal: Journal
    monitor: Monitor
    changes: ChangeReporter
    # `start_api_and_cluster` sets these.
    cluster: Clustering
    pod_io: NodePodIO
    peers: Peers
    image_transfers: OnDemand[Transfers]
    autoscaling: OnDemand[Loops]
    tags: OnDemand[Checker]
    leases: Leases
    report: StatusReport
    context: Context

    def __init__(self, config: Config, who: Identity) -> None:
        self.who = who
        self.notifier = Notifier.from_environment(os.environ)
        self.fdstore = FdStore.from_environment(os.environ, self.notifier)
        self.watchdog_s = watchdog_interval_s(os.environ)
        self.health, self.cache = HealthRegistry(), Cache()
        self.facts = read_facts(
            pods_max=config.pods_max,
            memory_reserved=config.memory_reserved_bytes,
            state_dir=config.state_dir,
        )
        if not config.backup_schedule:
            self.health.report_backup(PartHealth(True))
        self.grants = Grants(config)
        self.grants.listen(self.health.nudge)
        self.devices = Devices(config.devices, self.grants)
        self.trust = trust = Trust(config.state_dir, who)
        self.advertised_key, self.tasks = AdvertisedKey(), ClusterTasks()
        self.config = config = evolve(config, joined=not trust.founder)
        self.allocations = PendingAllocations(recovering=self.tasks.is_recovering)
        name, node_id = config.node_name, trust.node_id
        self.me = MemberSelf(
            name=name, node_id=node_id, public_key=trust.key.public, first=trust.founder
        )
        self.address = AddressWatch.of(config.node_ip, partial(joined_network, config.state_dir))
        self.pods_ipv6 = detect_ipv6(config) if config.network else IPv6Support("")
        self.ipv6 = AddressWatch.of_ipv6(carried=bool(self.pods_ipv6.prefix))
        now = trio.current_time()
        self.membership = LiveMembership(
            Peer(name=name, node_id=node_id, level=LEVEL, witness=config.witness, since_s=now)
        )
        self.paths = OnDemand(self._build_path_prober)
        self.ports = OnDemand(self._build_port_prober)
        self.pods_started = trio.Event()
        self.on_stop: list[StopHook] = []

    async def start_cache(self, infra: trio.Nursery, store: LmdbStore) -> None:
        """Start signal handling, the cache, and the watches of addresses, grants and liveness."""
        store.listen(partial(_report_store, self.health))
        await infra.start(_await_signals, infra.cancel_scope, self.on_stop)
        await infra.start(self.cache.run, store)
        await self._start_journal(infra, store)
        await infra.start(self.address.run)
        await infra.start(self.ipv6.run)
        await infra.start(self.grants.run)
        await infra.start(liveness_task.run, self.membership, self.cache, time.time)
        self.monitor = Monitor(self.cache, store, self.config.node_name, time.time)
        self.changes = ChangeReporter(self.cache, store, self.config.node_name, time.time)
        was_clean = last_run.begin(self.config.state_dir)
        self.changes.started(self.facts.info.boot_id, was_clean=was_clean)
        infra.start_soon(self.changes.run)
        infra.start_soon(self.changes.follow_clock)

    async def start_api_and_cluster(
        self, infra: trio.Nursery, store: LmdbStore, zygote: Zygote
    ) -> None:
        """Start the API server, then the peer listener, replication, leases and discovery."""
        config, trust, cache = self.config, self.trust, self.cache
        membership, health = self.membership, self.health
        peers = self._make_peers(store)
        self.cluster = cluster = Clustering(
            config, trust, peers, store, cache, membership, self.address, health, self.tasks
        )
        self.pod_io, self.peers = NodePodIO(config, zygote), peers
        self.image_transfers = transfers.of_images(config, peers, membership, self._runtime)
        self.autoscaling = OnDemand(partial(self._build_loops, store))
        self.tags = OnDemand(partial(self._build_checker, store))
        self.leases = leases = Leases(config, trust, peers, cache, membership, health)
        admin = ClusterAdmin(
            config,
            trust,
            store,
            membership,
            peers,
            leases,
            restart=infra.cancel_scope.cancel,
            now=time.time,
        )
        self.report = StatusReport(
            store, cache, health, config.witness, cluster=cluster, fencing=leases
        )
        if config.network and not config.witness:
            await correct_stale_statuses(cache.snapshot, store, config.node_name, plugged())
        turns = Turns(
            store, membership, lambda n: hosts.state(n, cache.snapshot), peers.open, infra
        )
        self.context = self._make_context(store, admin, turns)
        api = await infra.start(server.run, self.context)
        handlers: dict[str, Handler] = {
            SYNC: cluster.serve_sync,
            FENCE: leases.serve,
            TURNS: lambda stream, peer: turns.serve(stream, peer.name),
            EVENTS: lambda stream, peer: self.journal.serve(stream, peer.name),
            HTTP: lambda stream, peer: api.attend(stream, Client(node=peer.name)),
        }
        if not config.witness:
            serve_images = partial(transfers.serve_images, self.image_transfers, self.pods_started)
            handlers[transfers.IMAGES] = serve_images
            handlers[transfers.VOLUMES] = partial(transfers.serve_volumes, self._volumes)
        await infra.start(peers.run, handlers)
        await infra.start(cluster.run)
        self.on_stop.append(cluster.pause)
        infra.start_soon(self._probe_ports)
        await infra.start(levels.run, store, cache, membership, health)
        await infra.start(leases.run)
        self.on_stop.append(leases.renew)
        if config.discovery:
            from edgek.cluster.discovery import task as discovery  # It is off by default.

            await infra.start(discovery.run, config, trust.cluster_id)

    async def _start_journal(self, infra: trio.Nursery, store: LmdbStore) -> None:
        """It starts before any Event is recorded, and dials nobody until gossip has started."""
        self.journal = journal = Journal(
            journal_file.JournalFile(self.config.state_dir / journal_file.NAME),
            store,
            self.membership,
            lambda: self.cache.snapshot,
            lambda peer, protocol: self.peers.open(peer, protocol),
            lambda: Reading(int(time.time() * 1000), monotonic_ms()),
        )
        await infra.start(journal.run, self.facts.info.boot_id)
        store.listen_events(journal.record)
        self.cache.observe(journal.observe)

    def _make_peers(self, store: LmdbStore) -> Peers:
        """Build what dials and accepts the other members."""
        peers = Peers(
            self.config,
            self.trust,
            store,
            self.membership,
            roster=MemberAdmission(self.config, self.me, self.cache, store, self.allocations),
            address=lambda: self.address.address,
            now=time.time,
            interfaces=device_addresses,
            on_chosen=self.address.check,
            joined=self._wait_joined,
            is_joining=self.cache.is_joining,
        )
        peers.dialer.listen_removed(self.membership.hear_removed)
        return peers

    def _make_context(self, store: LmdbStore, admin: ClusterAdmin, turns: Turns) -> Context:
        """Gather what the handlers of the API use."""
        context = Context(
            self.config,
            store,
            self.cache,
            self.pod_io,
            self.report.document,
            self.report.level,
            cluster=admin,
            remote=self.peers.open_api,
            replicas=lambda: self.report.pods.storage.replicas.built if self.report.pods else None,
            port_obstacle=lambda pod: it.foresee(pod) if (it := self.report.dataplane) else "",
            port=Port(self.trust, self.health, self._api_addresses),
            evicting=self.changes.evicting,
            past=self.journal.gather,
            turns=turns,
        )
        if not self.config.witness:
            context = evolve(
                context,
                images=self.images,
                volumes=self._volumes,
                autoscaling=self._loops,
                tags=self.tags.get,
                pod_paths=self._ask_paths if self.config.network else None,
            )
        return context

    async def _wait_joined(self) -> None:
        await self.tasks.started.wait()
        await self.cache.wait_joined()

    def _api_addresses(self) -> tuple[str, ...]:
        """Includes the default route's, which a kubeconfig from before a join may name."""
        found = self.address.address, self.ipv6.address, node_address(self.config.node_ip)
        return tuple(dict.fromkeys(found))

    async def start_controllers(self, workers: trio.Nursery, store: LmdbStore) -> None:
        for watch in (self.address, self.ipv6):
            watch.listen(lambda _: self.health.nudge())
        jobs = OnDemand(partial(_certificate_jobs, workers))

        def is_full(path: str) -> bool:
            from edgek.storage.local import full_disk

            return full_disk.is_full(path, self.grants.all)

        host = Host(
            self.config,
            self.facts,
            self.health,
            lambda: self.address.address,
            lambda: self.ipv6.address,
            lambda: self.devices.counts,
            self.me,
            self.allocations,
            self.advertised_key,
            self.leases,
            lambda job, done: jobs.get().perform(job, done),
            grants=lambda: self.grants.all,
            attached=lambda: self.devices.attached,
            log_end=partial(log_end, self.config),
            is_full=is_full,
        )
        run = partial(
            runtime.run,
            later=deferred.later(host, self.cache),
            host=self.config.node_name,
            membership=self.membership,
            settle_s=self.config.settle_s,
            current=self.cluster.current,
        )
        made = wiring.controllers(host, defer=True)
        self.report.controllers = await workers.start(run, made, self.cache, store, time.time)

    async def start_network(self, workers: trio.Nursery, store: LmdbStore) -> None:
        """Start the dataplane, DNS and the ingress proxy."""
        config, cache, membership = self.config, self.cache, self.membership
        host_ports = http.initial_host_ports(config, cache)
        wireguard = wireguard_config(config, self.trust, self.advertised_key)
        current = self.cluster.current
        wait = None if current is None else partial(self._may_announce, current)
        self.report.dataplane = await workers.start(
            partial(run_dataplane, ipv6=self.pods_ipv6),
            config,
            cache,
            self.health,
            membership,
            wireguard,
            host_ports,
            partial(self._wake, store),
            wait,
        )
        prefix = self.report.dataplane.ipv6_prefix
        self.report.dns = await workers.start(
            dns.run, config, cache, self.fdstore, membership, prefix, self.health
        )
        await workers.start(http.run, config, cache, self.health, host_ports, prefix)
        workers.start_soon(self._probe_paths)

    async def _probe_paths(self) -> None:
        assert self.report.dataplane is not None
        await (await self.paths.wait(self.tasks.started.wait)).run(self.report.dataplane)

    async def _ask_paths(self, seconds: float) -> dict[str, dict[str, Any]]:
        if seconds and self.ports.built is not None:
            self.ports.built.probe_soon()
        return await self.paths.get().ask(seconds)

    async def _probe_ports(self) -> None:
        await (await self.ports.wait(self.tasks.started.wait)).run()

    def _build_port_prober(self) -> PortProber:
        from edgek.agent.port_probes import PortProber

        return PortProber(self.cluster)

    def _build_path_prober(self) -> PathProber:
        from edgek.agent.path_probes import PathProber

        return PathProber(self.cluster)

    async def _may_announce(self, current: trio.Event) -> None:
        """Wait until the store is recent enough to say which addresses this host carries."""
        await self.cache.wait_joined()
        await catch_up(current, self.cache, self.membership, self.config.settle_s)

    async def start_pods(self, workers: trio.Nursery, store: LmdbStore, zygote: Zygote) -> None:
        config, report, images = self.config, self.report, self.image_transfers
        network = PodNetwork(report.dataplane.ipv6_prefix, zygote) if report.dataplane else None
        image_peers = ImagePeers(
            lambda id_, nodes, names, show: images.get().fetch(id_, nodes, names, show),
            lambda: self.cluster.current,
        )
        parts = podman.Parts(
            network=network,
            probing=Prober(zygote),
            cluster=self.who.cluster_id,
            host_ip=lambda: self.address.address,
            health_registry=self.health,
            helper=zygote,
            routing=report.dataplane,
            leases=self.leases,
            hooks=HookRunner(zygote),
            left=read_left,
            devices=self.devices,
            image_peers=image_peers,
            grants=self.grants,
            storage_peers=partial(transfers.connect_volumes, self.peers, self.membership),
        )
        pods = await workers.start(podman.run, config, store, self.cache, parts)
        report.pods = self.pod_io.pods = pods
        self.pods_started.set()
        self.on_stop.append(partial(_end_pods, pods, self.notifier, config))

    async def run_notifiers(self, store: LmdbStore) -> None:
        await self.cache.wait_joined()
        part = OnDemand(partial(self._build_sender, store, trio.current_time()))
        sender = await part.wait(self.cache.wait_for_any, (KINDS.by_name["Notifier"].cls,))
        self.monitor.listen(sender.turned)
        await sender.run()

    def _build_sender(self, store: LmdbStore, started: float) -> Sender:
        from edgek.status.notifier_task import Sender

        return Sender(
            self.cache,
            store,
            self.config.node_name,
            lambda: in_turns(behaviours.judging_all(self.cache.snapshot.frozen(), time.time())),
            time.time,
            started,
        )

    async def run_git_sources(self, store: LmdbStore) -> None:
        await self.cache.wait_for_any((KINDS.by_name["GitSource"].cls,))
        from edgek.sources.cluster import SourceCluster
        from edgek.sources.gitsource.repository import Repositories
        from edgek.sources.gitsource.task import Sources

        repositories = Repositories(self.config, SourceCluster(store, self.images))
        await Sources(self.config, store, self.cache, repositories, time.time).run()

    async def run_tag_checks(self) -> None:
        with self.cache.changes((WorkloadPolicy,)) as changes:
            while not any(
                map(WorkloadPolicy.follows_tags, self.cache.snapshot.list(WorkloadPolicy))
            ):
                await changes.wait()
        from edgek.images.tags.task import Task

        await Task(self.tags.get(), self.who.cluster_id).run()

    def _build_checker(self, store: LmdbStore) -> Checker:
        from edgek.images.imported import Imported
        from edgek.images.tags.checks import Checker
        from edgek.images.tags.registry import Registries

        return Checker(
            self.cache,
            store,
            self.config.node_name,
            Registries(),
            time.time,
            lambda: Imported(self.config.state_dir).names,
        )

    async def run_backup_schedules(self, store: LmdbStore) -> None:
        await self.cache.wait_for_any((KINDS.by_name["BackupSchedule"].cls,))
        from edgek.server.backup.serve import Members
        from edgek.storage.backup import schedules

        assert self.report.pods is not None
        await self.report.pods.adopted.wait()  # Podman's namespaces exist by then.
        hosts = schedules.Hosts(self.context, Members(self.context))
        await schedules.run(self.config.node_name, store, self.cache, hosts, time.time)

    async def run_autoscaling(self) -> None:
        loops = await self.autoscaling.wait(self.cache.wait_for_any, AUTOSCALERS)
        await loops.run()

    def _build_loops(self, store: LmdbStore) -> Loops:
        from edgek.autoscaling.task import Loops

        return Loops(self, store, self.peers.open_api, time.time)

    async def _loops(self) -> Loops:
        """This node's autoscaling loops. It waits, as `images` does."""
        await self.pods_started.wait()
        return self.autoscaling.get()

    def announce_ready(self, workers: trio.Nursery, store: LmdbStore) -> None:
        if self.watchdog_s is not None:
            workers.start_soon(run_watchdog, self.notifier, self.watchdog_s)
        self.fdstore.forget_untaken()
        self.notifier.ready(f"node {self.config.node_name} is running")
        log.info("agent.ready node=%s revision=%d", self.config.node_name, store.revision())
        memory.settle()

    async def _wake(self, store: LmdbStore, workload: ObjectKey, service: ObjectKey) -> None:
        from edgek.autoscaling.wakeup import wake  # Most clusters never need it.

        await wake(store, self.cache, self.config.node_name, workload, service)

    def _runtime(self) -> Runtime:
        assert self.report.pods is not None
        return self.report.pods.images.runtime

    async def images(self) -> ImageStore:
        """This node's images. It waits, because the API starts before the pod manager."""
        await self.pods_started.wait()
        assert self.report.pods is not None
        return self.report.pods.images

    async def _volumes(self) -> NodeVolumes:
        """This node's persistent volumes. It waits, as `images` does, and for a join to end."""
        await self.cache.wait_joined()
        await self.pods_started.wait()
        assert self.report.pods is not None
        return self.report.pods.storage.volumes.get()


def joined_network(state_dir: Path) -> tuple[str, str]:
    """As `chosen_network`. A VPN's device is saved when it is first seen with that address."""
    address, vpn = chosen_network(state_dir)
    if address and not vpn and is_held(address) and (vpn := vpn_towards(address)):
        with suppress(EdgekError):  # The disk is full. The next look tries again.
            choose_address(state_dir, address, vpn)
    return address, vpn


def wireguard_config(
    config: Config, trust: Trust, advertised_key: AdvertisedKey
) -> WireGuardConfig | None:
    """The WireGuard configuration for pod traffic. The key pair is created on first use. If
    encryption is off, withdraws any advertised key and returns None."""
    if config.encryption is Encryption.OFF:
        advertised_key.publish(None)
        return None
    credentials = partial(
        wirekey.credentials, config.state_dir, trust.key, trust.node_id, config.wireguard_port
    )
    return WireGuardConfig(credentials, advertised_key, WireGuardNetlink())


def _report_store(health: HealthRegistry, refusal: str) -> None:
    if refusal:
        health.report(STORE, ok=False, reason="DiskRefusesWrites", message=refusal)
    else:
        health.report(STORE, ok=True)


async def _await_signals(
    scope: trio.CancelScope,
    on_stop: Sequence[StopHook],
    *,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Shut down cleanly on SIGTERM or SIGINT, after sending the final notifications. A second
    signal stops the agent at once. SIGHUP is ignored."""
    ending = False
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT, signal.SIGHUP) as signals:
        async with trio.open_nursery() as nursery:
            task_status.started()
            async for number in signals:
                if number == signal.SIGHUP:
                    continue
                log.info("agent.stopping signal=%s", signal.Signals(number).name)
                if ending:
                    scope.cancel()
                else:
                    ending = True
                    nursery.start_soon(_stop, scope, on_stop)


def _certificate_jobs(nursery: trio.Nursery) -> Jobs:
    from edgek.controllers.certificates.task import Jobs

    return Jobs(nursery)


async def _end_pods(pods: Pods, notifier: Notifier, config: Config) -> None:
    """Stop the pods and renew the replicas, but only if the whole host is shutting down."""
    if await host_is_stopping():
        notifier.extend(config.shutdown_grace_s + 1)
        log.info("agent.ends_pods reason='the host is shutting down'")
        await pods.close("The host is shutting down", config.shutdown_grace_s)
        if (replicas := pods.storage.replicas.built) is not None:
            notifier.extend(LAST_PASS_S + 5)
            await replicas.shut_down(LAST_PASS_S)


async def _stop(scope: trio.CancelScope, on_stop: Sequence[StopHook]) -> None:
    for hook in on_stop:
        await hook()
    scope.cancel()


def set_logging(level: str) -> None:
    """Log one line per event to stderr. Under systemd, the journal adds the time."""
    journal = "JOURNAL_STREAM" in os.environ
    stamp = "" if journal else "%(asctime)s.%(msecs)03d "
    logging.basicConfig(
        stream=sys.stderr,
        level=logging.WARNING,  # This is the level for libraries.
        format=f"{stamp}%(levelname).1s %(message)s",
        datefmt="%Y-%m-%dT%H:%M:%S",
    )
    logging.getLogger("edgek").setLevel(level.upper())


def raise_fd_limit() -> None:
    """Raise the limit of open files up to FD_LIMIT, because each pod and client needs a few."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = FD_LIMIT if hard == resource.RLIM_INFINITY else min(FD_LIMIT, hard)
    if soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def forbid_core_dumps() -> None:
    """Disable core dumps, because the agent's memory holds Secrets. The limit is 1 because 0 still
    lets the kernel pipe a dump to a program (fs/coredump.c). Children may raise their limit."""
    _, hard = resource.getrlimit(resource.RLIMIT_CORE)
    resource.setrlimit(resource.RLIMIT_CORE, (0 if hard == 0 else 1, hard))


def share_interpreter() -> None:
    """Keep the event loop responsive while a worker thread computes."""
    sys.setswitchinterval(SWITCH_INTERVAL_S)
