"""A project's open request, and the writes that a restore has rewound."""

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.controllers.storage import losses
from edgek.projects.updates import history
from edgek.projects.updates.points import point_requests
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


CASES = (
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
