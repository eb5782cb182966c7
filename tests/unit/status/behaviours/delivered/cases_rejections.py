"""A Job whose pods a host keeps rejecting."""

import json

from edgek.cluster.store.api import PutStatus
from tests.support.objects.jobkit import active, job_doc
from tests.unit.status.behaviours.delivered.case import Case, applied, later, steps


def _reject(cluster):
    cluster.settle()
    (pod,) = active(cluster)
    status = {"phase": "Failed", "reason": "OutOfcpu"}
    cluster.commit(PutStatus(pod.key, status, uid=pod.metadata.uid))
    cluster.settle()


CASES = (
    Case(
        kind="Job",
        field="`template`",
        when="A host has rejected one completion's pod three times for lack of room.",
        healthy=applied(json.dumps(job_doc())),
        broken=steps(_reject, _reject, later(10), _reject),
        mended=steps(later(20), lambda cluster: cluster.run_all()),
        name="work",
        words="keeps rejecting its pods",
        remedy="make room on it",
    ),
)
