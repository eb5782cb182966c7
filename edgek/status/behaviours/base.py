"""The types that describe a kind's behaviour."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.grant import Grant
from edgek.api.kinds.node import Node, NodeDevice
from edgek.api.meta import Object
from edgek.api.pod import ContainerStatus, Pod
from edgek.api.quantity import Resources
from edgek.cluster.cache.snapshot import Snapshot
from edgek.config import Config
from edgek.controllers.ipam.delegation import MemberSelf, PendingAllocations
from edgek.controllers.partition.failover import Voters
from edgek.controllers.runtime.types import Controller
from edgek.controllers.settled import Judge
from edgek.host.facts.advertised_key import AdvertisedKey
from edgek.host.facts.facts import NodeFacts
from edgek.host.facts.health import HealthRegistry
from edgek.status.explain.dry_run import PodSet
from edgek.status.explain.why import Explain
from edgek.status.printers.describe import Describe, plain
from edgek.status.printers.tables import Column
from edgek.util.classes import frozen

if TYPE_CHECKING:
    from edgek.status.explain.loops import DescribeLoop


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


@frozen(kw_only=True)
class Behaviour:
    kind: type[Object]
    columns: tuple[Column, ...]  # for `get`
    # The same columns for a server, if some of their cells depend on other objects.
    live_columns: Callable[[Snapshot], tuple[Column, ...]] | None = None
    controllers: Callable[[Host], Iterable[Controller]] = lambda host: ()
    settled: Judge | None = None  # for `status` and `wait`; None if it is always settled
    why: Explain | None = None  # for `why`
    loop: DescribeLoop | None = None  # for `loops`; a Workload has a default
    describe: Describe = plain  # for `describe`
    dry_run: Callable[[Any, Snapshot], PodSet | None] | None = None  # the pods an apply would make


def older_hosts(level: int, snapshot: Snapshot) -> list[str]:
    """Return the members below a feature level, except those without a Node, such as witnesses."""
    members = (m for m in snapshot.list(Member) if snapshot.get(Node, "", m.metadata.name))
    return levels.lacking(level, members)
