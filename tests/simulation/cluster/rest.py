"""When is a simulated cluster at rest? Pure looks at its stores, containers and controllers."""

from __future__ import annotations

from typing import TYPE_CHECKING

from edgek.api import indexset
from edgek.api.apps import Deployment, EndpointSlice, ReplicaSet
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.daemonset import DaemonSet
from edgek.api.kinds.job import Job, indexes_of
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.pod import Pod
from edgek.controllers import settled
from edgek.status.behaviours import registry as behaviours
from tests.support.cluster.replicas import dump

if TYPE_CHECKING:
    from tests.simulation.cluster.agent import Agent
    from tests.simulation.cluster.world import ClusterWorld


def positions(world: ClusterWorld) -> list[dict[str, tuple[int, bytes]]]:
    """How far each store is with each log."""
    return [
        {o: (p.seq, p.head) for o, p in a.store.replica.positions().items()} for a in world.agents
    ]


def equal(world: ClusterWorld) -> bool:
    at = positions(world)
    if any(p != at[0] for p in at):
        return False
    first, *rest = (_shown(a) for a in world.agents)
    return all(shown == first for shown in rest)


def _shown(agent: Agent) -> list[tuple[bytes, bool, str]]:
    """Everything in its store but tombstones, of which each collects the oldest by itself."""
    return [item for item in dump(agent.store) if not item[2].startswith("Tombstone(")]


def at_rest(world: ClusterWorld) -> str:
    """Why it is not; "" if it is. The cheap questions first."""
    for agent in world.agents:
        if agent.watch._buffer:
            return f"{agent.name} lags behind its store"
        if agent.cache.presence.replaying:  # It would do those peers' work beside them.
            return f"{agent.name} takes {sorted(agent.cache.presence.replaying)} to be catching up"
    for agent in world.agents:
        reason = _counts(agent) or _settled(agent)
        if reason:
            return f"{agent.name}: {reason}"
    reason = _containers(world)
    if reason:
        return reason
    at = positions(world)
    if any(p != at[0] for p in at):
        told = [{o: s for o, (s, _) in p.items()} for p in at]
        return (
            f"stores are not equal: {dict(zip([a.name for a in world.agents], told, strict=True))}"
        )
    return "" if equal(world) else "stores have the same logs and other contents"


def _settled(agent: Agent) -> str:
    answer = behaviours.summary(agent.snapshot, agent.wall())
    return "" if answer.state == settled.SETTLED else f"{answer.state}: {answer.reason}"


def _counts(agent: Agent) -> str:
    for d in agent.snapshot.list(Deployment, "default"):
        pods = [
            p
            for rs in agent.snapshot.owned(ReplicaSet, d.metadata.uid or "")
            for p in agent.snapshot.owned(Pod, rs.metadata.uid or "")
        ]
        ready = [p for p in pods if podstate.is_ready(p) and podstate.is_active(p)]
        if not len(pods) == len(ready) == d.spec.replicas:
            return f"{d.metadata.name}: {len(ready)} of {len(pods)} ready, {d.spec.replicas} asked"
    return _other_workloads(agent) or _endpoints(agent)


def _other_workloads(agent: Agent) -> str:
    snapshot = agent.snapshot
    asked = [(each, each.spec.replicas) for each in snapshot.list(StatefulSet)]
    asked += [(each, len(agent.world.staying)) for each in snapshot.list(DaemonSet)]
    for each, count in asked:
        pods = snapshot.owned(Pod, each.metadata.uid or "")
        ready = sum(podstate.is_ready(p) and podstate.is_active(p) for p in pods)
        if not len(pods) == ready == count:
            return f"{each.key}: {ready} of {len(pods)} ready, {count} asked"
    for job in snapshot.list(Job):
        given_up = indexset.parse(job.status.failed_indexes or "").bit_count()
        if (job.status.succeeded or 0) + given_up < indexes_of(job.spec).bit_count():
            return f"{job.key}: {job.status}"
    return ""


def _endpoints(agent: Agent) -> str:
    for s in agent.snapshot.list(EndpointSlice, "default"):
        app = s.metadata.labels.get("kubernetes.io/service-name")
        told = {a for e in s.endpoints if e.conditions.ready for a in e.addresses}
        real = {
            p.status.pod_ip
            for p in agent.snapshot.list(Pod, "default")
            if p.metadata.labels.get("app") == app and podstate.is_ready(p)
        }
        if told - real:
            return f"endpoints of {app} are {sorted(told)}, pods are at {sorted(map(str, real))}"
    return ""


def _containers(world: ClusterWorld) -> str:
    """What runs is what the store says runs."""
    agent = world.agents[0]
    pods = [p for p in agent.snapshot.list(Pod) if not podstate.is_terminal(p)]
    said = {p.metadata.uid: p.spec.node_name for p in pods}
    runs = {u: m.name for m in world.machines.values() for u in m.containers}
    return "" if said == runs else f"containers {runs}, pods {said}"
