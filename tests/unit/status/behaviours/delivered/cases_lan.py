"""A pod's LAN address."""

from edgek.api.codec import unstructure_part
from edgek.api.core import Node
from edgek.api.kinds.workloadpolicy import LAN_ADDRESS
from edgek.api.machinery import times
from edgek.cluster.store.api import PutStatus
from tests.support.benches.controllerkit import deployment_yaml
from tests.support.objects.storagekit import report
from tests.unit.status.behaviours.delivered.case import Case, applied, steps
from tests.unit.status.behaviours.delivered.cases_policies import policy
from tests.unit.status.behaviours.delivered.cases_pools import on_the_lan

WEB = applied(
    policy(lan={"address": "dhcp"}),
    deployment_yaml(replicas=1, extra="  strategy: {type: Recreate}\n"),
    wait_s=60,
)


def grant(cluster):
    report(cluster, "n2", grants=[{"type": "lan", "options": {"interface": "eth0"}}])
    cluster.serve()


def grants(**interfaces):
    def step(cluster):
        for name, interface in interfaces.items():
            report(cluster, name, grants=[{"type": "lan", "options": {"interface": interface}}])

    return step


def cordon_n3(cluster):
    cluster.edit(Node, "n3", lambda doc: doc.update(spec={"unschedulable": True}), "")


FIXED = applied(
    policy(lan={"address": "192.0.2.53/24"}),
    deployment_yaml(replicas=1, extra="  strategy: {type: Recreate}\n"),
    wait_s=60,
)


def told(status, reason=None, message=None):
    def step(cluster):
        (pod,) = cluster.live()
        doc, at = unstructure_part(pod.status), times.epoch_to_wire(cluster.now)
        new = {"type": LAN_ADDRESS, "status": status, "reason": reason, "message": message}
        others = [c for c in doc["conditions"] if c["type"] != LAN_ADDRESS]
        doc["conditions"] = [*others, {**new, "lastTransitionTime": at}]
        cluster.commit(PutStatus(pod.key, doc, uid=pod.metadata.uid))
        cluster.advance(60)

    return step


CASES = (
    Case(
        kind="Deployment", field="`lan`", when="No host has the grant.",
        healthy=applied(), broken=WEB, mended=grant,
        words="a grant for a LAN address", remedy="sudo edgek host lan INTERFACE",
    ),
    Case(
        kind="Deployment", field="`lan`",
        when="The pod has not got its address for 30 s.",
        healthy=steps(grant, WEB, told("True")), mended=told("True"),
        broken=told("False", "InUse", "it has no LAN address"),
        words="it has no LAN address", remedy="edgek edit workloadpolicy/web",
    ),
    Case(
        kind="Deployment", field="`lan`",
        when="No available host's interface is on the network of the fixed address.",
        healthy=steps(on_the_lan("n3"), grants(n1="eth0", n2="eth0", n3="eth0"), cordon_n3),
        broken=FIXED, mended=steps(grants(n2="vlan5"), applied(wait_s=60)),
        words="a grant for the LAN of 192.0.2.53", remedy="edgek uncordon n3",
    ),
)  # fmt: skip
