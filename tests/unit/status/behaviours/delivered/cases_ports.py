"""Published ports that are in use, or behind which nothing listens."""

from attrs import evolve

from edgek.api.kinds.node import PORT_IN_USE, ROUTES_SERVED
from edgek.api.kinds.pod import PORTS_FREE
from edgek.api.meta import Condition
from edgek.controllers.runtime.writes import put_status
from edgek.network.backends import Sockets
from tests.support.benches.controllerkit import deployment_yaml
from tests.unit.status.behaviours.delivered.case import Case, applied, later, steps
from tests.unit.status.behaviours.delivered.cases_routes import SITE, reporting

IN_USE = "port 80/TCP of n2 is in use by nginx.service (hint: stop it)"
TAKEN = "The port is in use."
CLOSED = "A Compose service listens only on other ports than it publishes."


def publishing(name="web", replicas=1):
    ports = "containerPort: 80, hostPort: 8081}, {containerPort: 81, hostPort: 8082}"
    return deployment_yaml(name, replicas=replicas).replace("containerPort: 8080}", ports)


def told(find, type_, reason):
    def step(cluster):
        obj = find(cluster)
        condition = Condition(type=type_, status="False", reason=reason, message=IN_USE)
        conditions = (*obj.status.conditions, condition)
        cluster.commit(*put_status(obj, evolve(obj.status, conditions=conditions)))

    return step


def port(**how):
    how.setdefault("healthy", applied(publishing()))
    return Case(kind="Deployment", field="`hostPort`", **how)


def closed(sockets, wait_s):
    return steps(reporting(sockets, publishing(), wait_s=0), later(wait_s))


CASES = (
    port(
        when=TAKEN, broken=told(lambda cluster: cluster.pods()[0], PORTS_FREE, "InUse"),
        words="80/TCP of n2 is in use by nginx.service", remedy="stop it",
    ),
    port(
        when=TAKEN, healthy=applied(publishing("old", 3)), broken=applied(publishing()),
        words="is in use by pod default/old-", remedy="publish another port",
    ),
    Case(
        kind="Ingress", field="`rules`", when=TAKEN, healthy=applied(*SITE),
        broken=told(lambda cluster: cluster.node("n2"), ROUTES_SERVED, PORT_IN_USE),
        words="in use by nginx.service", remedy="stop it", causes=("Node",),
    ),
    port(
        when=CLOSED, broken=closed(Sockets((80, 81), (8080,)), 121), words="listens on 8080",
        remedy='write "8081:8080"',
    ),
    port(
        when=CLOSED, broken=closed(Sockets((80, 81), (), (81,)), 121), words="own localhost",
        remedy="0.0.0.0",
    ),
)  # fmt: skip
