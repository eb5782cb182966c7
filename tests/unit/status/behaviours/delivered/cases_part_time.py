"""Part-time hosts that stay off, or that a Job never finishes on."""

from edgek.api.kinds.node import PART_TIME
from edgek.api.kinds.pod_state import CUT_OFF
from tests.support.benches.spreading import label
from tests.support.objects.jobkit import active, end, job_doc, start
from tests.unit.status.behaviours.delivered.case import WARNING, Case, steps


def _mark(cluster):
    label(cluster, "n2", **{PART_TIME: "true"})


def _start_job(cluster):
    doc = job_doc(completionMode="Indexed", completions=1)
    doc["spec"]["template"]["spec"]["nodeSelector"] = {PART_TIME: "true"}
    start(cluster, doc)


def _interrupt(cluster):
    end(cluster, active(cluster)[0], 137, reason=CUT_OFF)


CASES = (
    Case(
        kind="Job",
        field="`template`",
        when="Part-time hosts have interrupted one index three times.",
        healthy=steps(_mark, _start_job, _interrupt, _interrupt),
        broken=_interrupt,
        mended=lambda cluster: end(cluster, active(cluster)[0]),
        name="work",
        state=WARNING,
        words="index 0 was interrupted three times",
        remedy="leave its part-time host on",
    ),
)
