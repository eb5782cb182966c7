"""A project's open request, its damaged points, and the writes that a restore has rewound."""

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ClaimSnapshot, RestorePoint, RestorePointSpec
from edgek.api.meta import ObjectMeta
from edgek.controllers.runtime.writes import create
from edgek.controllers.storage import losses
from edgek.projects.updates import history
from edgek.projects.updates.points import damage, point_requests
from edgek.projects.updates.records import versions
from tests.support.objects.storagekit import claim_yaml
from tests.unit.status.behaviours.delivered.case import Case


def _has_history(cluster):
    cluster.apply(claim_yaml())
    cluster.commit(*versions.create_history("default", cluster.snapshot))
    cluster.settle()


def _asks_for_restore(cluster):
    own = history.of("default", cluster.snapshot)
    cluster.commit(*point_requests.ask_restore(own, "a", cluster.now, "monday"))


def _is_rewound(cluster):
    claim = cluster.snapshot.get(PersistentVolumeClaim, "default", "data")
    loss = losses.Loss("it was restored", 60, 120, "n1", reason=losses.ROLLBACK)
    cluster.commit(*losses.report(claim, loss))


def _has_point(cluster):
    _has_history(cluster)
    uid = cluster.snapshot.get(PersistentVolumeClaim, "default", "data").metadata.uid
    spec = RestorePointSpec(claims=(ClaimSnapshot(name="data", uid=uid, node="n1"),))
    meta = ObjectMeta(name="monday", namespace="default")
    cluster.commit(create(RestorePoint(metadata=meta, spec=spec)))


def _is_checked(files):
    def step(cluster):
        point = cluster.snapshot.get(RestorePoint, "default", "monday")
        cluster.commit(*damage.record(point, point.spec.claims[0].uid, files))

    return step


CASES = (
    Case(
        kind="RestorePoint",
        name="monday",
        field="its files",
        when="A check or a refused restore has found it damaged.",
        healthy=_has_point,
        broken=_is_checked("'a.jpg' is missing"),
        mended=_is_checked(""),
        words="on node n1: 'a.jpg' is missing",
        remedy="edgek project delete-point default monday",
    ),
    Case(
        kind="ProjectHistory",
        name="history",
        field="snapshots and restores",
        when="A snapshot or a restore is under way. It is Unsettled if a person must act.",
        healthy=_has_history,
        broken=_asks_for_restore,
        state="Settling",
        words="the restore to monday is under way",
    ),
    Case(
        kind="PersistentVolumeClaim",
        name="data",
        field="its data",
        when="Its project went back to a restore point, and nobody has dismissed that.",
        healthy=_has_history,
        broken=_is_rewound,
        words="the project default was rewound",
        remedy="edgek project dismiss default",
    ),
)
