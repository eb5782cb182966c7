"""Ingresses, Services, their endpoints and policies, and the certificates that routes serve."""

import json

from attrs import evolve

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.core import Service
from edgek.api.ingress import Ingress
from edgek.api.kinds.node import BACKENDS_REACHED, ROUTES_SERVED
from edgek.api.kinds.service import SOURCE_RANGES
from edgek.api.meta import Condition, ObjectKey
from edgek.api.patch.merge import json_merge, json_patch
from edgek.api.registry import KINDS
from edgek.cluster.store.api import Allocate
from edgek.controllers.runtime.writes import put_status
from edgek.network.backends import Sockets
from edgek.status.behaviours.registry import settled
from tests.support.benches.controllerkit import START, deployment_yaml, service_yaml
from tests.support.objects.ingresses import CLASS, ingress_yaml, key_pair, secret_yaml
from tests.unit.status.behaviours.delivered.case import WARNING, Case, applied, steps

DAY = 86_400
RULE = "web.test/ Prefix web:80"
TLS = "tls: [{hosts: [web.test], secretName: web}]"
WEB = deployment_yaml(replicas=1)
SITE = (WEB, service_yaml(), ingress_yaml("web", RULE))
TYPO = service_yaml().replace("app: web", "app: wbe")
BY_HAND = "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {ports: [{port: 80}]}}"
RANGES = f"{{{SOURCE_RANGES}: 10.0.0.0/8}}"
HTTPS = "{nginx.ingress.kubernetes.io/backend-protocol: HTTPS}"
FCGI = HTTPS.replace("HTTPS", "FCGI")
LOGIN = service_yaml().replace("name: web", "name: login")
ASKS_LOGIN = "annotations: {nginx.ingress.kubernetes.io/auth-url: 'http://login/verify'}"
CHART = "[{from: [{podSelector: {}}, {namespaceSelector: {matchLabels: {team: ingress}}}]}]"


def limits_clients(cluster):
    ranges = {"loadBalancerSourceRanges": ["10.0.0.0/8"]}
    cluster.edit(Service, "web", lambda doc: doc["spec"].update(ranges))
    cluster.settle()


def downgrades(cluster):
    older = {levels.ANNOTATION: str(levels.LEVEL_MIN)}
    cluster.edit(Member, "n2", lambda doc: doc["metadata"].update(annotations=older), "")


def upgrades(cluster):
    newest = {levels.ANNOTATION: str(levels.LEVEL)}
    cluster.edit(Member, "n2", lambda doc: doc["metadata"].update(annotations=newest), "")


def to_port(number):
    return service_yaml(ports=f"[{{port: 80, targetPort: {number}}}]")


def policy(ingress, name="web", selector="{matchLabels: {app: web}}"):
    head = f"apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {{name: {name}}}"
    return f"{{{head}, spec: {{podSelector: {selector}, ingress: {ingress}}}}}"


def endpoints(port="{port: 80}"):
    subsets = f"[{{addresses: [{{ip: 192.0.2.10}}], ports: [{port}]}}]"
    return f"{{apiVersion: v1, kind: Endpoints, metadata: {{name: web}}, subsets: {subsets}}}"


def endpoint_slice(ready):
    meta = {"name": "web", "labels": {"kubernetes.io/service-name": "web"}}
    listed = [{"addresses": ["192.0.2.10"], "conditions": {"ready": ready}}]
    head = {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4"}
    return json.dumps({**head, "metadata": meta, "endpoints": listed, "ports": [{"port": 80}]})


def certified(name="web.test", first_day=-30, last_day=60, **how):
    def step(cluster):
        valid = (START + first_day * DAY, START + last_day * DAY)
        secret = secret_yaml("web", key_pair(name, valid=valid, names=[name], **how))
        applied(WEB, service_yaml(), secret, ingress_yaml("web", RULE, more=TLS))(cluster)

    return step


def reporting(sockets, *manifests, wait_s=60):
    """The pods' nodes have looked at their sockets."""

    def step(cluster):
        applied(*manifests, wait_s=wait_s)(cluster)
        for pod in cluster.pods():
            conditions = (*pod.status.conditions, sockets.condition())
            cluster.commit(*put_status(pod, evolve(pod.status, conditions=conditions)))

    return step


def balancer(spec="", annotations="{}"):
    """A LoadBalancer that holds 192.0.2.200. The cluster has no pool with another address."""

    def step(cluster):
        text = service_yaml(extra=f"  type: LoadBalancer\n  {spec}\n")
        cluster.apply(WEB, text.replace("name: web", f"name: web, annotations: {annotations}"))
        held = {"status.loadBalancer.ingress": [{"ip": "192.0.2.200"}]}
        cluster.commit(Allocate(ObjectKey("Service", "default", "web"), held))
        cluster.serve()

    return step


def patched(cls):
    """Apply the patch in the remedy of the object "web"."""

    def step(cluster):
        obj = cluster.snapshot.get(cls, "default", "web")
        ways = settled(obj, cluster.snapshot, cluster.now).steps
        (words,) = (way.command.words[1:] for way in ways if way.command)
        kind, name = words[1].split("/")
        kind = next(k for k in KINDS.kinds if k.name.lower() == kind)
        patch = json_patch if "json" in words else json_merge
        doc = patch(cluster.doc(kind.cls, name), json.loads(words[-1]))
        cluster.edit(kind.cls, name, lambda old: old.update(doc))
        cluster.serve()

    return step


def without_proxy(cluster):
    node = cluster.node("n2")
    missing = Condition(type=ROUTES_SERVED, status="False", reason="ProxyMissing", message="none")
    conditions = (*node.status.conditions, missing)
    cluster.commit(*put_status(node, evolve(node.status, conditions=conditions)))


def failing(cluster):
    node, key, fault = cluster.node("n2"), "Ingress default/web", "it takes no connection"
    told = Condition(
        type=BACKENDS_REACHED,
        status="False",
        reason="Failing",
        message=f"{key}: {fault}; start it",
        facts={f"{key} fault": fault, f"{key} remedy": "start it"},
    )
    conditions = (*node.status.conditions, told)
    cluster.commit(*put_status(node, evolve(node.status, conditions=conditions)))


def starting(cluster):
    cluster.scale("web", 0)
    cluster.serve()
    cluster.scale("web", 1)
    cluster.settle()


NO_POD = "It is routed to and matches neither a pod nor a workload's template."
CLOSED = "No ready pod listens on the port."
DATES = "A route serves a certificate that has expired or is not yet valid."
MISSING = "The Service, its port or its cluster IP does not exist."

CASES = (
    Case(
        kind="Ingress", field="`backend`", when=MISSING, healthy=applied(*SITE),
        broken=applied(ingress_yaml("web", "web.test/ Prefix api:80")), words="no Service api",
    ),
    Case(
        kind="Ingress", field="`backend`", when=MISSING, healthy=applied(*SITE),
        broken=applied(ingress_yaml("web", "web.test/ Prefix web:81")), words="no TCP port 81",
        remedy="it has 80",
    ),
    Case(
        kind="Ingress", field="`backend`", when="Its Service has nothing that answers.",
        healthy=applied(*SITE), broken=applied(TYPO), words="Service web: its selector app=wbe",
        causes=("Service",), mended=patched(Ingress),
    ),
    Case(
        kind="Ingress", field="`backend`", when="The Service's pods are on their way.",
        healthy=applied(*SITE), broken=starting, state="Settling", words="no endpoint is ready",
        causes=("Service",), mended=applied(),
    ),
    Case(
        kind="Ingress", field="`backend`", when="The workload is scaled to zero, or asleep.",
        healthy=applied(*SITE), broken=applied(deployment_yaml(replicas=0)), state="Settled",
        words="",
    ),
    *(
        Case(
            kind="Ingress", field="`backend`",
            when="A NetworkPolicy keeps some host's proxy out.",
            healthy=applied(*SITE, policy("[{ports: [{port: http}]}]")),
            broken=applied(policy(rules)), words="NetworkPolicy web refuses",
            remedy="/32", mended=patched(Ingress),
        )
        for rules in (CHART, "[]", "[{ports: [{port: 80}]}]")
    ),
    Case(
        kind="Ingress", field="`backend`",
        when="The Service has `internalTrafficPolicy: Local`, and a host has none of its pods.",
        healthy=applied(*SITE),
        broken=applied(service_yaml(extra="  internalTrafficPolicy: Local\n")),
        words="has no pod on host", mended=patched(Ingress),
    ),
    Case(
        kind="Ingress", field="`rules`", when="Another Ingress has the same host and path.",
        healthy=applied(*SITE, wait_s=5), broken=applied(ingress_yaml("twin", RULE)), name="twin",
        words="belongs to Ingress default/web",
    ),
    *(
        Case(
            kind="Ingress", field="`rules`, `tls`",
            when="Another namespace has its host name.",
            healthy=applied(*SITE), state=WARNING, remedy="its own names",
            broken=applied(ingress_yaml("x", rule).replace("default", "kube-system")),
            words="shares host name web.test with another namespace,",
        )
        for rule in ("web.test/ Exact web:80", "*.test/ Prefix web:80")
    ),
    Case(
        kind="Ingress", field="`rules`", when="A host lacks HAProxy, or it refuses the routes.",
        healthy=applied(*SITE), broken=without_proxy, words="host n2 does not serve it",
        remedy="install haproxy", causes=("Node",),
    ),
    Case(
        kind="Ingress", field="`rules`",
        when="A host keeps getting no answer to its requests, or only 5xx from a login server.",
        healthy=applied(*SITE), broken=failing, words="fail on host n2: it takes no connection",
        remedy="start it",
    ),
    Case(
        kind="Ingress", field="`ingressClassName`", when="The class does not exist.",
        healthy=applied(*SITE),
        broken=applied(ingress_yaml("web", RULE, more="ingressClassName: nginx")),
        words="no IngressClass nginx", remedy="edgek.dev/ingress",
        mended=applied(CLASS.format(name="nginx", usual="false", controller="edgek.dev/ingress")),
    ),
    Case(
        kind="Ingress", field="annotations", when="It asks for a restriction that edgek lacks.",
        healthy=applied(*SITE),
        broken=applied(SITE[2].replace("default", "default, annotations: {nginx.org/jwt-key: k}")),
        words="cannot enforce", remedy="check access in the application",
    ),
    Case(
        kind="Ingress", field="annotations", when="It asks for FastCGI or TLS passthrough.",
        healthy=applied(*SITE), words="cannot speak", remedy="backend-protocol",
        broken=applied(SITE[2].replace("default", f"default, annotations: {FCGI}")),
        mended=applied(SITE[2].replace("default", f"default, annotations: {HTTPS}")),
    ),
    Case(
        kind="Ingress", field="annotations", when="The Service of its login server has no pod.",
        healthy=applied(*SITE[:2], LOGIN, SITE[2].replace("default", f"default, {ASKS_LOGIN}")),
        broken=applied(LOGIN.replace("app: web", "app: gone")), words="Service login: its selector",
        causes=("Service",), mended=applied(LOGIN),
    ),
    Case(
        kind="Ingress", field="`tls`", when="The Secret is missing, or has no usable certificate.",
        healthy=applied(*SITE), broken=applied(ingress_yaml("web", RULE, more=TLS)),
        words="no Secret web", remedy="edgek create secret tls web", mended=certified(),
    ),
    Case(
        kind="Ingress", field="`tls`", when="The certificate is not for the host name.",
        healthy=certified("*.test"), broken=certified("*.web.test"),
        words="does not match web.test: Secret web is for *.web.test", mended=certified(),
    ),
    Case(
        kind="Ingress", field="`tls`", when=DATES, healthy=certified(),
        broken=certified(last_day=-3), words="expired at 2027-01-12", causes=("Secret",),
    ),
    Case(
        kind="IngressClass", field="`controller`",
        when="It is another controller's. Its Ingresses are not judged.", healthy=applied(*SITE),
        broken=applied(CLASS.format(name="web", usual="true", controller="x.test/y"), TYPO),
        state="Settled", words="",
    ),
    Case(
        kind="Secret", field="`tls.crt`", when=DATES, healthy=certified(),
        broken=certified(last_day=-3), words="for web.test expired", remedy="renew it",
        mended=certified(),
    ),
    Case(
        kind="Secret", field="`tls.crt`", when=DATES, healthy=certified(),
        broken=certified(first_day=1), words="not valid before", remedy="clock",
    ),
    *(
        Case(
            kind="Secret", field="`tls.crt`",
            when="A route serves a certificate that expires soon.",
            healthy=certified(first_day=healthy[0], last_day=healthy[1], issuer="ca"),
            broken=certified(first_day=soon[0], last_day=soon[1], issuer="ca"),
            state=WARNING, words="expires at", remedy="renew it",
        )
        for healthy, soon in (((-75, 15), (-77, 13)), ((-4, 2), (-5, 1)))
    ),
    Case(
        kind="Service", field="`selector`", when=NO_POD, healthy=applied(*SITE),
        broken=applied(TYPO), words="app=wbe matches no pod", remedy="if you meant app=web",
        mended=patched(Service),
    ),
    Case(
        kind="Service", field="`selector`", when=NO_POD, healthy=applied(*SITE),
        broken=applied(service_yaml().replace("app: web", "name: web, tier: front")),
        words="tier=front matches no pod", remedy="if you meant app=web:", mended=patched(Service),
    ),
    Case(
        kind="Service", field="`selector`", when="It matches no pod, and nothing routes to it.",
        healthy=applied(WEB, service_yaml()), broken=applied(TYPO), state="Settled",
        words="matches no pod",
    ),
    Case(
        kind="Service", field="`selector`", when="None of its pods is ready yet.",
        healthy=applied(*SITE), broken=starting, state="Settling", words="no endpoint is ready",
        causes=("Pod",),
    ),
    Case(
        kind="Service", field="`targetPort`", when="No pod has a port of that name.",
        healthy=applied(*SITE), broken=applied(to_port("htp")), words="port named 'htp'",
        remedy="to http or a number",
    ),
    Case(
        kind="Service", field="`targetPort`", when=CLOSED,
        healthy=applied(WEB, to_port(9090)),  # It is not declared, and the node has no complaint.
        broken=reporting(Sockets((8081,), (22, 8080)), to_port(8081)),
        words="port 8081 of its pods; they listen on 22, 8080", remedy="if you meant port 8080",
        mended=patched(Service),
    ),
    Case(
        kind="Service", field="`targetPort`", when=CLOSED, healthy=applied(*SITE),
        broken=reporting(Sockets((8080,), (), (8080,))), words="except on localhost",
        remedy="0.0.0.0",
    ),
    Case(
        kind="Service", field="`targetPort`", when=CLOSED, healthy=applied(*SITE),
        broken=reporting(Sockets((8080,)), wait_s=601), words="nothing listens on port http",
    ),
    Case(
        kind="Service", field="`targetPort`", when="Its new pods do not listen yet.",
        healthy=applied(*SITE), broken=reporting(Sockets((8080,), (9100,))), state="Settling",
        words="they listen on 9100",
    ),
    Case(
        kind="Service", field="`type: LoadBalancer`", when="It has no external address.",
        healthy=applied(*SITE), broken=applied(service_yaml(extra="  type: LoadBalancer\n")),
        words="no external address", remedy="edgek create ipaddresspool lan",
    ),
    Case(
        kind="Service", field="annotations", when="It holds another address than they ask for.",
        healthy=balancer(annotations="{kube-vip.io/loadbalancerIPs: 192.0.2.200}"),
        broken=balancer(annotations="{kube-vip.io/loadbalancerIPs: 192.0.2.7}"),
        words="clients may still use", remedy="edgek.dev/move-address",
    ),
    Case(
        kind="Service", field="annotations", when="They ask for something that is no address.",
        healthy=balancer(), broken=balancer(annotations="{metallb.io/loadBalancerIPs: lan}"),
        words="address 'lan' was not granted", mended=patched(Service),
    ),
    Case(
        kind="Service", field="`loadBalancerIP`", when="The address was not granted.",
        healthy=balancer("loadBalancerIP: 192.0.2.200"),
        broken=balancer("loadBalancerIP: 192.0.2.7"), words="192.0.2.7 was not granted",
        mended=patched(Service),
    ),
    Case(
        kind="Service", field="`loadBalancerIP`", when="The address was not granted.",
        healthy=applied(*SITE), words="it has none", mended=patched(Service),
        broken=applied(service_yaml(extra="  type: LoadBalancer\n  loadBalancerIP: 192.0.2.7\n")),
    ),
    Case(
        kind="Service", field="annotations",
        when="The annotation with its source ranges is invalid, so it serves nobody.",
        healthy=balancer(annotations=RANGES), words="refuses every client", remedy="edgek edit",
        broken=balancer(annotations=RANGES.replace("/8", "/33")),
        mended=balancer(annotations=RANGES),
    ),
    Case(
        kind="Service", field="annotations",
        when="Only a cloud's annotation limits its clients, so it serves nobody.",
        healthy=balancer(), words="cannot enforce annotation", remedy="loadBalancerSourceRanges",
        broken=balancer(annotations="{service.beta.kubernetes.io/azure-allowed-ip-ranges: x}"),
        mended=balancer(annotations=RANGES),
    ),
    Case(
        kind="Service", field="`loadBalancerSourceRanges`", state=WARNING,
        when="A host has an older edgek, which does not apply them to node ports.",
        healthy=steps(balancer(), limits_clients), broken=downgrades, words="at its node ports",
        remedy="upgrade edgek", mended=upgrades,
    ),
    Case(
        kind="Service", field="`ports`", when="The endpoints that you listed lack the port.",
        healthy=applied(BY_HAND, endpoints()), broken=applied(endpoints("{name: http, port: 80}")),
        words="no TCP port without a name",
    ),
    Case(
        kind="Service", field="`selector`", when="It is routed to and has no ready endpoint.",
        healthy=applied(BY_HAND, endpoint_slice(True), SITE[2]),
        broken=applied(endpoint_slice(False)), words="no ready endpoint",
    ),
    Case(
        kind="Endpoints", field="`subsets`", when="Its Service has a selector, so it is not used.",
        healthy=applied(BY_HAND, endpoints()), broken=applied(WEB, service_yaml()),
        words="not used", remedy="edgek delete endpoints/web",
    ),
    Case(
        kind="EndpointSlice", field="`endpoints`",
        when="None is ready. Its Service says so if it is routed to.",
        healthy=applied(BY_HAND, endpoint_slice(True)), broken=applied(endpoint_slice(False)),
        state="Settled", words="",
    ),
    Case(
        kind="NetworkPolicy", field="`ingress`, `egress`",
        when="It refuses everything. A route that it keeps out says so.",
        healthy=applied(WEB, service_yaml()), broken=applied(policy("[]")), state="Settled",
        words="",
    ),
)  # fmt: skip
