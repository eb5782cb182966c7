"""The results of Jobs."""

import json

from edgek.api import results
from tests.support.objects.jobkit import report_copy, results_doc
from tests.unit.status.behaviours.delivered.case import Case, applied, later, steps


def reports(status, reason, message=None):
    return lambda cluster: report_copy(cluster, cluster.pods()[0], status, reason, message)


def case(reason, message, wait_s, remedy):
    return Case(
        kind="Job",
        field="`results`",
        when="A pod's results have no room in their claim, or have waited for it for a minute.",
        healthy=steps(applied(json.dumps(results_doc(name="web"))), reports("False", "Copying")),
        broken=steps(reports("False", reason, message), later(wait_s)),
        mended=reports("True", "Succeeded"),
        words=f"for now: {message}",
        remedy=remedy,
        causes=() if reason == results.NO_ROOM else ("PersistentVolumeClaim",),
    )


CASES = (
    case(results.NO_ROOM, "the disk is full", 0, "`edgek volume ls results:/`"),
    case(results.WAITING, "the claim is held", 60, "edgek why p"),
)
