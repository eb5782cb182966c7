"""A Compose project on a bench, which goes from version to version."""

from __future__ import annotations

from base64 import b64decode
from types import SimpleNamespace

import yaml
from attrs import evolve

from edgek.api.apps import Deployment
from edgek.api.core import Secret
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey, set_condition
from edgek.api.podspec.options import COMPOSE_PROJECT, COMPOSE_SERVICE
from edgek.api.stored import digests
from edgek.api.stored.restarts import CONFIG_HASH
from edgek.api.stored.update_record import RETRY, RETRY_UNDONE, ROLLED_BACK, update_of
from edgek.cluster.store.api import Apply
from edgek.controllers.runtime.writes import edit, put_status
from edgek.projects.updates import port_check
from edgek.projects.updates.attempts import coverage, groups, partial_points, project_attempts
from edgek.projects.updates.records import saved_config
from edgek.projects.updates.triggers import on_apply, pins
from edgek.storage.attempts import group_work as storage
from tests.support.benches.controllerkit import NODE
from tests.support.benches.groupkit import Project, database, group_policy, member
from tests.support.objects.storagekit import manifest

LABELS = {COMPOSE_PROJECT: "default"}
CONFIG = SimpleNamespace(node_name=NODE, joined=False)
OLD = {"web:1", "db:1"}
NEW = {"web:2", "db:1"}
MOVED = "sha256:" + "b" * 64


def service(name, number=1, value="a", **how):
    """Return a Secret and a Deployment, as a Compose file gives them."""
    doc = yaml.safe_load(member(name, number, **how))
    doc["metadata"] |= {"labels": LABELS, "namespace": "default"}
    template = doc["spec"]["template"]
    template["metadata"].setdefault("annotations", {})[CONFIG_HASH] = value
    template["spec"]["containers"][0]["envFrom"] = [{"secretRef": {"name": name}}]
    secret = manifest("Secret", name, meta={"labels": LABELS}, stringData={"a": value})
    return f"{secret}\n---\n{yaml.safe_dump(doc)}"


def as_writes(*texts):
    docs = (doc for text in texts for doc in yaml.safe_load_all(text))
    return [Apply(ObjectKey(d["kind"], "default", d["metadata"]["name"]), d) for d in docs]


class VersionedProject(Project):
    """A project that runs as a release left it, until `up` gives it a history."""

    def __init__(self, *services, ruled=False):
        self.started = []
        policy = group_policy(ruled=ruled, images={"follow": "Pin"})
        super().__init__(*(services or (service("db"), service("web"))), policy=policy)

    def run_pod(self, pod, **how):
        """Start the pod, and record its digest as its node would."""
        super().run_pod(pod, **how)
        image = pod.spec.containers[0].image
        self.started.append(image)
        digest = "sha256:" + image.encode().hex()
        old = self.deployment(pod.metadata.labels["app"])
        new = pins.with_pod_digests(
            old, pod, {image: (f"id-{image}", [digest])}, self.snapshot, NODE, "amd64"
        )
        self.commit(*edit(old, new))

    def up(self, *texts):
        self.started.clear()
        writes = as_writes(*texts)
        self.warnings = "\n".join(on_apply.warnings(writes, self.snapshot))
        self.commit(*on_apply.writes(writes, self.snapshot, CONFIG, by_hand=True))
        self.apply(*texts)
        self.work()
        self.work()

    def down(self):
        for name in ("web", "db"):
            self.delete(Deployment, name)
            self.settle()
        self.work()
        assert not self.running()

    def fail(self):
        self.advance(10)
        self.crash("web")
        self.work()

    def restart(self):
        def stamp(doc):
            doc["spec"]["template"]["metadata"]["annotations"][digests.RESTARTED] = str(self.now)

        self.edit(Deployment, "web", stamp)
        self.work()

    def retry(self):
        update = update_of(self.deployment("web"))
        asked = {RETRY: str(update.number) if update.state == ROLLED_BACK else RETRY_UNDONE}
        self.edit(Deployment, "web", lambda doc: doc["metadata"]["annotations"].update(asked))
        self.work()

    def value(self, name="web"):
        """Return the value of the variable that the service's pod has."""
        saved = saved_config.for_pod(self.pod_of(name), self.deployment(name), self.snapshot)
        stored = self.snapshot.get(Secret, "default", name)
        return b64decode(saved.get(stored.key, stored).data["a"]).decode()

    def digest(self):
        record = digests.record_of(self.deployment("web"))
        return digests.run_by(self.pod_of("web"), record)["web:1"][0]


DOCUMENTS = {"hostPath": {"path": "/home/pi/Documents"}}


def db(number=1, value="a"):
    return service("db", number, value, volume={"persistentVolumeClaim": {"claimName": "tables"}})


def answers(**points):
    spec = {"targets": {"selector": {}}, "restorePoints": points}
    return manifest("WorkloadPolicy", "restore-points", "edgek.dev/v1", spec=spec)


class ProjectWithHistory(VersionedProject):
    """A project with a history. Its node's snapshots fail with the marks in `failure`."""

    failure = None

    def __init__(self, *, ruled=False, **web):
        self.web = web
        super().__init__(database()[0], db(), service("web", **web), ruled=ruled)
        self.up(db())

    def edit_tag(self):
        self.up(service("web", 2, **self.web))

    def lacked(self):
        return [point.spec.lacks for point in self.snapshot.list(RestorePoint)]

    def leave_out_once(self, *names):
        occasion = coverage.next_point_id("default", self.snapshot)
        self.apply(answers(leaveOutOnce=list(names), occasion=occasion))
        self.work()

    def _turn(self):
        step = storage.step_of("default", "project", NODE, self.snapshot)
        if not (step and self.failure) or partial_points.left_out(step.attempt, self.snapshot):
            return super()._turn()
        if step.group.phase == "Fetching":
            return False
        for old in step.volumes.values():
            marks = evolve(
                groups.marks_of(old, step.group),
                problem=f"{step.group.snapshot} Stopping: the disk is full",
                scope=partial_points.coverage_id("default", self.snapshot),
                **self.failure,
            )
            self.commit(*edit(old, groups.with_marks(old, step.group, marks)))
        return True


CLOSED = "nothing listens on port 80"


def web(number, value="a"):
    secret, doc = yaml.safe_load_all(service("web", number, value))
    doc["spec"]["template"]["metadata"]["labels"][COMPOSE_SERVICE] = "web"
    return yaml.safe_dump_all([secret, doc])


class Updated(VersionedProject):
    """A project in which web:2 is on probation, and does not listen where web:1 did."""

    def __init__(self, *, ruled=False, before=lambda site: None):
        super().__init__(database()[0], db(), web(1), ruled=ruled)
        self.up(db())
        self.commit(*port_check.record(self.deployment("web"), {80}, self.snapshot))
        before(self)
        self.up(web(2))
        self.report(CLOSED)
        assert self.is_open()

    def report(self, fault):
        pod = self.pod_of("web")
        at = times.from_epoch(self.now)
        conditions = set_condition(pod.status.conditions, port_check.condition(fault), at)
        self.commit(*put_status(pod, evolve(pod.status, conditions=conditions)))
        self.settle()

    def end_run(self, name, **how):
        """The member's container ends once in this way, and runs again."""
        self.start_again(self.pod_of(name), 1)
        pod = self.pod_of(name)
        (status,) = pod.status.container_statuses
        last = evolve(status.last_state, terminated=evolve(status.last_state.terminated, **how))
        statuses = (evolve(status, last_state=last),)
        self.commit(*put_status(pod, evolve(pod.status, container_statuses=statuses)))

    def is_rewinding(self):
        return bool(project_attempts.under_way("default", self.snapshot))

    def is_open(self):
        return self.state().phase == "Probation" and not self.is_rewinding()

    def keep_crashing(self):
        self.advance(10)
        self.start_again(self.pod_of("web"), 5, waiting="CrashLoopBackOff")
        self.advance(2)
