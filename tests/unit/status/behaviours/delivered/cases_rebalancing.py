"""A policy's `rebalance`."""

from tests.support.benches.spreading import SCRATCH, finish, label, policy, prefers, web
from tests.unit.status.behaviours.delivered.case import Case, applied, steps


def prefer_another(cluster):
    """The node that has no pod becomes the one that they prefer."""
    (free,) = {"n1", "n2", "n3"} - {pod.spec.node_name for pod in cluster.live()}
    label(cluster, free, **{"kubernetes.io/hostname": "best"})
    cluster.advance(60)


CASES = (
    Case(
        kind="Deployment", field="`rebalance`", state="Settled",
        when="A pod cannot move to a better node. `edgek why` gives the reason.",
        healthy=steps(applied(web(2, volumes=SCRATCH, **prefers("best")), policy())),
        broken=prefer_another, words="available",
    ),
    Case(
        kind="Deployment", field="`rebalance`", state="Settling",
        when="A pod is moving.",
        healthy=steps(applied(web(2, **prefers("best")), policy())),
        broken=prefer_another, mended=steps(finish, applied()), words="1 surplus pod",
    ),
)  # fmt: skip
