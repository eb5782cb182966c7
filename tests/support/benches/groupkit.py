"""A project on one host whose members update as one, with a node that does its part at once."""

from attrs import evolve

from edgek.api.apps import Deployment
from edgek.api.podspec.options import DEPENDS_ON
from edgek.api.stored.decisions import ACCEPTED
from edgek.api.stored.update_record import update_of
from edgek.controllers.findings import top_workload
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.pods.options import gate
from edgek.projects.updates.attempts import group_state, groups
from edgek.projects.updates.leaders import group_pods
from edgek.storage.attempts import group_work as storage
from tests.support.benches.controllerkit import NODE
from tests.support.benches.historykit import HistoryBench
from tests.support.benches.rollbackkit import DEADLINE_S, PROBATION_S
from tests.support.objects.storagekit import manifest


def group_policy(*, ruled=True, **more):
    rule = {"probation": f"{PROBATION_S}s", "deadline": f"{DEADLINE_S}s", "data": "Restore"}
    spec = {"targets": {"selector": {}}, "together": True, **more}
    spec |= {"rollback": rule} if ruled else {}
    return manifest("WorkloadPolicy", "project", "edgek.dev/v1", spec=spec)


def member(name, number=1, *, needs="", volume=None, at="/data", kind="Deployment", **mount):
    """`needs` is like "db=healthy"."""
    container = {"name": name, "image": f"{name}:{number}"}
    pod, meta = {"containers": [container]}, {"labels": {"app": name}}
    if volume:
        pod["volumes"] = [{"name": "data", **volume}]
        container["volumeMounts"] = [{"name": "data", "mountPath": at, **mount}]
    if needs:
        meta["annotations"] = {DEPENDS_ON: f"{name}:{needs}"}
    spec = {"template": {"metadata": meta, "spec": pod}}
    if kind == "Job":
        pod["restartPolicy"] = "Never"
        return manifest(kind, f"{name}-{number}", "batch/v1", spec={**spec, "backoffLimit": 0})
    spec |= {"selector": {"matchLabels": meta["labels"]}, "strategy": {"type": "Recreate"}}
    return manifest(kind, name, "apps/v1", spec=spec)


def database(number=1):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = manifest("PersistentVolumeClaim", "tables", "v1", spec=spec)
    return claim, member("db", number, volume={"persistentVolumeClaim": {"claimName": "tables"}})


class Project(HistoryBench):
    def __init__(self, *manifests, policy=None):
        super().__init__()
        self.steps = []  # the phases in which the node took or restored a snapshot
        self.sick = set()  # images that never become ready
        self.apply(policy or group_policy(), *manifests)
        self.work(PROBATION_S + 1)

    def work(self, seconds=5):
        for passed in (0, 3, seconds - 3):
            self.advance(passed)
            while self._turn():
                self.settle()

    def _turn(self):
        if step := storage.step_of("default", "project", NODE, self.snapshot):
            self.steps.append(step.group.phase)
            for old in step.volumes.values():
                new = storage._with_snapshot(old, step.group, self.now)
                if step.group.phase != "Stopping":
                    marks = evolve(groups.marks_of(old, step.group), snapshots=())
                    new = groups.with_marks(old, step.group, marks)
                self.commit(*edit(old, new))
            return True
        if self.live() != list(self.pods()):
            self.finish_deletions()
            return True
        for pod in self.live():
            if pod.status.phase == "Pending" and pod.spec.node_name and not self.why_held(pod):
                image = pod.spec.containers[0].image
                self.run_pod(pod, ready=image not in self.sick)
                return True
        return False

    def why_held(self, pod):
        held = group_pods.why_held(pod, top_workload(pod, self.snapshot), self.snapshot)[0]
        return held or "".join(gate.unmet(pod, self.snapshot).values())

    def state(self, name="web"):
        return group_state.state_of(self.snapshot.get(Deployment, "default", name), self.snapshot)

    def running(self):
        return {p.spec.containers[0].image for p in self.live() if p.status.phase == "Running"}

    def pod_of(self, name):
        return next(pod for pod in reversed(self.live()) if pod.metadata.labels["app"] == name)

    def accept(self, name="web"):
        old = self.snapshot.get(Deployment, "default", name)
        self.commit(*edit(old, with_annotations(old, {ACCEPTED: str(update_of(old).number)})))
        self.work()

    def crash(self, name):
        """Its container exits twice."""
        self.start_again(self.pod_of(name), 1)
        self.start_again(self.pod_of(name), 1, waiting="CrashLoopBackOff")
        self.settle()
