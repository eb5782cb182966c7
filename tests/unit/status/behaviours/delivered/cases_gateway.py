"""Gateways, HTTPRoutes and what they refer to."""

from tests.support.benches.controllerkit import START, deployment_yaml, service_yaml
from tests.support.objects.gatewaykit import (
    HTTP,
    HTTPS,
    SERVE,
    TO_WEB,
    authority,
    certificate,
    gateway,
    gateway_class,
    grant,
    route,
    tls_policy,
)
from tests.support.objects.ingresses import ingress_yaml
from tests.unit.status.behaviours.delivered.case import WARNING, Case, applied
from tests.unit.status.behaviours.delivered.cases_routes import (
    DAY,
    RULE,
    TYPO,
    without_proxy,
)

SITE = (deployment_yaml(replicas=1), service_yaml(), gateway(), route())
HEALTHY = applied(*SITE, wait_s=5)
SECURE = applied(*SITE, certificate("web.test"), gateway(HTTPS))
FAR = "kube-system"
UNKNOWN = "filters: [{type: ExtensionRef, extensionRef: {group: x.test, kind: Login, name: a}}]"
ATTACH = "A Gateway is missing, or has no listener that allows the route and its host names."
BACKEND = "The Service, its port, its cluster IP or a ReferenceGrant does not exist."
TAKEN = "An Ingress or an older HTTPRoute has the same host name and match."
CERTIFICATE = "A certificate is missing, has expired, or is not for the listener's host name."
CLASS = "The class does not exist, or no controller has accepted it."
LISTENER = "One has another port or protocol than HTTP on 80 or HTTPS on 443."

CASES = (
    Case(
        kind="GatewayClass", field="`controllerName`", state="Settled", words="",
        when="It is another controller's, and no Gateway needs it.",
        healthy=HEALTHY, broken=applied(gateway_class("web", "x.test/y")),
    ),
    Case(
        kind="Gateway", field="`gatewayClassName`", when=CLASS, healthy=HEALTHY,
        broken=applied(gateway_class("web", "x.test/y"), gateway(class_="web")),
        words="no controller has accepted", remedy="annotate gatewayclass/web edgek.dev/serve=true",
        mended=applied(gateway_class("web", "x.test/y", SERVE)),
    ),
    Case(
        kind="Gateway", field="`gatewayClassName`", when=CLASS,
        healthy=HEALTHY, broken=applied(gateway(class_="cilium")), words="no GatewayClass cilium",
        remedy="create gatewayclass cilium", mended=applied(gateway_class("cilium")),
    ),
    Case(
        kind="Gateway", field="`addresses`, `infrastructure`", state=WARNING, name="inner",
        when="They differ between Gateways.", words="share all addresses", remedy="allow-list",
        healthy=HEALTHY, broken=applied(gateway(name="inner", more="addresses: [{value: a}]")),
        mended=applied(gateway(name="inner")),
    ),
    Case(
        kind="Gateway", field="`listeners`", when=LISTENER, healthy=HEALTHY, remedy="port to 80",
        broken=applied(gateway(HTTP.replace("80", "8000"))), words="listener http has port 8000",
    ),
    Case(
        kind="Gateway", field="`listeners`", when=LISTENER, healthy=HEALTHY, remedy="LoadBalancer",
        broken=applied(gateway(HTTP, "name: ssh, port: 22, protocol: TCP")), words="protocol TCP",
    ),
    Case(
        kind="Gateway", field="`certificateRefs`", when=CERTIFICATE, healthy=HEALTHY,
        broken=applied(gateway(HTTPS)), words="no Secret web", remedy="create secret tls web",
        mended=applied(certificate("web.test")),
    ),
    Case(
        kind="Gateway", field="`certificateRefs`", when=CERTIFICATE, healthy=SECURE,
        broken=applied(gateway(f"{HTTPS}, hostname: a.test")), words="does not match a.test",
    ),
    Case(
        kind="Gateway", field="`certificateRefs`", when=CERTIFICATE, healthy=SECURE,
        broken=applied(certificate("web.test", valid=(START - 9 * DAY, START - DAY))),
        words="expired at", causes=("Secret",),
    ),
    *(
        Case(
            kind="HTTPRoute", field="`parentRefs`", when=ATTACH, healthy=HEALTHY,
            broken=applied(*manifests), words=words, mended=applied(*SITE),
        )
        for words, *manifests in (
            ("names no Gateway", route(parents=())),
            ("there is no Gateway default/wbe", route(parents=["name: wbe"])),
            ("with this sectionName", route(parents=["name: web, sectionName: x"])),
            ("for its host names", gateway(f"{HTTP}, hostname: a.test")),
            (
                "allows HTTPRoutes of namespace default", gateway(name=f"{FAR}/web"),
                route(parents=[f"name: web, namespace: {FAR}"]),
            ),
        )
    ),
    Case(
        kind="HTTPRoute", field="`backendRefs`", when=BACKEND, healthy=HEALTHY, remedy="it has 80",
        broken=applied(route(TO_WEB.replace("80", "81"))), words="no TCP port 81",
    ),
    Case(
        kind="HTTPRoute", field="`backendRefs`", when=BACKEND, name="far",
        healthy=applied(*SITE, gateway(f"{HTTP}, allowedRoutes: {{namespaces: {{from: All}}}}")),
        broken=applied(route(TO_WEB.replace("80", f"80, namespace: {FAR}"), name="far", hosts="")),
        words="no ReferenceGrant allows", remedy=f"create one in {FAR}",
    ),
    Case(
        kind="HTTPRoute", field="`backendRefs`", when=BACKEND, healthy=HEALTHY,
        broken=applied(
            route(TO_WEB.replace("80", f"80, namespace: {FAR}")),
            grant(f"{FAR}/web", "HTTPRoute", "default", "kind: Service"),
        ),
        words="there is no Service web",
    ),
    Case(
        kind="HTTPRoute", field="`backendRefs`", when="Its Service has nothing that answers.",
        healthy=HEALTHY, broken=applied(TYPO), words="its selector app=wbe", causes=("Service",),
    ),
    Case(
        kind="HTTPRoute", field="`filters`", when="An extension is unknown, so its rule is closed.",
        healthy=HEALTHY, broken=applied(route(f"{TO_WEB}, {UNKNOWN}")), words="filter Login a",
    ),
    Case(
        kind="HTTPRoute", field="`matches`", when=TAKEN, healthy=HEALTHY, name="twin",
        broken=applied(route(name="twin")), words="web.test/ belongs to HTTPRoute default/web",
        mended=applied(route(f"{TO_WEB}, matches: [{{method: PUT}}]", name="twin")),
    ),
    Case(
        kind="HTTPRoute", field="`matches`", when=TAKEN, healthy=HEALTHY,
        broken=applied(ingress_yaml("web", RULE)), words="belongs to Ingress default/web",
    ),
    Case(
        kind="HTTPRoute", field="`hostnames`", when="Its listener has no certificate for one.",
        healthy=SECURE, broken=applied(certificate("a.test")), words="no certificate for web.test",
        mended=applied(certificate("*.test")),
    ),
    Case(
        kind="HTTPRoute", field="`hostnames`", state=WARNING, healthy=HEALTHY,
        when="Another namespace has its host name.",
        broken=applied(ingress_yaml("x", "web.test/x Exact web:80").replace("default", FAR)),
        words="shares host name web.test",
    ),
    Case(
        kind="HTTPRoute", field="`rules`", when="A host lacks HAProxy, or it refuses the routes.",
        healthy=HEALTHY, broken=without_proxy, words="host n2 does not serve", causes=("Node",),
    ),
    Case(
        kind="HTTPRoute", field="`backendRefs`", when="The Service's BackendTLSPolicy has no CA.",
        healthy=HEALTHY, broken=applied(tls_policy()), words="no ConfigMap ca",
        causes=("BackendTLSPolicy",), mended=applied(authority()),
    ),
    Case(
        kind="BackendTLSPolicy", field="`validation`", when="The CA's certificate is missing.",
        healthy=HEALTHY, broken=applied(tls_policy()), words="in the key ca.crt",
        mended=applied(authority()),
    ),
    *(
        Case(
            kind="BackendTLSPolicy", field="`targetRefs`", name="twin", words=words,
            when="The Service or its port does not exist, or has an older policy.",
            healthy=applied(*SITE, authority(), tls_policy(), wait_s=5),
            broken=applied(tls_policy("twin", target)),
        )
        for words, target in (
            ("older BackendTLSPolicy web", "name: web"),
            ("a port named x", "name: web, sectionName: x"),
        )
    ),
)  # fmt: skip
