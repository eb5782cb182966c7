"""Updates that wait for a snapshot."""

from tests.support.benches.rollbackkit import PROBATION_S, rollback_policy, version
from tests.support.objects.storagekit import claim_yaml, volume_yaml, workload_yaml
from tests.unit.status.behaviours.delivered.case import Case, applied

STATIC = (
    volume_yaml(on=["n1"]),
    claim_yaml(storageClassName="", volumeName="disk"),
    volume_yaml("inner", on=["n1"], hostPath={"path": "/srv/disk/inner"}),
    claim_yaml("inner", storageClassName="", volumeName="inner"),
    workload_yaml("other", ["inner"], replicas=0),
)
RESTORE, KEEP = rollback_policy(data="Restore"), rollback_policy(data="Keep")
WAIT_S = PROBATION_S + 1

CASES = tuple(
    Case(
        kind=kind, field="`rollback.data`",
        when="Its claims' snapshot cannot be taken or restored.",
        healthy=applied(*STATIC, RESTORE, version(1, kind, ["data"], **spec), wait_s=WAIT_S),
        broken=applied(version(2, kind, ["data"], **spec)),
        mended=applied(KEEP, wait_s=WAIT_S),
        words="the claim default/inner also uses its folder /srv/disk",
    )
    for kind, spec in (("Deployment", {"strategy": {"type": "Recreate"}}), ("StatefulSet", {}))
)  # fmt: skip
