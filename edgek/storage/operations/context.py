"""What an operation needs of this node, and how it lists what all members have."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Protocol

import trio

from edgek.api.answers.copies import Silent
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Document, Store
from edgek.config import Config
from edgek.controllers.admission.batch import Batch
from edgek.errors import BadRequest, EdgekError
from edgek.storage.programs import Start
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.util import progress

if TYPE_CHECKING:
    from edgek.cluster.security.authority import Authority
    from edgek.controllers.access.authorizer import Rights
    from edgek.storage.replicas.task import Replicas

ANSWER_S = 25.0  # without any progress; a sleeping disk must spin up.
AT_ONCE_MAX = 16  # members asked at a time

Items = list[Document]
type Ask[T] = Callable[[], Awaitable[list[T]]]  # for one node's part of a list; raises EdgekError
Others = Mapping[str, Ask[Any]]  # by the name of each other member; its items are decoded JSON


class Programs(Protocol):
    @property
    def start_as_root(self) -> Start: ...


class Cluster(Protocol):
    def describe(self) -> Document:
        """Return the cluster's id and members, as this node sees them."""

    def authority(self) -> Authority:
        """Return the cluster's certificate authority."""


class Context(Protocol):
    """The part of `edgek.server.context.Context` that operations use."""

    @property
    def config(self) -> Config: ...
    @property
    def store(self) -> Store: ...
    @property
    def cache(self) -> Cache: ...
    @property
    def cluster(self) -> Cluster | None: ...
    @property
    def pod_io(self) -> Programs:
        """The part of the agent that starts programs as root of the containers' user namespace."""

    @property
    def volumes(self) -> Callable[[], Awaitable[NodeVolumes]] | None: ...
    @property
    def rights(self) -> Rights | None: ...
    def replicas(self) -> Replicas | None: ...
    def now(self) -> float: ...


def admission(context: Context, rights: Rights | None, documents: Iterable[object] = ()) -> Batch:
    """Return a batch that admits objects for a client with these rights."""
    return Batch(context.store, context.config, context.cache, documents, rights=rights)


def is_administrator(context: Context) -> bool:
    return context.rights is None or context.rights.is_administrator


async def node_volumes(context: Context) -> NodeVolumes:
    """Return this node's volumes once the agent has started. Raises BadRequest on a witness."""
    if context.volumes is None:
        raise BadRequest("this host is a witness: it runs no pods and has no volumes")
    return await context.volumes()


async def gather[T](
    context: Context, own: Ask[T], others: Mapping[str, Ask[T]], late: str = "it did not answer"
) -> tuple[list[T], list[Silent]]:
    """Return the items of all nodes, and the nodes that gave no answer. `late` is the reason for a
    node that does not answer in time."""
    asks = {context.config.node_name: own, **others}
    away = context.cache.snapshot.presence.away
    silent = {node: "it is unreachable" if node in away else late for node in asks}
    items = list[T]()
    room = trio.Semaphore(AT_ONCE_MAX)

    async def ask(node: str) -> None:
        """Collect one node's items, or note why it gave none."""
        try:
            async with room:
                with _move_on_when_silent():
                    items.extend(await asks[node]())
                    del silent[node]
        except EdgekError as error:
            silent[node] = error.message

    async with trio.open_nursery() as nursery:
        for node in silent.keys() - set(away):
            nursery.start_soon(ask, node)
    return items, [{"node": node, "message": why} for node, why in sorted(silent.items())]


@contextmanager
def _move_on_when_silent() -> Iterator[None]:
    """Cancel the block after ANSWER_S in which it has reported no work, such as measuring."""

    def renew() -> None:
        limit.deadline = math.inf if steps else trio.current_time() + ANSWER_S

    with trio.move_on_after(ANSWER_S) as limit, progress.followed(renew) as steps:
        yield
