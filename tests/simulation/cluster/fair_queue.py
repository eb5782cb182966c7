"""Five namespaces share three hosts, and their Jobs have different home nodes.

Two run sweeps that fill the hosts. The third has a Job that does not end, so that it never uses
nothing, and two that each need a whole host. The others bring a short Job and a bare pod.

    share        no pod gets room that a pod of a namespace with less use could have, unless it is
                 nominated for that host
    starved      a namespace that waits gets a start before the others have had PASSES_MAX, or
                 SHORT_PASSES_MAX if it uses nothing
    nominations  a namespace does not keep two
    order        members that have the same pods have the same queue
    preempted    no pod is deleted
    stuck        pods keep starting until all have finished

Beside a member of the previous release, only the last three hold, and nothing is nominated.
"""

from collections import Counter
from random import Random

from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job
from edgek.api.pod import Pod
from edgek.cluster.store.api import Bind, Delete
from edgek.controllers.scheduler.queue import Queue
from edgek.controllers.scheduling.demand import demand, room
from tests.simulation.cluster import manifests
from tests.simulation.cluster.job_queue import APP, HEARD_S, JobQueue, requesting
from tests.simulation.controllers.host import Broken

ENDLESS = "endless"  # the name of the Job whose pod the test keeps running
SWEEP = 40  # pods in each
PASSES_MAX = 40  # Twelve slots see about 25 starts while the longest pod runs.
SHORT_PASSES_MAX = 5  # one for each nomination, and those that were under way
STILL_S = 60.0  # without a start
LOOK_S = 3.0


class FairQueue(JobQueue):
    def __init__(self, world, seed):
        super().__init__(world, seed)
        self._rng = Random(f"fair queue {seed}")
        self.has_release = any(machine.release for machine in world.staying)
        self.nominated = set()  # the namespaces that were seen with a nomination
        self.compared = 0  # how often all members had the same pods, and some waited
        self._started_at = 0.0
        self._passed = Counter()  # by namespace, the starts of others since its own last one
        self._with_two = set()  # the namespaces that had two nominations at the last look

    def round(self):
        world, homes = self._world, self._rng.sample(self._world.agents, 3)
        homes.sort(key=lambda agent: bool(agent.machine.release))  # It gets the younger sweep.
        for name in ("ann", "bob", "big", "late", "bare"):
            meta = {"name": name, "labels": {"app": APP}}
            self._apply(homes[0], {"apiVersion": "v1", "kind": "Namespace", "metadata": meta})
        self._apply(homes[0], _job("big", ENDLESS, "3"))
        self._apply(homes[1], _job("ann", "sweep", "1", SWEEP))
        self._apply(homes[2], _job("bob", "sweep", "1", SWEEP))
        later = [_job("big", "large1", "4"), _job("big", "large2", "4")]
        later += [_job("late", "short", "1"), _bare_pod("bare")]
        for doc in self._rng.sample(later, len(later)):
            self._apply(self._rng.choice(homes), doc)
            self._look()
        while left := self._unfinished():
            if world.net.now > self._started_at + STILL_S:
                raise Broken(f"stuck: {left} wait, and nothing has started for {STILL_S} s")
            self._look()

    def _apply(self, agent, doc):
        self._world.operators.apply(agent, doc)
        self._world.net.run(HEARD_S)

    def _unfinished(self):
        snapshot = self._world.agents[0].snapshot
        left = [job for job in snapshot.list(Job) if not job.status.completion_time]
        left += filter(podstate.is_active, snapshot.list(Pod, "bare"))
        return [str(each.key) for each in left if each.key.name != ENDLESS]

    def _look(self):
        self._world.net.run(LOOK_S)
        views = [agent.snapshot for agent in self._world.agents]
        waiting = views[0].on_node("")
        counts = Counter(pod.key.namespace for pod in waiting if pod.status.nominated_node_name)
        self.nominated |= counts.keys()
        with_two = {namespace for namespace, count in counts.items() if count > 1}
        if with_two & self._with_two:
            raise Broken(f"nominations: {counts}")
        self._with_two = with_two
        if waiting and all(_pods(view) == _pods(views[0]) for view in views):
            self.compared += 1
            if len({tuple(Queue(view).turns) for view in views}) > 1:
                raise Broken("order: members with the same pods have different queues")

    def committed(self, agent, write):
        if isinstance(write, Delete) and write.key.kind == Pod.KIND:
            raise Broken(f"preempted: {agent.name} deletes {write.key}")
        if isinstance(write, Bind):
            self._started_at = self._world.net.now
        if isinstance(write, Bind) and not self.has_release:
            self._check_bind(agent, agent.snapshot.find(write.key), write.node_name)

    def _check_bind(self, agent, pod, node):
        """The agent's snapshot is still the one from which it has decided."""
        snapshot, own, use = agent.snapshot, pod.key.namespace, Counter()
        for each in filter(podstate.is_active, snapshot.list(Pod)):
            use[each.key.namespace] += demand(each)["cpu"] if each.spec.node_name else 0
        free = room(snapshot.get(Node, "", node), snapshot.on_node(node)).left("cpu")
        others = [each for each in snapshot.on_node("") if each.key.namespace != own]
        for other in () if pod.status.nominated_node_name == node else others:
            if use[other.key.namespace] < use[own] and demand(other)["cpu"] <= free:
                raise Broken(f"share: {agent.name} starts {pod.key} before {other.key}, at {use}")
        del self._passed[own]
        for namespace in {other.key.namespace for other in others}:
            self._passed[namespace] += 1
            is_new = namespace in ("late", "bare")
            if self._passed[namespace] > (SHORT_PASSES_MAX if is_new else PASSES_MAX):
                raise Broken(f"starved: {self._passed[namespace]} pods have passed {namespace}")


def _pods(snapshot):
    return {pod.key: (pod.spec.node_name, pod.status.phase) for pod in snapshot.list(Pod)}


def _job(namespace, name, cpu, count=1):
    doc = requesting(manifests.job(APP, completionMode="Indexed"), cpu)
    doc["metadata"] |= {"name": name, "namespace": namespace}
    doc["spec"] |= {"completions": count, "parallelism": min(count, 14)}
    return doc


def _bare_pod(namespace):
    job = _job(namespace, "once", "1")
    spec = job["spec"]["template"]["spec"]
    return {"apiVersion": "v1", "kind": "Pod", "metadata": job["metadata"], "spec": spec}
