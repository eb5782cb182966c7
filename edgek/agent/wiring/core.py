"""The controllers of nodes, members, pods and Services, which every agent runs."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.agent.wiring.host import Host
from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.pod import DEVICES_ATTACHED
from edgek.api.meta import Condition, ObjectKey
from edgek.api.pod import DEVICES_ACCESSIBLE, Pod
from edgek.cluster.cache.snapshot import Snapshot, unended_on
from edgek.controllers.claims import ephemeral
from edgek.controllers.ipam import member
from edgek.controllers.lifecycle import podgc
from edgek.controllers.networking import service
from edgek.controllers.nodes import (
    disk_pressure,
    image_moves,
    reboot_cordon,
    taint_eviction,
    voter_warning,
)
from edgek.controllers.nodes.node import make
from edgek.controllers.partition import failover, switched_off
from edgek.controllers.runtime.types import DONE, Controller, Result
from edgek.controllers.scheduler import controller as scheduler


def of_nodes(host: Host) -> Iterator[Controller]:
    yield make(
        host.config,
        host.facts,
        host.health,
        host.address,
        host.me,
        host.allocations,
        devices=host.devices,
        ipv6=host.ipv6,
        attached=host.attached,
        grants=host.grants,
    )
    yield disk_pressure.make(host.config.node_name)
    yield reboot_cordon.make(host.config.node_name, host.facts.info.boot_id)


def of_members(host: Host) -> Iterator[Controller]:
    yield switched_off.make(host.config.node_name)
    if host.me is not None and host.allocations is not None:
        yield member.make(host.config, host.me, host.allocations, host.advertised_key)


def of_pods(host: Host) -> Iterator[Controller]:
    name = host.config.node_name
    yield ephemeral.make(name)
    yield from (scheduler.make(name), podgc.make(name), taint_eviction.make())
    yield from (_device_moves(name), image_moves.make(name))
    if host.voters is not None:
        yield from (failover.make(name, host.voters), voter_warning.make(host.voters))


def _device_moves(node: str) -> Controller:
    def lack(pod: Pod) -> Condition | None:
        types = (DEVICES_ATTACHED, DEVICES_ACCESSIBLE) if pod.spec.node_name == node else ()
        return next((c for c in pod.status.conditions if c.type in types), None)

    def keys(changed: Pod | Node, snapshot: Snapshot) -> Iterator[ObjectKey]:
        """A pod that ends elsewhere may free a device."""
        ended = not isinstance(changed, Pod) or not podstate.is_active(changed)
        pods = (changed,) if isinstance(changed, Pod) and not ended else unended_on(snapshot, node)
        return (pod.key for pod in pods if lack(pod))

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        from edgek.controllers.nodes import device_moves

        pod = snapshot.get(Pod, key.namespace, key.name)
        found = lack(pod) if pod is not None else None
        return device_moves.reconcile(pod, found, snapshot, now) if pod and found else DONE

    return Controller("devices", reconcile, {Pod: keys, Node: keys}, local=True)


def of_services(host: Host) -> Iterator[Controller]:
    yield service.make(host.config, host.me, host.allocations)
