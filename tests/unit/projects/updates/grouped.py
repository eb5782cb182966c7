"""Projects that update as one, with snapshots, restore points or a history."""

from __future__ import annotations

from attrs import evolve

from edgek.api.codec import unstructure
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ImageVersion, RestorePoint
from edgek.api.relations.revisions import RESTORE_DATA
from edgek.api.stored import digests
from edgek.api.stored.group_record import PROJECT, STOPPING, UNDO
from edgek.api.stored.update_record import update_of
from edgek.cluster.cache.update_marks import Taken
from edgek.cluster.store.api import Replace
from edgek.controllers.admission import chain
from edgek.controllers.admission.request import AdmissionRequest
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import losses
from edgek.projects.updates import history
from edgek.projects.updates.attempts import coverage, groups, partial_points, project_attempts
from edgek.projects.updates.points import new_points, point_requests, point_steps
from edgek.projects.updates.records import versions
from edgek.storage.attempts.group_work import step_of
from tests.support.benches.controllerkit import NODE
from tests.support.benches.groupkit import Project, database, member

OLD = {"web:1", "db:1"}


def web(number, **more):
    return member("web", number, **{"needs": "db=healthy", **more})


def on_probation(*more, **how):
    bench = Project(*database(), web(1, **how))
    bench.apply(web(2, **how), *more)
    bench.work()
    assert bench.state().phase == "Probation"
    return bench


def take(bench, name, digit):
    old = bench.deployment(name)
    bench.commit(*edit(old, digests.taken(old, {f"{name}:1": "sha256:" + digit * 64}, NODE)))
    bench.work()


def taken(bench, name):
    return bench.pod_of(name).metadata.annotations.get(digests.STAMP, " ")[-1]


def undo(bench, name="web", *, rights=None, change=lambda new: new):
    old = bench.deployment(name)
    new = change(with_annotations(old, {RESTORE_DATA: str(update_of(old).number)}))
    request = AdmissionRequest(unstructure(new), unstructure(old), bench.snapshot, rights=rights)
    bench.commit(Replace(old.key, chain.run(request, [chain.undo_with_data]).doc, base=request.old))
    bench.work()
    return bench.deployment(name).metadata.annotations[UNDO].partition(" ")[2]


NEW = {"db:1", "web:2"}


class WithPoints(Project):
    def __init__(self, *manifests, policy=None):
        self.fails_in = ""  # the phase in which the node cannot do its part of a restore
        self.restored = []  # the targets
        self.is_removed = None  # The node finds the claim's folder removed.
        super().__init__(*manifests, policy=policy)

    def _turn(self):
        steps = (step_of("default", policy, NODE, self.snapshot) for policy in (PROJECT, "project"))
        step = next(filter(None, steps), None)
        writes = self._writes_of(step) if step else ()
        if writes:
            self.commit(*writes)
        return bool(writes) or super()._turn()

    def _writes_of(self, step):
        group = step.group
        volume = step.volumes["tables"]
        marks = groups.marks_of(volume, group)
        if group.target and group.phase == self.fails_in and not group.discards:
            problem = f"{group.snapshot} {group.phase}: the disk is full"
            marks = evolve(marks, problem=problem, is_unsaved=group.phase == STOPPING)
        elif group.phase == STOPPING:
            taken = Taken(name=group.snapshot, epoch=volume.epoch(), at=self.now, attempt=1)
            left_out = partial_points.left_out(step.attempt, self.snapshot)
            taken = evolve(taken, left_out=coverage.sub_folders("tables", left_out))
            taken = evolve(taken, is_removed=self.is_removed)
            return point_steps.record_snapshots(step.attempt, {"tables": taken}, self.snapshot)
        else:
            self.restored.append(group.target)
            marks = evolve(marks, problem="", restored=project_attempts.restore_id(group))
        return edit(volume, groups.with_marks(volume, group, marks))

    def ask(self, how, *arguments, **options):
        """Store a request, let the node work, and return the request's state."""
        id = str(int(self.now))
        self.commit(*how(history.of("default", self.snapshot), id, self.now, *arguments, **options))
        self.work()
        return point_requests.state_of("default", id, self.snapshot)

    def take(self, *images):
        next_images = [ImageVersion(image=image) for image in images]
        return self.ask(point_requests.ask_snapshot, next_images).request.point

    def restore(self, point, **options):
        return self.ask(point_requests.ask_restore, point, **options)

    def update(self):
        self.apply(web(2))
        self.work()
        assert self.running() == NEW

    def points(self):
        ordered = sorted(self.snapshot.list(RestorePoint), key=new_points.taken_at)
        return [point.key.name for point in ordered]

    def losses(self):
        return losses.of(self.snapshot.get(PersistentVolumeClaim, "default", "tables"))


class WithHistory(WithPoints):
    def __init__(self, policy=None):
        super().__init__(*database(), web(1), policy=policy)
        self.commit(*versions.create_history("default", self.snapshot))
        self.settle()
