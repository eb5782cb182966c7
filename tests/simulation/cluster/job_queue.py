"""More Jobs than a simulated cluster has room for, with mixed sizes and several home nodes.

In a storm, `ledger.py` checks that none is decided twice, and `rest.py` that all finish after it.
A round in fair weather checks more:

    order        a Job passes only earlier ones that are larger
    reserved     and not on the host where the first of them lacks least, or did when it was
                 nominated
    starved      all finish in time, and no Job starts while a Deployment's pod waits
    room         no host is given more than it has
    twice        no pod is bound twice
    status       no host tells a problem, or more than one line about the queue
"""

from contextlib import suppress
from random import Random

from edgek.api.apps import Deployment
from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job
from edgek.cluster.store.api import Bind, PutStatus
from edgek.controllers.scheduler.priority import is_of_job
from edgek.controllers.scheduling.demand import demand, room
from edgek.controllers.settled import UNSETTLED
from edgek.errors import EdgekError
from edgek.status.behaviours import registry as behaviours
from tests.simulation.cluster import manifests, released
from tests.simulation.cluster.operators import AT_MOST_ONCE
from tests.simulation.controllers.host import Broken

APP, SERVICE = "lab", "labweb"
SHARE = 0.04  # of a storm's acts come with a file of Jobs
SMALL, LARGE = "1800m", "2900m"  # Of a host's 4 CPUs, each leaves room for the Deployment's pod.
HEARD_S = 2.0  # In fair weather, a write is everywhere by then.
DRAIN_S = 1500.0
LOOK_S = 10.0


def requesting(doc, cpu):
    doc["spec"]["template"]["spec"]["containers"][0]["resources"] = {"requests": {"cpu": cpu}}
    return doc


def _emptiest(snapshot, pod):
    """Return the host with the most free processors before this pod, of those that fit LARGE."""

    def left(node, counts):
        return room(node, filter(counts, snapshot.on_node(node.key.name))).left("cpu")

    large = int(LARGE.removesuffix("m"))
    nodes = (n for n in snapshot.list(Node) if left(n, lambda p: not is_of_job(p)) >= large)
    return max(nodes, key=lambda node: left(node, lambda p: p.key != pod.key)).key.name


class JobQueue:
    def __init__(self, world, seed):
        """With an odd seed, at least one host runs a release's scheduler."""
        self._world, self._rng = world, Random(f"queue {seed}")
        self._is_fair = False
        self._unstarted = []  # the names of a round's Jobs, in the order in which they were applied
        self._sizes = {}  # their requests
        self.passes = 0  # how often a Job started before an earlier one
        self._bound = {}  # the pods of a round with their nodes, by uid
        self.longest = 0  # the most pods that were seen waiting
        if (commit := released.of_seed(seed)) and not any(m.release for m in world.staying):
            self._rng.choice(world.staying).release = commit
        for agent in world.agents:
            self.started(agent)

    def started(self, agent):
        if commit := agent.machine.release:
            scheduler = released.module(commit, "controllers.scheduler.controller")
            (loop,) = (loop for loop in agent.loops if loop.controller.name == "scheduler")
            loop.controller = scheduler.make(agent.name)
            loop._kinds = {cls.KIND: keys for cls, keys in loop.controller.watches.items()}

    def act(self):
        if self._world.agents and self._rng.random() < SHARE:
            with suppress(EdgekError):
                self._submit(self._rng.choice(self._world.agents))

    def _submit(self, agent):
        """Apply more than the cluster can run at once. The names do not tell the order."""
        sizes = [LARGE, *[SMALL] * (2 * len(self._world.staying) - 1)]
        self._rng.shuffle(sizes)
        for cpu in sizes:
            doc = manifests.job(APP, completionMode="Indexed", **AT_MOST_ONCE)
            doc["spec"] |= {"completions": 1, "parallelism": 1}
            doc["metadata"]["name"] = f"{APP}{self._rng.getrandbits(32):x}"
            self._world.operators.apply(agent, requesting(doc, cpu))
            self._unstarted.append(doc["metadata"]["name"])
            self._sizes[doc["metadata"]["name"]] = int(cpu.removesuffix("m"))

    def round(self):
        """Call this at rest."""
        world = self._world
        self._unstarted, self._bound, self._is_fair = [], {}, True
        for agent in self._rng.sample(world.agents, min(3, len(world.agents))):
            self._submit(agent)
            world.net.run(HEARD_S)
        for image in ("img:1", "img:2"):
            doc = manifests.deployment(SERVICE, APP, image)
            del doc["spec"]["template"]["spec"]["volumes"]
            world.operators.apply(agent, requesting(doc, "1100m"))
            self._watch()
        end = world.net.now + DRAIN_S
        while left := [j.key.name for j in agent.snapshot.list(Job) if not j.status.succeeded]:
            if world.net.now > end:
                raise Broken(f"starved: {left} have not finished after {DRAIN_S} s")
            self._watch()
        self._is_fair = False
        self.clear()

    def clear(self):
        """Delete what has run, so that a long life does not grow slow."""
        agent = self._world.agents[0]
        for obj in (*agent.snapshot.list(Job), *agent.snapshot.list(Deployment)):
            if obj.metadata.labels.get("app") == APP:
                self._world.operators.delete(agent, obj)
        self._world.net.run(LOOK_S)

    def _watch(self):
        agent = self._rng.choice(self._world.agents)
        self.longest = max(self.longest, len(agent.snapshot.on_node("")))
        every = behaviours.summary(agent.snapshot, agent.wall()).causes
        causes = [cause for cause in every if cause.key.kind == Job.KIND]
        if any(c.state == UNSETTLED for c in causes) or sum("turn" in c.reason for c in causes) > 1:
            raise Broken(f"status: {agent.name} tells {causes}")
        self._world.net.run(LOOK_S)

    def committed(self, agent, write):
        is_ours = write.key.name.startswith(APP) and not write.key.name.startswith(SERVICE)
        if self._is_fair and is_ours and isinstance(write, Bind):
            self._check_bind(agent, agent.snapshot.find(write.key), write.node_name)
        if self._is_fair and is_ours and isinstance(write, PutStatus):
            pod, node = agent.snapshot.find(write.key), write.status.get("nominatedNodeName")
            is_new = node and node != pod.status.nominated_node_name
            if is_new and node != _emptiest(agent.snapshot, pod):
                raise Broken(f"reserved: {agent.name} nominates {pod.key} for {node}")

    def _check_bind(self, agent, pod, node):
        if pod.metadata.uid in self._bound:
            raise Broken(f"twice: {agent.name} binds {pod.key} again")
        self._bound[pod.metadata.uid] = pod, node
        name, earlier = pod.metadata.controller_ref().name, []
        if name in self._unstarted:
            earlier = self._unstarted[: self._unstarted.index(name)]
            self._unstarted.remove(name)
        if any(self._sizes[other] <= demand(pod)["cpu"] for other in earlier):
            raise Broken(f"order: {agent.name} starts {name} before {earlier}")
        nominated = {each.status.nominated_node_name for each in agent.snapshot.on_node("")}
        if earlier and node in (nominated - {None} or {_emptiest(agent.snapshot, pod)}):
            raise Broken(f"reserved: {agent.name} puts {name} on {node} before {earlier}")
        self.passes += bool(earlier)
        for waiting in filter(podstate.is_active, agent.snapshot.on_node("")):
            if waiting.key.name.startswith(SERVICE):
                raise Broken(f"starved: {agent.name} starts {name} while {waiting.key} waits")
        exited = self._world.machines[node].exited
        there = (p for uid, (p, n) in self._bound.items() if n == node and uid not in exited)
        if room(agent.snapshot.get(Node, "", node), there).left("cpu") < 0:
            raise Broken(f"room: {agent.name} puts {name} on {node}, which is full")
