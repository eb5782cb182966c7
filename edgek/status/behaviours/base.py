"""The types that describe a kind's behaviour."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.kinds.node import Node
from edgek.api.meta import Object
from edgek.api.remedies.steps import Step
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import Judge
from edgek.status.explain.dry_run import PodSet
from edgek.status.explain.why import Explain
from edgek.status.printers.describe import Describe, all_fields
from edgek.status.printers.tables import Column
from edgek.util.classes import frozen

if TYPE_CHECKING:
    from edgek.status.explain.ahead import May
    from edgek.status.explain.loops import DescribeLoop

UPGRADE = Step("upgrade edgek there")  # on the hosts of `older_hosts`


@frozen(kw_only=True)
class Behaviour:
    kind: type[Object]
    columns: tuple[Column, ...]  # for `get`
    # The same columns for a server, if some of their cells depend on other objects or on
    # what the reader may see.
    live_columns: Callable[[Snapshot, May], tuple[Column, ...]] | None = None
    settled: Judge | None = None  # for `status` and `wait`; None if it is always settled
    why: Explain | None = None  # for `why`
    loop: DescribeLoop | None = None  # for `loops`; a Workload has a default
    describe: Describe = all_fields  # for `describe`
    dry_run: Callable[[Any, Snapshot], PodSet | None] | None = None  # the pods an apply would make


def older_hosts(level: int, snapshot: Snapshot) -> list[str]:
    """Return the members below a feature level, except those without a Node, such as witnesses."""
    members = (m for m in snapshot.list(Member) if snapshot.get(Node, "", m.metadata.name))
    return levels.lacking(level, members)
