"""A workload under a rollback policy on one host, and the ways in which its pods fail."""

from edgek.api.meta import ObjectKey
from edgek.api.pod import ContainerState, ContainerStateWaiting, ContainerStatus
from edgek.api.stored.update_record import update_of
from tests.support.benches.controllerkit import controllers, facts
from tests.support.benches.historykit import HistoryBench
from tests.support.objects.storagekit import manifest, pod_spec

PROBATION_S, DEADLINE_S = 60, 120


def rollback_policy(**more):
    rollback = {"probation": f"{PROBATION_S}s", "deadline": f"{DEADLINE_S}s", **more}
    spec = {"targets": {"selector": {}}, "rollback": rollback}
    return manifest("WorkloadPolicy", "updates", "edgek.dev/v1", spec=spec)


def version(number, kind="Deployment", claims=(), env_from=(), **spec):
    """The workload web with the image img:NUMBER."""
    values = (
        {"envFrom": [{"configMapRef": {"name": name}} for name in env_from]} if env_from else {}
    )
    pod = pod_spec(*claims, containers=[{"name": "c", "image": f"img:{number}", **values}])
    labels = {"app": "web"}
    spec |= {"selector": {"matchLabels": labels}}
    spec |= {"template": {"metadata": {"labels": labels}, "spec": pod}}
    return manifest(kind, "web", "apps/v1", spec=spec)


def wait_for(bench, pod, reason, message="", **facts):
    waiting = ContainerStateWaiting(reason=reason, message=message, facts=facts)
    state = ContainerState(waiting=waiting)
    statuses = (ContainerStatus(name="c", state=state),)
    bench._status(pod, ready=False, phase="Pending", container_statuses=statuses)


class Rollouts(HistoryBench):
    """Version 1 has passed its probation."""

    def __init__(self, kind="Deployment", *before, policy=None, **spec):
        super().__init__()
        self.kind, self.spec, self.output = kind, spec, ""
        self.controllers = controllers(
            self.config, facts(), self.board, log_end=lambda pod, container: self.output
        )
        self.boot()
        self.apply(*before, policy or rollback_policy(), version(1, kind, **spec))
        self.run_all()
        self.advance(PROBATION_S + 1)

    @property
    def web(self):
        return self.snapshot.find(ObjectKey(self.kind, "default", "web"))

    @property
    def update(self):
        return update_of(self.web)

    def images(self):
        return {pod.spec.containers[0].image for pod in self.live()}

    def start(self, number):
        """Apply a version, and return its first pod, which has not started."""
        self.apply(version(number, self.kind, **self.spec))
        return self.first_pod(number)

    def first_pod(self, number):
        for _ in range(3):
            self.settle()
            self.finish_deletions()
        return next(p for p in self.live() if p.spec.containers[0].image == f"img:{number}")

    def crash(self, pod):
        """Its container exits twice."""
        self.run_pod(pod)
        self.start_again(pod, 1)
        self.start_again(pod, 1, waiting="CrashLoopBackOff")
        self.settle()
