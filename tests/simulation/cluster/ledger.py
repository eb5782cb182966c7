"""Records what really ran and was mounted in a simulated cluster, and checks it.

    identity     no StatefulSet pod and no index of an at-most-once Job runs twice at once
    run          one schedule time makes at most one run
    completion   a Job counts no more successes than there were, and has no more than it asked for
    volumes      a claim gets one volume and a static volume one claim, or else that is reported
    data         a directory goes only after its volume has a tombstone that a person asked for, or
                 that follows a switch

`Ledger._excused` lists the cases in which no node can know better. docs/clusters.md names the same.
"""

from __future__ import annotations

from collections import defaultdict
from itertools import combinations
from typing import TYPE_CHECKING

from attrs import field, frozen

from edgek.api.cluster import Member
from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache import claims
from edgek.cluster.store.api import Bind, Create, Delete, Write
from edgek.cluster.store.layout import TOMBSTONES
from edgek.controllers.claims import replicas
from edgek.controllers.partition.home import holder_of
from edgek.controllers.settled import UNSETTLED
from edgek.controllers.workloads.statefulset_pods import is_leaving
from edgek.status.behaviours import registry as behaviours
from tests.simulation.controllers.host import Broken
from tests.simulation.storage.data import REQUEST, Mount
from tests.simulation.storage.keepers import orphans

if TYPE_CHECKING:
    from tests.simulation.cluster.agent import Agent
    from tests.simulation.cluster.pods import Container
    from tests.simulation.cluster.world import ClusterWorld

INDEX = "batch.kubernetes.io/job-completion-index"


@frozen
class Decision:
    """The circumstances in which a node bound a pod or a volume."""

    node: str
    at: float
    members: frozenset[str]
    apart: bool  # It had no stream to some host.
    seen: dict[str, int] = field(repr=False)  # its position in each log


@frozen
class Creation:
    """A person's creation of an object, as a position in its host's log."""

    origin: str
    seq: int
    at: float

    def is_in(self, seen: dict[str, int]) -> bool:
        return seen.get(self.origin, 0) >= self.seq


@frozen
class Use:
    """One run of a pod, or one volume of a claim."""

    name: str
    uid: str
    app: str  # The label that all objects of one application have.
    node: str
    decision: Decision


class Ledger:
    def __init__(self, world: ClusterWorld) -> None:
        self.world = world
        self.released: set[str] = set()  # uids of claims and volumes that a person gave up
        self.disposable: set[str] = set()  # applications whose retention policy deletes claims
        self.forced = defaultdict[str, list[float]](list)  # by application: when it was overruled
        # By application: pairs of creations of one name, of which neither knew the other.
        self.twice_created = defaultdict[str, list[tuple[Creation, Creation]]](list)
        self.store_lost: dict[str, float] = {}  # node -> when it was wiped or restored
        self.rested = 0.0  # when all stores were last equal and at rest
        self.volumes = defaultdict[str, dict[str, Use]](dict)  # claim uid -> by volume uid
        self.claims = defaultdict[str, dict[str, Use]](dict)  # volume uid -> by claim uid
        self._decisions: dict[tuple[ObjectKey, str], Decision] = {}
        self._creations = defaultdict[ObjectKey, list[Creation]](list)
        self._runs: dict[tuple[str, str], Use] = {}  # by pod uid and node
        self._successes = defaultdict[str, list[Use]](list)  # by Job uid
        self._away = defaultdict[ObjectKey, set[str]](set)  # nodes that a pod's creator missed
        self._bound: set[str] = set()  # uids of pods that some node has bound
        self._mounted: dict[str, tuple[PersistentVolume, PersistentVolumeClaim]] = {}  # by name
        self._trashed: dict[str, float] = {}  # volume uid -> when
        self._stopped: set[str] = set()  # uids of pods that were deleted before they had ended
        self._overruled: set[str] = set()  # uids of pods that a person's recovery replaced
        self._forced_out: set[str] = set()  # those of them whose node was unreachable
        self._jobs: dict[str, Job] = {}  # by uid
        self._cron_jobs: dict[str, str] = {}  # by pod uid: the uid of the CronJob that it ran for
        self.scheduled: dict[tuple[str, str], tuple[str, Use]] = {}  # (CronJob uid, Job name)

    # --- events ----------------------------------------------------------------------------------

    def created(self, agent: Agent, key: ObjectKey, app: str) -> None:
        """A person has just created the object on that host."""
        origin, seen = agent.store.replica.origin, _seen(agent)
        new = Creation(origin, seen[origin], agent.now)
        self.twice_created[app] += [(c, new) for c in self._creations[key] if not c.is_in(seen)]
        self._creations[key].append(new)

    def deleted(self, agent: Agent, obj: Object) -> None:
        """A person deletes the object on that host."""
        self.released.add(obj.metadata.uid)
        if obj.KIND == "Namespace":
            inside = agent.snapshot.list(PersistentVolumeClaim, obj.key.name)
            self.released.update(claim.metadata.uid for claim in inside)
        for pod in agent.snapshot.on_node(""):
            if pod.metadata.uid in self._bound and obj in (pod, holder_of(pod, agent.snapshot)):
                self.forced[pod.metadata.labels.get("app", "")].append(agent.now)

    def committed(self, agent: Agent, write: Write) -> None:
        self.world.data.committed(agent, write)
        if isinstance(write, Delete) and REQUEST.get() and (obj := agent.snapshot.find(write.key)):
            self.deleted(agent, obj)
        if isinstance(write, Bind):
            self._decide(agent, write.key, write.node_name)
            self._bound.add(write.uid)
        elif write.key.kind == PersistentVolume.KIND and (doc := agent.store.get(write.key)):
            claim = (doc["spec"].get("claimRef") or {}).get("uid")
            if claim and (write.key, claim) not in self._decisions:
                self._decide(agent, write.key, claim)
        elif write.key.kind == Job.KIND and isinstance(write, Create):
            agent.pump()
            self._note_job(agent.snapshot.find(write.key))
        elif write.key.kind == Pod.KIND and isinstance(write, Create):
            self._away[write.key] |= set(agent.snapshot.presence.away)
        elif write.key.kind == Pod.KIND and isinstance(write, Delete) and write.grace_s:
            self._stopped.add(write.uid)
        elif write.key.kind == Pod.KIND and isinstance(write, Delete) and REQUEST.get():
            self._overruled.add(write.uid)
            pod = agent.snapshot.find(write.key)
            if pod is not None and pod.spec.node_name in agent.snapshot.presence.away:
                # It took --force, and the other side may have replaced the pod by now.
                self._forced_out.add(write.uid)
                self.forced[pod.metadata.labels.get("app", "")].append(agent.now)

    def _decide(self, agent: Agent, key: ObjectKey, choice: str) -> None:
        members = frozenset(m.metadata.name for m in agent.snapshot.list(Member))
        linked = sum(session.ready for session in agent.exchange.sessions.values())
        apart = linked + 1 < len(self.world.staying)
        self._decisions[key, choice] = Decision(agent.name, agent.now, members, apart, _seen(agent))

    def _note_job(self, job: Object | None) -> None:
        if isinstance(job, Job):
            self._jobs[job.metadata.uid] = job

    def _use(self, agent: Agent, obj: Object, choice: str, app: str) -> Use:
        decision = self._decisions[obj.key, choice]
        return Use(obj.metadata.name, obj.metadata.uid, app, agent.name, decision)

    def started(self, agent: Agent, pod: Pod) -> None:
        identity = _identity(pod)
        if identity is None:
            return
        run = self._use(agent, pod, agent.name, pod.metadata.labels.get("app", ""))
        owner = pod.metadata.controller_ref()
        self._note_job(agent.snapshot.get(Job, pod.key.namespace, owner.name))
        job = self._jobs.get(owner.uid)
        # Only a replica makes a node wait at its boot for word of a forced recovery.
        is_unaware = run.uid in self._forced_out and not any(
            replicas.replicas_of(claim.key, agent.snapshot)
            for claim in filter(None, claims.claims_of(pod, agent.snapshot).values())
        )
        for machine in () if is_unaware else self.world.machines.values():
            for box in machine.containers.values():
                if _identity(box.pod) == identity and box.uid not in self._overruled:
                    other = self._runs[box.uid, machine.name]
                    self._once(f"identity: {identity[-1]} of {run.app} runs twice", other, run)
        self._runs[run.uid, agent.name] = run
        if job is not None and (cron := job.metadata.controller_ref()) is not None:
            self._cron_jobs[run.uid] = cron.uid
            uid, first = self.scheduled.setdefault((cron.uid, owner.name), (owner.uid, run))
            if uid != owner.uid:
                self._once(f"run: {owner.name} runs a second time", first, run)

    def succeeded(self, node: str, box: Container) -> None:
        run, owner = self._runs[box.uid, node], box.pod.metadata.controller_ref()
        every, job = self._successes[owner.uid], self._jobs.get(owner.uid)
        every.append(run)
        # A CronJob that is deleted and created again on one side of a partition is another one.
        # Each has its own run, although the two Jobs have one name and therefore one uid.
        done = [it for it in every if self._cron_jobs.get(it.uid) == self._cron_jobs.get(run.uid)]
        if job is None or len(done) <= job.spec.completions:
            return
        if job.replaces_lost_pods() and any(self._was_replaced(each, job) for each in done):
            return
        if not any(self._excused(one, other) for one, other in combinations(done, 2)):
            raise Broken(f"completion: {owner.name} succeeds too often: {done}")

    def _was_replaced(self, run: Use, job: Job) -> bool:
        """As in Kubernetes, a Job by default replaces a pod that is terminating or unreachable."""
        prefix = f"{job.metadata.name}-"
        missed = (away for key, away in self._away.items() if key.name.startswith(prefix))
        return run.uid in self._stopped or any(run.node in away for away in missed)

    def mounted(self, agent: Agent, mount: Mount) -> None:
        claim = agent.snapshot.find(mount.claim)
        volume = agent.snapshot.get(PersistentVolume, "", mount.volume)
        self.world.data.mounted(agent, mount, volume)
        self._mounted[mount.volume] = volume, claim
        ours, its = claim.metadata.uid, volume.metadata.uid
        use = self._use(agent, volume, ours, claim.metadata.labels.get("app", ""))
        if its in self.volumes[ours]:
            return
        for other in self.volumes[ours].values():
            if other.uid not in self.released and volume.epoch() == 1:
                self._once(f"volumes: {claim.metadata.name} gets a second volume", other, use)
        for uid, other in self.claims[its].items():
            if uid not in self.released:
                self._once(f"volumes: {use.name} is given to a second claim", other, use)
        self.volumes[ours][its] = self.claims[its][ours] = use

    def trashed(self, agent: Agent, name: str) -> None:
        if name not in self._mounted:
            return
        volume, claim = self._mounted.pop(name)
        uid = volume.metadata.uid
        if agent.store.disk.get(TOMBSTONES, uid.encode()) is None:
            raise Broken(f"data: {agent.name} removes {name}, which has no tombstone")
        asked = self.released & {uid, claim.metadata.uid}
        is_replaced = volume.epoch() < agent.machine.epochs.get(claim.metadata.uid, 0)
        if not (asked or is_replaced) and claim.metadata.labels.get("app") not in self.disposable:
            raise Broken(f"data: nobody deleted {claim.metadata.name}, but {name} is removed")
        self._trashed[uid] = agent.now

    def rest(self) -> None:
        """All stores are equal and at rest. Forget the claims that were lost with a store.

        Uids are derived from names, so the next claim of that name has the same uid although it is
        another claim. The lost one's directory must still be there, and be listed as an orphan.
        """
        self.rested = self.world.net.now
        agent = self.world.agents[0]
        known = {obj.metadata.uid for obj in agent.snapshot.all()}
        for claim, uses in self.volumes.items():
            for use in list(uses.values()):
                wiped = self.store_lost.get(use.decision.node, 0.0) > use.decision.at
                traced = any(u in known or agent.store.tombstoned(u) for u in (claim, use.uid))
                if not wiped or traced or use.uid in self._trashed:
                    continue
                holder = self.world.machines[use.node]
                is_there = holder.agent is not None and use.name in holder.drive.names()
                if is_there and use.name not in orphans(holder.agent):
                    raise Broken(f"data: {use.node} does not list {use.name} as an orphan")
                del uses[use.uid], self.claims[use.uid][claim]

    # --- excuses ---------------------------------------------------------------------------------

    def _once(self, what: str, first: Use, second: Use) -> None:
        if not self._excused(first, second):
            raise Broken(f"{what}: {first} and {second}")

    def _excused(self, first: Use, second: Use) -> bool:
        one, other = sorted((first.decision, second.decision), key=lambda decision: decision.at)
        nodes = {first.node, second.node, one.node, other.node}
        if any(self.store_lost.get(node, 0.0) > max(one.at, self.rested) for node in nodes):
            return True  # A node has since lost its store, or runs on an old copy of it.
        if one.node == other.node or one.at < self.rested:
            return False
        if any(self.rested < at <= other.at for at in self.forced[first.app]):
            return True  # A person replaced the home node, or deleted a pod that it had bound.
        for older, newer in self.twice_created[first.app]:
            blind = any(
                d.apart and older.is_in(d.seen) != newer.is_in(d.seen) for d in (one, other)
            )
            if blind and self.rested < newer.at <= other.at:
                return True  # The name was created on both sides of a partition.
        # Each side may have counted its majority among other members.
        return (one.apart or other.apart) and one.members != other.members

    # --- checks of what the nodes show -----------------------------------------------------------

    def check(self, agent: Agent) -> None:
        for job in agent.snapshot.list(Job):
            name, uids = job.metadata.name, [job.metadata.uid]
            if self.twice_created[name]:  # It may have survived a deletion under a new uid.
                uids = [uid for uid, each in self._jobs.items() if each.key == job.key]
            counted, real = job.status.succeeded or 0, sum(len(self._successes[u]) for u in uids)
            if counted > real:
                raise Broken(f"completion: {agent.name} counts {counted} of {real} for {name}")

    def disputed(self, agent: Agent) -> list[PersistentVolumeClaim]:
        """Return the claims that have data in two volumes, or in one that another claim has."""
        held = {volume.metadata.uid: volume for volume in agent.snapshot.list(PersistentVolume)}
        found = []
        for claim in agent.snapshot.list(PersistentVolumeClaim):
            uid = claim.metadata.uid
            used = [held[v] for v in self.volumes[uid] if v in held and v not in self.released]
            used = [volume for volume in used if not claims.is_superseded(volume, agent.snapshot)]
            taken = any(v.spec.claim_ref and v.spec.claim_ref.uid != uid for v in used)
            if (len(used) > 1 or taken) and not is_leaving(claim, agent.snapshot):
                found.append(claim)
        return found

    def check_reported(self, agent: Agent) -> None:
        """Call this when all stores are equal."""
        for claim in self.disputed(agent):
            verdict = behaviours.settled(claim, agent.snapshot, agent.wall())
            if verdict.state != UNSETTLED:
                used = list(self.volumes[claim.metadata.uid].values())
                raise Broken(f"volumes: {agent.name} does not report {claim.key}: {used}")


def _seen(agent: Agent) -> dict[str, int]:
    return {origin: at.seq for origin, at in agent.store.replica.positions().items()}


def _identity(pod: Pod) -> tuple[str, ...] | None:
    """Return what must not run twice, for a pod of a StatefulSet or a Job."""
    owner = pod.metadata.controller_ref()
    if owner is None or owner.kind not in ("StatefulSet", "Job"):
        return None
    index = pod.metadata.annotations.get(INDEX)
    if owner.kind == "Job":
        return (pod.metadata.uid,) if index is None else (owner.uid, f"index {index}")
    return (pod.metadata.name,)
