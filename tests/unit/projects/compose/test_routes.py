"""Traefik's labels and x-edgek become valid objects with their restrictions, or are refused."""

import json
import random

import pytest

from edgek.api.decoding.validation import warnings
from edgek.api.kinds.ingress_annotations import MIDDLEWARES, NGINX, TRAEFIK
from edgek.api.kinds.traefik_rules import Match, parse
from edgek.errors import Invalid
from edgek.projects.compose.host import Host
from tests.support.objects.compose import ANN, LOGIN, Result, claim, labelled, web

RULE = "routers.a.rule=Host(`a.test`)"


def notes(result, name):
    return result.docs[f"Ingress/{name}"]["metadata"].get("annotations", {})


def backend(result, name):
    return result.spec(f"Ingress/{name}")["rules"][0]["http"]["paths"][0]["backend"]["service"]


def refusal(make, *args, **more):
    with pytest.raises(Invalid) as raised:
        make(*args, **more)
    return raised.value.errors[0]


def test_the_usual_pair_of_routers():
    result = labelled(
        "traefik.enable=true", "traefik.docker.network=proxy", RULE, "routers.a.entrypoints=http",
        "routers.a.middlewares=To_TLS@docker", "middlewares.To_TLS.redirectScheme.scheme=https",
        "routers.b.rule=Host(`A.test`)", "routers.b.entryPoints=https,http", "routers.b.tls=true",
        "services.s.loadbalancer.server.port=8443", "services.s.loadbalancer.server.scheme=https",
    )  # fmt: skip
    assert notes(result, "a")[MIDDLEWARES] == "my-app-to-tls@kubernetescrd"
    assert result.spec("Middleware/to-tls") == {"redirectScheme": {"scheme": "https"}}
    assert notes(result, "b")[f"{TRAEFIK}router.entrypoints"] == "websecure"
    assert notes(result, "b")[f"{NGINX}backend-protocol"] == "HTTPS"
    assert backend(result, "b") == {"name": "web-routes", "port": {"number": 8443}}
    assert result.spec("Ingress/b")["tls"] == [{"hosts": ["a.test"]}]
    assert "tls" not in result.spec("Ingress/a")
    assert not result.warnings
    assert not [text for doc in result.docs.values() for text in warnings(doc)]


def test_a_disabled_service_has_no_route():
    assert not labelled("traefik.enable=False", RULE, "traefik.tcp.x=1").named("Ingress")


def test_middlewares_get_the_spelling_and_types_of_their_fields():
    result = labelled(
        RULE, "routers.a.middlewares=all,sso-login@kubernetescrd",
        "middlewares.all.chain.middlewares=auth, h,lan,zip,size,sso", LOGIN,
        "middlewares.auth.basicauth.removeheader=True", "middlewares.auth.basicauth.realm=1",
        "middlewares.h.headers.STSSeconds=60", "middlewares.h.headers.forcestsheader=1",
        "middlewares.h.headers.customrequestheaders.X-A.b=true", "middlewares.zip.compress=true",
        "middlewares.lan.ipwhitelist.sourcerange=10.0.0.0/8, ::1",
        "middlewares.size.buffering.memrequestbodybytes=5",
        "middlewares.sso.forwardauth.address=http://my_sso:9091/verify?rd=x",
        rest="  sso: {image: authelia, container_name: my_sso}\n",
    )  # fmt: skip
    links = [{"name": name} for name in ("auth", "h", "lan", "zip", "size", "sso")]
    assert {name: result.spec(f"Middleware/{name}") for name in result.named("Middleware")} == {
        "all": {"chain": {"middlewares": links}},
        "auth": {"basicAuth": {"secret": "auth-users", "removeHeader": True, "realm": "1"}},
        "h": {"headers": {
            "stsSeconds": 60, "forceSTSHeader": True, "customRequestHeaders": {"x-a.b": "true"},
        }},
        "zip": {"compress": {}},
        "lan": {"ipWhiteList": {"sourceRange": ["10.0.0.0/8", "::1"]}},
        "size": {"buffering": {"memRequestBodyBytes": 5}},
        "sso": {"forwardAuth": {"address": "http://sso-routes:9091/verify?rd=x"}},
    }  # fmt: skip
    assert notes(result, "a") == {MIDDLEWARES: "my-app-all@kubernetescrd,sso-login@kubernetescrd"}
    assert [name for name, doc in result.docs.items() if ANN in str(doc)] == ["Secret/auth-users"]
    assert result.spec("Service/sso-routes")["ports"][0]["port"] == 9091
    assert backend(result, "a")["port"] == {"number": 80}


@pytest.mark.parametrize(
    ("label", "said"),
    [
        ("routers.a.middlewares=auth@file", "no middleware auth@file"),
        ("routers.a.middlewares=", "may be a login"),
        ("routers.a.middleware=auth", "cannot honour"),
        ("routers.a.RULE=Host(`b.test`)", "twice"),
        ("routers.a.entrypoints=lan", "public ports"),
        ("routers.a.entrypoints=", "public ports"),
        ("routers.a.tls.options=mtls@file", "cannot honour"),
        ("routers.a.tls=yes", "true or false"),
        ("routers.a.priority=high", "whole number"),
        ("routers.a.service=api@internal", "no single service"),
        ("routers.b.tls=true", "no rule"),
        ("routers.b.rule=Host(``)", "empty"),
        ("routers.b.rule=Host(`b.test`) && ClientIP(`10.0.0.0/8`)", "cannot match"),
        ("routers.b.rule=Host(`b.test`) && !Path(`/x`)", "cannot read"),
        ("routers.b.rule=Path(`/a`) && PathPrefix(`/`) && Path(`/b`)", "two paths"),
        ("routers.b.rule=PathPrefix(`/{id:[0-9]+}`)", "not plain"),
        ("services.s.loadbalancer.server.port=http", "port number"),
        ("services.s.loadbalancer.server.url=http://x", "cannot honour"),
        ("middlewares.m.basicauth.users=ann:$$apr1$$hidden$$hidden", "htpasswd -nB"),
        ("middlewares.m.basicauth.users=", "no user"),
        ("middlewares.m.basicauth.usersfile=/users", "basicauth.users"),
        ("middlewares.m.digestauth.users=ann:realm:hidden", "use basicAuth"),
        ("middlewares.m.plugin.geoblock.allow=DE", "plugin"),
        ("middlewares.m.ipallowlist.sourcerange=lan", "not an address range"),
        ("middlewares.m.forwardauth.address=http://sso:9091/", "no service sso"),
        ("middlewares.m.chain.middlewares=auth@file", "no middleware"),
        ("traefik.frontend.auth.basic=ann:hidden", "only Traefik's HTTP"),
        ("traefik.tcp.routers.a.rule=HostSNI(`*`)", "`ports`"),
    ],
)
def test_what_cannot_be_enforced_is_refused_at_its_line(label, said):
    error = refusal(labelled, RULE, label)
    assert (error.file, error.line) == ("app/compose.yaml", 7)
    assert said in str(error)
    assert "hidden" not in str(error)


def test_two_services_cannot_define_one_middleware_differently():
    other = "  b: {image: b, labels: ['traefik.http.middlewares.auth.%s']}\n"
    assert labelled(LOGIN, rest=other % f"basicauth.users={ANN}").named("Middleware") == ["auth"]
    assert "web defines auth too" in str(refusal(labelled, LOGIN, rest=other % "compress=true"))


@pytest.mark.parametrize(
    "guarded",
    [
        ("routers.b.rule=PathPrefix(`/administration`)",),
        ("routers.b.rule=Host(`a.test`)",),
        ("routers.b.rule=PathPrefix(`/`)", "routers.b.priority=99"),
    ],
)
def test_a_login_cannot_lose_its_requests_to_an_open_router(guarded):
    error = refusal(labelled, *guarded, RULE, LOGIN, "routers.b.middlewares=auth")
    assert "a would get requests for a.test/" in str(error)


def test_warnings():
    result = labelled(RULE, "routers.a.tls.certresolver=le", LOGIN, "routers.b.tls=true",
                      "routers.b.rule=PathPrefix(`/long/path`)")  # fmt: skip
    assert [(w.line, w.message[:16]) for w in result.warnings] == [
        (7, "it has no effect"), (8, "no router of thi"), (10, "a would get requ"),
    ]  # fmt: skip


def test_rules():
    assert parse('(Host(`a`, `b`) || host("c.")) && PathPrefix(`/x`) || Path(`/y`)') == [
        Match("a", "/x"), Match("b", "/x"), Match("c", "/x"), Match("", "/y", exact=True),
    ]  # fmt: skip
    for rule in ("(" * 4000 + ")" * 4000, "not " * 2000 + "a", "Host(`a`)" + "()" * 4000):
        with pytest.raises(ValueError, match="edgek cannot"):
            parse(rule)


def test_any_labels_give_objects_or_errors():
    rng = random.Random(1)
    words = ["Host(`a`)", "Path(`/b`)", "PathPrefix(`/`)", "&&", "||", "true", "Host", *"(),`!1mé"]
    steps = "basicauth users chain middlewares headers customrequestheaders address forwardauth x"
    outcomes = set()
    for _ in range(300):
        keys = ["routers.a.rule"]
        for _ in range(rng.randrange(3)):
            keys.append(".".join(["middlewares.m", *rng.sample(steps.split(), rng.randint(1, 3))]))
        labels = {key: "".join(rng.choices(words, k=rng.choice((1, 1, 3)))) for key in keys}
        try:
            outcomes.add(*labelled(*map("=".join, labels.items())).named("Ingress"))
        except Invalid as error:
            outcomes.add(all(each.line >= 6 for each in error.errors))
    assert outcomes == {"a", True}


def test_a_host_name_with_tls_and_a_login():
    result = web("x-edgek: {host: a.test, port: '${PORT:-81}', issuer: home, login: family}")
    assert result.spec("Ingress/web")["tls"] == [{"hosts": ["a.test"]}]
    assert backend(result, "web")["port"] == {"number": 81}
    assert notes(result, "web") == {
        "cert-manager.io/cluster-issuer": "home", f"{NGINX}force-ssl-redirect": "true",
        f"{NGINX}auth-type": "basic", f"{NGINX}auth-secret": "family",
    }  # fmt: skip
    plain = web("expose: [80], x-edgek: {host: a.test, tls: no}")
    assert (notes(plain, "web"), list(plain.spec("Ingress/web"))) == ({}, ["rules"])


def test_a_host_name_is_no_way_around_a_login_in_the_labels():
    rest = "    x-edgek: {host: b.test}\n"
    error = refusal(labelled, RULE, LOGIN, "routers.a.middlewares=auth", rest=rest)
    assert "would lack the restrictions" in str(error)


def test_bind_mounts_as_replicated_claims_do_not_pin():
    result = web(
        "volumes: ['./d/a:/a', './d/b:/b', 'v:/v'], x-edgek: {claims: {/a: 9Gi, /b: 2Gi, /v: 3Gi}}",
        "volumes: {v: {}}\nx-edgek: {replica: {interval: 1m}, nodeSelector: {disk: ssd}}",
        files={"d/a/old": b"x"},
    )
    assert result.mounts()["/a"] == (claim("bind-d"), "a")
    sizes = {n: result.spec(f"PersistentVolumeClaim/{n}")["resources"] for n in ("bind-d", "v")}
    assert [size["requests"]["storage"] for size in sizes.values()] == ["9Gi", "3Gi"]
    assert result.named("VolumeReplica") == ["bind-d", "v"]
    assert result.spec("VolumeReplica/v") == {"claimName": "v", "interval": "1m"}
    assert (result.pod().get("nodeName"), result.pod()["nodeSelector"]) == (None, {"disk": "ssd"})
    assert [w.message for w in result.warnings] == [
        "the claim starts empty: ./d/a is not copied to it"
    ]


def test_a_node_is_chosen_for_all_that_share_a_volume():
    rest = "  b: {image: b, volumes: ['v:/v', '/srv:/srv']%s}\n  c: {image: c}\nvolumes: {v: {}}"
    keys = "volumes: ['v:/v'], x-edgek: {nodeName: attic}"
    result = web(keys, rest % "")
    assert [result.pod(n).get("nodeName") for n in ("web", "b", "c")] == ["attic", "attic", None]
    assert ["no files are copied from pi" in w.message for w in result.warnings] == [True]
    assert "another node" in str(refusal(web, keys, rest % ", x-edgek: {nodeName: pi}"))


@pytest.mark.parametrize(
    ("given", "said"),
    [
        ("[a]", "expected a mapping"),
        ("{host: a.test, logn: x}", 'did you mean "login"'),
        ("{host: a.test, login: ''}", "expected a name"),
        ("{host: a.test, login: null}", "no value"),
        ("{host: a.test, tls: maybe}", "true or false"),
        ("{host: a.test}", "declares no port"),
        ("{host: 'a b', port: 80}", "a b"),
        ("{login: family}", "add `host`"),
        ("{claims: {/data: much}}", "a size"),
        ("{claims: {/data: 1Gi}}", "no bind mount or volume"),
        ("{replica: {}}", "no volume"),
        ("{nodeName: 'a b'}", "a b"),
    ],
)
def test_a_wrong_extension_is_refused_at_its_line(given, said):
    error = refusal(web, f"x-edgek: {given}")
    assert (error.line, said in str(error)) == (3, True), error


def routed(declared="", *labels, **host):
    """A service with a router that names no port, on a host that knows something."""
    texts = [f"traefik.http.{text}" for text in (RULE, *labels)]
    text = f"services: {{web: {{image: app, labels: {json.dumps(texts)}, {declared}}}}}"
    return Result(text, host=Host(**host))


@pytest.mark.parametrize(
    ("declared", "of_image", "before", "port"),
    [
        ("", [9091, 51413], [], 9091),
        ("ports: ['51413:51413']", [9091, 51413], [], 9091),
        ("expose: [81]", [9091], [], 81),
        ("expose: [8080]", [80], [8080], 8080),  # A release has chosen that port.
        ("", [3000], [9091], 3000),  # The image has changed.
        ("ports: ['51413:51413']", None, [9091], 9091),  # The image is on another host.
    ],
)
def test_a_router_without_a_port_takes_the_lowest_as_traefik_does(declared, of_image, before, port):
    result = routed(declared, ports_of=lambda *_: of_image, routed={"web": before})
    assert backend(result, "a")["port"] == {"number": port}


def test_a_router_is_refused_if_nothing_has_a_port():
    assert "loadbalancer.server.port" in refusal(routed, ports_of=lambda *_: []).hint


def test_a_host_name_is_served_with_the_certificate_that_the_project_has_for_it():
    both = ("routers.b.rule=Host(`b.test`) || Host(`c.test`)", "routers.b.tls=true")
    result = routed("expose: [80]", *both, tls_secrets={"a.test-tls", "b.test-tls"})
    assert result.spec("Ingress/a")["tls"] == [{"hosts": ["a.test"], "secretName": "a.test-tls"}]
    assert result.spec("Ingress/b")["tls"] == [
        {"hosts": ["b.test"], "secretName": "b.test-tls"},
        {"hosts": ["c.test"]},
    ]


def test_a_middleware_from_elsewhere_is_accepted_only_if_the_project_has_it_stored():
    labels = ("routers.a.middlewares=Auth@file,all", "middlewares.all.chain.middlewares=sso@docker")
    result = routed("expose: [80]", *labels, middlewares={"auth.file", "sso.docker"})
    refs = "my-app-auth.file@kubernetescrd,my-app-all@kubernetescrd"
    assert notes(result, "a")[MIDDLEWARES] == refs
    assert result.spec("Middleware/all") == {"chain": {"middlewares": [{"name": "sso.docker"}]}}
    error = refusal(routed, "expose: [80]", *labels, middlewares={"auth", "sso.docker"})
    assert "auth@file, which may be a login" in error.message
