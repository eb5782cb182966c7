"""What `edgek adopt` keeps, names and refuses of a Traefik's work for the projects behind it."""

import base64
import json
import time
from types import SimpleNamespace

import pytest
import yaml

from edgek.api import manifest
from edgek.api.files.documents import Written
from edgek.api.machinery.places import TextPosition
from edgek.client.failure import Failure
from edgek.procedures.adopt import shared_networks
from edgek.procedures.adopt.checks.visitor import Check, VisitedRoute
from edgek.procedures.adopt.project.plan import Carried
from edgek.procedures.adopt.traefik import certificates, configuration, replacement
from edgek.procedures.docker.docker import LABEL, Container
from edgek.procedures.docker.record import AdoptionRecord
from edgek.projects.compose.project import Project

ANN = "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="
FLAGS = (
    "--providers.docker",
    "--providers.file.filename=/dynamic.yml",
    "--entryPoints.web.address=:80",
    "--entrypoints.websecure.address",
    ":443",
)
REDIRECT = "--entrypoints.web.http.redirections.entrypoint.to=websecure"
RESOLVER = (
    "--certificatesresolvers.LE.acme.storage=/acme.json",
    "--certificatesresolvers.LE.acme.dnschallenge.provider=cloudflare",
)
OPEN = {"routers.a.rule": "Host(`a.test`)"}
LOGIN = {"middlewares": {"auth": {"basicAuth": {"users": [ANN]}}}}


def container(project, image, labels=(), command=(), ports=()):
    own = {f"{LABEL}project": project, f"{LABEL}service": project}
    own |= {f"traefik.http.{key}": value for key, value in dict(labels).items()}
    bindings = {f"{inside}/tcp": [{"HostIp": ip, "HostPort": str(on)}] for ip, on, inside in ports}
    doc = {
        "Id": project,
        "Name": f"/{project}-1",
        "Image": image,
        "Created": "2026",
        "State": {"Running": True, "Restarting": False},
        "Config": {"Image": image, "Labels": own, "Cmd": list(command)},
        "HostConfig": {"NetworkMode": project, "PortBindings": bindings},
        "NetworkSettings": {"Networks": {project: {}}},
    }
    return Container(doc)


class TraefikProjects:
    """A Traefik in the project `door`, and the projects behind it."""

    def __init__(self):
        self.files, self.issuers, self.every = {}, {}, []

    def has(self, *flags, ports=(("", 80, 80), ("", 443, 443)), http=None, tls=None, **projects):
        self.files["/dynamic.yml"] = yaml.safe_dump({"http": http, "tls": tls}).encode()
        self.every = [container("door", "traefik:v3", (), (*FLAGS, *flags), ports)]
        self.every += (container(name, "app", labels) for name, labels in projects.items())
        return self

    def plan(self, project, group=None, written=None):
        found = [each for each in self.every if each.project == project]
        kept = [each for each in found if not replacement.services([each])]
        labels = written or found[0].doc["Config"]["Labels"]
        doc = {"services": {project: {"image": "app", "labels": labels}}}
        source = SimpleNamespace(
            containers=kept, project=Project("", "", "", doc, TextPosition((1, 1)))
        )
        made = SimpleNamespace(
            record=AdoptionRecord(project, project, ""), found=found, source=source
        )
        made.notes, made.doubts, made.carried = [], [], Carried()
        group = group or [each.project for each in self.every]
        replacement.add_to(made, self.every, {}, group, ())
        manifest.load_written([Written(d, TextPosition((1, 1))) for d in made.carried.docs], "plan")
        made.docs = {doc["metadata"]["name"]: doc for doc in made.carried.docs}
        return made

    def refusal(self, project, **more):
        with pytest.raises(Failure) as raised:
            self.plan(project, **more)
        return str(raised.value)


@pytest.fixture
def site(monkeypatch):
    it = TraefikProjects()

    def files(_container, path):
        return {path: it.files[path]} if path in it.files else {}

    def describe(_containers):
        return {"app": {"Config": {"ExposedPorts": {"9091/tcp": {}, "53/udp": {}}}}}

    monkeypatch.setattr(configuration, "_files", files)
    monkeypatch.setattr(configuration, "_READ", {})
    monkeypatch.setattr(replacement, "_proxy_ports", lambda: {80: 80, 443: 443})
    monkeypatch.setattr(replacement.images, "describe", describe)
    monkeypatch.setattr(replacement.cluster, "every", lambda _kind: it.issuers)
    monkeypatch.setattr(replacement.packages, "locate", lambda _package: "haproxy")
    return it


def certificate(*names, days=60):
    """Return a certificate and its key, as acme.json has them."""
    import datetime

    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "test")])
    end = datetime.datetime.fromtimestamp(time.time() + days * 86400, datetime.UTC)
    builder = x509.CertificateBuilder(
        name, name, key.public_key(), 1, end - datetime.timedelta(90), end
    )
    alternatives = x509.SubjectAlternativeName(list(map(x509.DNSName, names)))
    signed = builder.add_extension(alternatives, critical=False).sign(key, hashes.SHA256())
    pem = serialization.Encoding.PEM
    private = key.private_bytes(
        pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    parts = {"certificate": signed.public_bytes(pem), "key": private}
    return {field: base64.b64encode(data).decode() for field, data in parts.items()}


def test_only_a_traefik_that_reads_labels_is_replaced(site):
    door, app = site.has(app=OPEN).every
    others = [container("who", "traefik/whoami", (), FLAGS), container("old", "traefik", (), ())]
    assert replacement.services([door, app, *others]) == {"door"}
    assert shared_networks.split(
        ["door", "app", "who"], shared_networks.ties([door, app, others[0]])
    ) == [
        ["app", "door"],
        ["who"],
    ]
    assert site.plan("app").carried.ports == {"app": [9091]}


def test_a_static_file_counts_in_place_of_the_flags(site):
    site.files["/etc/traefik/traefik.toml"] = b"""[providers.docker]
[entryPoints.web]
address = ":80"
http.middlewares = ["auth@file"]"""
    assert "label traefik.http.routers.a.middlewares=auth@file" in site.has(app=OPEN).refusal("app")


ADMIN = {"rule": "Host(`a.test`) && PathPrefix(`/admin`)", "middlewares": ["auth"]}
SECURE = {"routers.b.rule": "Host(`a.test`)", "routers.b.tls": "true"}


@pytest.mark.parametrize(
    ("flags", "given", "said"),
    [
        (["--providers.docker.exposedByDefault=false"], {}, "Traefik ignores the router a"),
        (["--entrypoints.websecure.http.middlewares=unknown@file"], {}, "protects the router a"),
        ([], {"ports": [("", 8080, 80), ("", 8443, 443)]}, "set ingress_http_port"),
        ([], {"ports": []}, "on no port of this host"),
        ([], {"http": LOGIN | {"routers": {"admin": ADMIN}}}, "admin@file protects with auth"),
        (
            [],
            {"http": LOGIN | {"routers": {"x": ADMIN | {"rule": "HostRegexp(`.+\\.test`)"}}}},
            "x@file protects",
        ),
        ([], {"tls": {"options": {"default": {"clientAuth": {"caFiles": ["a"]}}}}}, "certificate"),
        (
            [REDIRECT],
            {
                "http": LOGIN,
                "app": OPEN
                | SECURE
                | {"routers.a.entrypoints": "web", "routers.b.middlewares": "auth@file"},
            },
            "would answer on port 80 without auth@file",
        ),
        (
            [],
            {
                "http": {"middlewares": {"old": {"basicAuth": {"users": ["ann:$apr1$a$b"]}}}},
                "app": OPEN | {"routers.a.middlewares": "old@file"},
            },
            "Traefik's middleware old@file",
        ),
    ],
)
def test_a_route_that_would_admit_more_refuses_its_project(site, flags, given, said):
    assert said in site.has(*flags, **{"app": OPEN, **given}).refusal("app")


def test_another_projects_login_counts_only_if_that_project_moves_too(site):
    admin = {"routers.x.rule": ADMIN["rule"], "routers.x.middlewares": "auth@file"}
    site.has(http=LOGIN, app=OPEN, other=admin)
    assert not site.plan("app").doubts
    assert "x@docker protects" in site.refusal("app", group=["app", "door"])
    assert "sudo edgek adopt door app" in site.refusal("app", group=["app"])


def test_an_entry_points_headers_are_only_a_note_and_its_login_may_be_in_a_chain(site):
    http = {"middlewares": {"all": {"chain": {"middlewares": ["auth"]}}, "zip": {"compress": {}}}}
    http["middlewares"] |= LOGIN["middlewares"]
    flag = "--entrypoints.websecure.http.middlewares=zip@file,auth@file"
    site.has(flag, http=http, app=OPEN | {"routers.a.middlewares": "all@file"})
    docs = site.plan("app").docs
    assert docs["all.file"]["spec"] == {"chain": {"middlewares": [{"name": "auth.file"}]}}
    assert docs["auth.file-users"]["stringData"] == {"auth": f"{ANN}\n"}
    assert not any("labels" in doc["metadata"] for doc in docs.values())
    assert "applies zip@file, auth@file to every router" in " ".join(site.plan("door").notes)


def test_a_login_server_is_reached_through_its_projects_route(site):
    http = {"middlewares": {"sso": {"forwardAuth": {"address": "http://login-1:9091/verify"}}}}
    site.has(http=http, app=OPEN | {"routers.a.middlewares": "sso@file"}, login=SECURE)
    address = site.plan("app").docs["sso.file"]["spec"]["forwardAuth"]["address"]
    assert address == "http://login-routes.login.svc:9091/verify"


def test_a_middleware_that_only_the_running_container_has_is_a_doubt(site):
    site.has(http=LOGIN, app=OPEN | {"routers.a.middlewares": "auth@file"})
    written = {"traefik.http.routers.a.rule": "Host(`a.test`)"}
    assert "omit auth@file" in site.plan("app", written=written).doubts[0]


def test_a_template_is_filled_from_variables_or_refused(site):
    site.has(app=OPEN).files["/dynamic.yml"] = b"{{ range $i := until 3 }}\n{{ end }}"
    assert "is a template" in site.refusal("app")
    site.every[0].doc["Config"]["Env"] = ["NAME=nas.test"]
    site.files["/dynamic.yml"] = b"http: {routers: {nas: {rule: 'Host(`{{ env \"NAME\" }}`)'}}}"
    assert "Host(`nas.test`) (nas, in Traefik's files)" in site.plan("door").doubts[0]


def test_a_traefik_at_one_address_is_a_doubt(site):
    site.has(ports=[("100.64.0.1", 443, 443)])
    assert "only at 100.64.0.1" in site.plan("door").doubts[0]


def test_each_host_name_gets_the_valid_certificate_that_lasts_longest(site):
    wild, expired = certificate("*.a.test"), certificate("old.test", days=-1)
    stored = [certificate("x.a.test", days=5), wild, expired]
    site.files["/acme.json"] = json.dumps({"LE": {"Certificates": stored}}).encode()
    rule = {"routers.a.rule": "Host(`x.a.test`) || Host(`old.test`)"}
    made = site.has(*RESOLVER, app=rule).plan("app")
    assert list(made.docs) == ["x.a.test-tls"]
    assert made.docs["x.a.test-tls"]["data"]["tls.key"] == wild["key"]
    assert "no valid certificate for old.test" in " ".join(made.notes)
    assert "create le --acme letsencrypt --default --dns cloudflare" in made.carried.reminders[0]
    assert not made.doubts


@pytest.mark.parametrize(("kind", "renews"), [("acme", True), ("ca", False)])
def test_a_local_ca_never_replaces_a_carried_certificate(site, kind, renews):
    site.files["/acme.json"] = json.dumps(
        {"le": {"Certificates": [certificate("a.test")]}}
    ).encode()
    meta = {"name": "home", "annotations": {certificates.DEFAULT: "true"}}
    site.issuers["home"] = {"metadata": meta, "spec": {kind: {}}}
    made = site.has(*RESOLVER, app=OPEN).plan("app")
    assert bool(made.docs["a.test-tls"]["metadata"]["annotations"]) == renews
    assert ("Nothing renews it" in made.notes[0]) != renews
    assert not made.carried.reminders


@pytest.mark.parametrize("text", [None, b"{", b"[1]", b'{"le": {"Certificates": [{"key": 1}]}}'])
def test_certificates_that_cannot_be_read_are_a_doubt(site, text):
    site.files |= {"/acme.json": text} if text else {}
    assert "self-signed" in site.has(*RESOLVER, app=OPEN).plan("app").doubts[0]


def test_the_visitor_compares_only_what_both_proxies_serve(site):
    ports = [("", 80, 80), ("", 443, 443), ("", 8080, 8080)]
    site.has(REDIRECT, ports=ports, app=OPEN)
    kept = [VisitedRoute("https", "", 443, "a.test"), VisitedRoute("tcp", "", 5432)]
    others = [
        VisitedRoute("http", "", 80, "a.test"),
        VisitedRoute("https", "", 80, "a.test"),
        VisitedRoute("https", "", 443, "nas.test"),
        VisitedRoute("http", "", 8080),
    ]
    checks = [Check(route, 200) for route in (*kept, *others)]
    assert [check.route for check in replacement.comparable(checks, site.every)] == kept


def test_a_traefik_that_keeps_restarting_is_in_doubt(site):
    assert not site.has(blog=OPEN).plan("door").doubts
    site.every[0].doc["State"]["Restarting"] = True
    assert "door-1 keeps restarting" in site.plan("door").doubts[0]


@pytest.mark.parametrize(
    ("more", "is_lost"),
    [
        ({"entryPoints": ["web"]}, False),
        ({"entryPoints": ["web"], "tls": {}}, True),
        ({"entryPoints": ["websecure"]}, True),
    ],
)
def test_a_redirect_to_https_ends_no_route_that_comes_by_tls(site, more, is_lost):
    router = {"rule": "Host(`nas.test`)", "service": "nas", "middlewares": ["secure"], **more}
    middlewares = {"secure": {"redirectScheme": {"scheme": "https"}}}
    http = {"routers": {"nas": router}, "middlewares": middlewares}
    made = site.has("--entrypoints.websecure.http.tls=true", http=http).plan("door")
    assert ("nas.test" in "".join(made.doubts)) == is_lost
