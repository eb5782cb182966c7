"""Probation and rollback."""

from tests.support.benches.rollbackkit import DEADLINE_S, PROBATION_S, rollback_policy, version
from tests.unit.status.behaviours.delivered.case import Case, applied, steps


def on_n1(number, kind):
    """Only n1 runs controllers, and a pod's own node reports its fault."""
    text = version(number, kind)
    return text.replace("      containers:", "      nodeName: n1\n      containers:")


def never_ready(cluster):
    for _ in range(3):
        cluster.settle()
        cluster.finish_deletions()
    (pod,) = (pod for pod in cluster.live() if pod.status.phase == "Pending")
    cluster.run_pod(pod, ready=False)
    cluster.advance(DEADLINE_S + 1)
    cluster.serve()


def cases(kind):
    field = "`rollback`"
    healthy = applied(rollback_policy(), on_n1(1, kind), wait_s=PROBATION_S + 1)
    yield Case(
        kind=kind, field=field, when="Its new template is on probation.", state="Settling",
        healthy=healthy, broken=applied(on_n1(2, kind)), mended=applied(wait_s=PROBATION_S + 1),
        words="on probation",
    )  # fmt: skip
    yield Case(
        kind=kind, field=field, when="It was rolled back, and its spec has the failed template.",
        healthy=healthy, broken=steps(lambda c: c.apply(on_n1(2, kind)), never_ready),
        mended=applied(on_n1(3, kind), wait_s=PROBATION_S + 1),
        words="was rolled back", remedy="edgek rollout retry",
    )  # fmt: skip


CASES = tuple(case for kind in ("DaemonSet", "Deployment", "StatefulSet") for case in cases(kind))
