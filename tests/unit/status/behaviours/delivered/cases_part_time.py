"""Part-time hosts that stay off, or that a Job never finishes on."""

from edgek.api.kinds.node import PART_TIME
from edgek.api.kinds.pod_state import CUT_OFF
from tests.support.benches.spreading import label
from tests.support.objects.jobkit import active, end, job_doc, start
from tests.unit.status.behaviours.delivered.case import WARNING, Case, later, steps

DAY_S = 86400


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
        kind="Node",
        field="the label `edgek.dev/part-time`",
        when="A part-time host has been off for more than a week.",
        healthy=steps(_mark, lambda cluster: cluster.away("n2"), later(6 * DAY_S)),
        broken=later(2 * DAY_S),
        mended=lambda cluster: cluster.everybody(),
        name="n2",
        state=WARNING,
        words="off for more than a week",
        remedy="edgek node remove n2",
    ),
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
