"""Other hosts for tests: their Nodes and Members as documents, and a membership that can be told.

`Fleet` is a `Membership`: `kill`, `revive` and `leave` change its view and call the listeners.
"""

from __future__ import annotations

from collections.abc import Callable

import attrs

from edgek.api.cluster import Member
from edgek.api.core import Node, NodeStatus
from edgek.api.meta import Condition, ObjectMeta
from edgek.api.quantity import Quantity
from edgek.cluster.membership import Listener, Peer, State, View
from edgek.cluster.store.api import Create
from edgek.controllers.runtime.writes import create


def member(name: str) -> Create:
    return create(Member(metadata=ObjectMeta(name=name)))


def node(
    name: str,
    *,
    zone: str = "",
    cpu: str = "4",
    pods: str = "110",
    short: bool = False,
    **spec: object,
) -> Create:
    """A Node that its agent calls ready. `short`: of disk."""
    labels = {"kubernetes.io/hostname": name}
    if zone:
        labels["topology.kubernetes.io/zone"] = zone
    amounts = {k: Quantity.parse(v) for k, v in (("cpu", cpu), ("memory", "8Gi"), ("pods", pods))}
    ready = Condition(type="Ready", status="True", reason="AgentReady")
    disk = Condition(type="DiskPressure", status=str(short))
    told = (ready, disk) if short else (ready,)
    status = NodeStatus(capacity=amounts, allocatable=amounts, conditions=told)
    made = Node(
        metadata=ObjectMeta(name=name, labels=labels, finalizers=("edgek.dev/pods",)),
        status=status,
    )
    return create(attrs.evolve(made, spec=attrs.evolve(made.spec, **spec)))


class Fleet:
    """All members as `me` sees them."""

    def __init__(self, me: str, *others: str, clock: Callable[[], float] = lambda: 0.0) -> None:
        self._me = me
        self._clock = clock
        self._peers = {n: Peer(name=n, node_id=f"{n:0>16}"[:16]) for n in (me, *others)}
        self._listeners: list[Listener] = []
        self._view = View(me=me, peers=self._peers)

    @property
    def view(self) -> View:
        return self._view

    def listen(self, listener: Listener) -> None:
        self._listeners.append(listener)

    def add(self, name: str, **said: object) -> None:
        self._peers = {**self._peers, name: Peer(name=name, node_id=f"{name:0>16}"[:16], **said)}
        self._tell()

    def kill(self, *names: str) -> None:
        self._turn(names, State.DEAD)

    def suspect(self, *names: str) -> None:
        self._turn(names, State.SUSPECT)

    def leave(self, *names: str) -> None:
        self._turn(names, State.LEFT)

    def revive(self, *names: str) -> None:
        self._turn(names, State.ALIVE)

    def _turn(self, names: tuple[str, ...], state: State) -> None:
        changed = {n: attrs.evolve(self._peers[n], state=state) for n in names}
        self._peers = {**self._peers, **changed}
        self._tell()

    def _tell(self) -> None:
        self._view = View(me=self._me, peers=self._peers, changed_s=self._clock())
        for listener in self._listeners:
            listener(self._view)
