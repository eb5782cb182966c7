"""Traefik's Middlewares and IngressRoutes."""

import json

from tests.support.benches.controllerkit import deployment_yaml, service_yaml
from tests.unit.status.behaviours.delivered.case import Case, applied


def middleware(name="web", namespace="default", **spec):
    head = {"apiVersion": "traefik.io/v1alpha1", "kind": "Middleware"}
    return json.dumps({**head, "metadata": {"name": name, "namespace": namespace}, "spec": spec})


def chain(name, *links):
    return middleware(name, chain={"middlewares": [{"name": link} for link in links]})


def rule(match="Host(`web.test`)", *links, to=None, **more):
    services = [{"name": "web", "port": 80, **(to or {})}]
    links = [{"name": link} if isinstance(link, str) else link for link in links]
    return {"kind": "Rule", "match": match, "middlewares": links, "services": services, **more}


def ingressroute(*rules, name="web", namespace="default", **spec):
    doc = json.loads(middleware(name, namespace, routes=rules or [rule()], **spec))
    return json.dumps({**doc, "kind": "IngressRoute"})


SITE = applied(deployment_yaml(replicas=1), service_yaml(), ingressroute())
HTTPS = {"scheme": "https"}
FINE = applied(middleware(redirectScheme=HTTPS))
CASES = (
    Case(
        kind="Middleware", field="`chain`", when="One of its Middlewares is missing.",
        healthy=FINE, broken=applied(chain("web", "tls")), words="no Middleware 'tls'",
        remedy="create it", mended=applied(middleware("tls", redirectScheme=HTTPS)),
    ),
    Case(
        kind="Middleware", field="`chain`", when="It names itself.", healthy=FINE,
        broken=applied(chain("web", "web", "web")), words="is a circle", mended=FINE,
    ),
    *(
        Case(
            kind="Middleware", field="`basicAuth`, `forwardAuth`", healthy=FINE, words=words,
            when="The login's Secret or Service cannot be used.",
            broken=applied(middleware(**spec)),
        )
        for spec, words in (
            ({"basicAuth": {"secret": "users"}}, "no Secret 'users'"),
            ({"forwardAuth": {"address": "http://login/verify"}}, "no Service login"),
        )
    ),
    *(
        Case(
            kind="IngressRoute", field="`routes`, `tls`", healthy=SITE, words=words,
            when="Its class, a Service, a Middleware or the Secret is missing, or a rule is taken.",
            broken=applied(broken), mended=None if "belongs" in words else SITE,
        )
        for broken, words in (
            (ingressroute(ingressClassName="traefik-internal"), "may be a private one"),
            (ingressroute(rule(to={"port": 81})), "no TCP port 81"),
            (ingressroute(rule("Host(`web.test`)", "login")), "no Middleware 'login'"),
            (ingressroute(tls={"secretName": "web"}), "Secret web"),
            (ingressroute(rule(priority=99), name="other"), "web.test/ belongs to"),
        )
    ),
)  # fmt: skip
