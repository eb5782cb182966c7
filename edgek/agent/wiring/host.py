"""What the agent gives to the controllers that it builds."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from edgek.api.grant import Grant
from edgek.api.kinds.node import NodeDevice
from edgek.api.pod import ContainerStatus, Pod
from edgek.api.quantity import Resources
from edgek.config import Config
from edgek.controllers.ipam.delegation import MemberSelf, PendingAllocations
from edgek.controllers.partition.failover import Voters
from edgek.host.facts.advertised_key import AdvertisedKey
from edgek.host.facts.facts import NodeFacts
from edgek.host.facts.health import HealthRegistry
from edgek.util.classes import frozen


@frozen
class Host:
    """What controllers may know about this host. The defaults describe a host without a cluster."""

    config: Config
    facts: NodeFacts
    health: HealthRegistry
    address: Callable[[], str]
    ipv6: Callable[[], str] = str
    devices: Callable[[], Resources] = dict
    me: MemberSelf | None = None
    allocations: PendingAllocations | None = None
    advertised_key: AdvertisedKey | None = None
    voters: Voters | None = None
    # Starts a slow job of `certificates`, and later calls the function with its outcome.
    perform: Callable[[Any, Callable[[Any], None]], None] = lambda job, done: None
    attached: Callable[[], tuple[NodeDevice, ...]] = tuple
    grants: Callable[[], tuple[Grant, ...]] = tuple
    log_end: Callable[[Pod, ContainerStatus], str] = lambda pod, container: ""  # of a local pod
    is_full: Callable[[str], bool] = lambda path: False  # the disk of a local volume
