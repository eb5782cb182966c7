"""Restarts for changed configuration."""

from tests.support.benches.restarts import policy, secret, settings, web
from tests.unit.status.behaviours.delivered.case import Case, applied, steps

CASES = tuple(
    Case(
        kind=kind, field="`restartOnChange`", state="Settling",
        when="A ConfigMap or Secret has changed, and its pods have not restarted yet.",
        healthy=applied(settings(), secret(), policy(), web(kind), wait_s=60),
        broken=applied(secret("2")), mended=steps(applied(wait_s=5), applied(wait_s=60)),
        words="its pods will restart for a change of Secret tls",
    )
    for kind in ("Deployment", "StatefulSet", "DaemonSet")
)  # fmt: skip
