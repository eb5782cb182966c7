"""Pods that watch their host."""

from tests.support.objects.storagekit import report
from tests.unit.status.behaviours.delivered.case import Case, applied, steps
from tests.unit.status.behaviours.delivered.cases_workloads import pod

FOLLOWS = [{"name": "v", "mountPath": "/v", "mountPropagation": "HostToContainer"}]
PODS = {
    "host-pid": pod({"hostPID": True}),
    "host-mounts": pod({"volumes": [{"name": "v", "emptyDir": {}}]}, volumeMounts=FOLLOWS),
}
CASES = tuple(
    Case(
        kind="Pod",
        field="`hostPID`, `mountPropagation`",
        when="No host has the grant.",
        healthy=applied(),
        broken=applied(manifest),
        mended=steps(lambda c, type=type: report(c, "n2", grants=[{"type": type}]), applied()),
        words="lacked a grant for",
        remedy=f"sudo edgek host {type}",
    )
    for type, manifest in PODS.items()
)
