"""Writes a backlog that takes a simulated host a while to receive over a slow link."""

from collections.abc import Iterator
from contextlib import contextmanager

from edgek.api.meta import Object, ObjectKey
from edgek.cluster.store import history
from edgek.cluster.store.api import Create, Delete
from tests.simulation.cluster.agent import Agent, Machine
from tests.simulation.cluster.operators import _admit
from tests.simulation.cluster.world import ClusterWorld, small_limits

BYTES_PER_S = 8_000
PATIENCE_S = 3000.0


@contextmanager
def whole_logs() -> Iterator[None]:
    """With short logs, a host would get a snapshot and no history."""
    with small_limits():
        history.REPLICATION_LOG_KEPT = history.FOREIGN_LOG_KEPT_MIN = 8192
        yield


def create(agent: Agent, kind: str, name: str, owner: Object | None = None, **body: object) -> str:
    meta = {"name": name, "namespace": "default"}
    if owner is not None:
        named = {"kind": owner.KIND, "name": owner.key.name, "uid": owner.metadata.uid}
        meta["ownerReferences"] = [{"apiVersion": "v1", "controller": True, **named}]
    doc = _admit(agent, {"apiVersion": "v1", "kind": kind, "metadata": meta, **body}, None)
    (written,) = agent.commit(Create(ObjectKey(kind, "default", name), doc), who="person")
    return written.doc["metadata"]["uid"]


def create_pod(agent: Agent, name: str, node: str) -> str:
    spec = {"nodeName": node, "containers": [{"name": "c", "image": "img:1"}]}
    return create(agent, "Pod", name, spec=spec)


def delete_pod(agent: Agent, name: str) -> None:
    agent.commit(Delete(ObjectKey("Pod", "default", name)), who="person")


def write_much(agent: Agent, name: str, seconds: int, owner: Object | None = None) -> None:
    """Write what takes that long on the slow link. With `owner`, it is a controller's work."""
    for number in range(seconds // 5):
        text = agent.world.rng.randbytes(5 * BYTES_PER_S // 2).hex()
        create(agent, "ConfigMap", f"{name}-{number}", owner, data={"text": text})


def until(world: ClusterWorld, holds) -> None:
    assert world._within(PATIENCE_S, holds), "\n".join(world.log)


def has_pod(machine: Machine, name: str) -> bool:
    return machine.agent.store.get(ObjectKey("Pod", "default", name)) is not None


def has_received(machine: Machine) -> bool:
    sessions = machine.agent.exchange.sessions.values()
    return any(session.counters.entries_new > 2 for session in sessions)
