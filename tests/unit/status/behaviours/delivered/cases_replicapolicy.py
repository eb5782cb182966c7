"""ReplicaPolicies. Only the controllers of n1 run, so a claim of n2 gets no replica."""

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Delete
from tests.support.objects.storagekit import claim_yaml, manifest, on, pod_yaml
from tests.unit.status.behaviours.delivered.case import WARNING, Case, applied, steps

POLICY = manifest("ReplicaPolicy", "all", "edgek.dev/v1", spec={})
_ON_N2 = applied(claim_yaml(), pod_yaml(**on("n2")))
_OF_ALL = {"kind": "ReplicaPolicy", "name": "all", "field": "`namespaces`"}


def _alone(cluster):
    cluster.commit(*(Delete(ObjectKey("Node", "", name)) for name in ("n2", "n3")))
    cluster.pump()


CASES = (
    Case(
        **_OF_ALL,
        when="A claim has no VolumeReplica yet.",
        state="Settling",
        healthy=applied(POLICY),
        broken=_ON_N2,
        words="creating 1 VolumeReplica",
    ),
    Case(
        **_OF_ALL,
        when="A claim has none, and cannot have one or is on a lost node.",
        healthy=applied(POLICY),
        broken=steps(_ON_N2, lambda cluster: cluster.away("n2")),
        words="default/data has no replica, and its node n2 is lost",
        causes=("Node",),
    ),
    Case(
        **_OF_ALL,
        when="The cluster has no second host.",
        state=WARNING,
        healthy=applied(POLICY),
        broken=_alone,
        words="no second host",
        remedy="edgek node add",
    ),
)
