"""Ingresses to routes and status: Kubernetes' precedence, and errors that stay with their owner."""

import base64

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa

from edgek.api.core import Secret, Service
from edgek.api.ingress import Ingress
from edgek.api.machinery.dualstack import ipv6_of
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Allocate, PutStatus
from edgek.network.routes.certificates import pair
from edgek.network.routes.ingress import is_ours, problems
from edgek.network.routes.merge import routes
from edgek.network.routes.model import Backend, Routes
from edgek.status.behaviours.registry import settled
from tests.support.benches.controllerkit import Bench, service_yaml
from tests.support.objects.ingresses import (
    CLASS,
    by_place,
    ingress_yaml,
    key_pair,
    secret_yaml,
    state,
)


@pytest.fixture
def bench() -> Bench:
    made = Bench()
    made.apply(service_yaml("web"), service_yaml("api"))
    made.settle()
    return made


def targets(bench: Bench) -> dict[str, Backend]:
    return {place: r.backends[0] for place, r in by_place(routes(bench.snapshot)).items()}


def shown(found: Routes) -> dict[str, str]:
    return {place: route.backends[0].service for place, route in by_place(found).items()}


def test_keys_of_hosts_paths_and_types(bench: Bench):
    bench.apply(
        ingress_yaml(
            "site",
            "web.test/ Prefix web:80",
            "web.test/login Exact api:80",
            "*.web.test/shop/ Prefix api:80",
            "/any ImplementationSpecific api:80",
        )
    )
    assert shown(routes(bench.snapshot)) == {
        "web.test/": "web",
        "=web.test/login": "api",
        ".web.test/shop/": "api",
        "/any/": "api",
    }


def test_targets_are_service_addresses_by_name_or_number(bench: Bench):
    web = bench.service()
    name = web.spec.ports[0].name
    rules = ["a.test/ Prefix web:80"] + ([f"b.test/ Prefix web:{name}"] if name else [])
    bench.apply(ingress_yaml("site", *rules))
    for target in targets(bench).values():
        assert (target.address, target.port) == (web.spec.cluster_ip, 80)


def test_the_proxy_reaches_a_service_with_ipv6_alone_by_the_ipv4_address_behind_it(bench: Bench):
    bench.apply(service_yaml("six", extra="  ipFamilies: [IPv6]\n"))
    bench.apply(ingress_yaml("site", "six.test/ Prefix six:80"))
    bench.settle()
    (target,) = targets(bench).values()
    address = bench.service("six").spec.cluster_ip
    assert ipv6_of(bench.config.ipv6_prefix, target.address) == address


def test_a_default_backend_yields_to_every_path(bench: Bench):
    backend = "defaultBackend: {service: {name: api, port: {number: 80}}}"
    bench.apply(ingress_yaml("site", "web.test/x Prefix web:80", more=backend))
    bench.apply(ingress_yaml("rest", more=backend.replace("api", "web")))
    assert shown(routes(bench.snapshot)) == {"web.test/x/": "web", "web.test/": "api", "/": "web"}
    bench.apply(ingress_yaml("younger", "web.test/ Prefix web:80"))
    assert shown(routes(bench.snapshot))["web.test/"] == "web"


def test_the_older_of_two_has_the_path_until_it_goes(bench: Bench):
    bench.apply(ingress_yaml("older", "web.test/ Prefix web:80"))
    bench.advance(5)
    bench.apply(ingress_yaml("a-younger", "web.test/ Prefix api:80", "web.test/b Exact api:80"))
    bench.settle()
    assert shown(routes(bench.snapshot)) == {"web.test/": "web", "=web.test/b": "api"}
    assert state(bench, "older") == [(80, None)]
    assert state(bench, "a-younger") == [(80, "PathTaken")]
    bench.delete(Ingress, "older")
    bench.settle()
    assert shown(routes(bench.snapshot))["web.test/"] == "api"
    assert state(bench, "a-younger") == [(80, None)]


@pytest.mark.parametrize(
    ("rule", "reason"),
    [
        ("web.test/ Prefix nobody:80", "ServiceMissing"),
        ("web.test/ Prefix web:81", "PortMissing"),
        ("web.test/ Prefix db:80", "ServiceWithoutAddress"),
    ],
)
def test_what_is_missing_is_said_and_spares_the_others(bench: Bench, rule: str, reason: str):
    bench.apply(service_yaml("db", extra="  type: ExternalName\n  externalName: db.b.svc\n"))
    bench.apply(ingress_yaml("site", rule), ingress_yaml("good", "good.test/ Prefix web:80"))
    bench.settle()
    assert state(bench) == [(80, reason)]
    assert state(bench, "good") == [(80, None)]
    assert ("Warning", reason) in {(e[0], e[1]) for e in _events(bench)}
    found = targets(bench)
    assert found["web.test/"].address == ""  # 503, and no other Ingress's "/"
    assert found["good.test/"].address
    made = bench.snapshot.get(Ingress, "default", "site")
    assert settled(made, bench.snapshot, bench.now).state == "Unsettled"


def _events(bench: Bench) -> list[tuple[str, str]]:
    docs = bench.store.list("Event").docs
    return [(d["type"], d["reason"]) for d in docs]


def test_a_service_that_comes_heals_its_ingress(bench: Bench):
    bench.apply(ingress_yaml("site", "web.test/ Prefix late:80"))
    bench.settle()
    assert state(bench) == [(80, "ServiceMissing")]
    bench.apply(service_yaml("late"))
    bench.settle()
    assert state(bench) == [(80, None)]


def test_certificates_by_host_and_the_one_for_all_others(bench: Bench):
    one, other = key_pair(), key_pair()
    bench.apply(secret_yaml("one", one), secret_yaml("other", other))
    tls = "tls: [{hosts: [web.test, '*.web.test'], secretName: one}, {secretName: other}]"
    bench.apply(ingress_yaml("site", "web.test/ Prefix web:80", more=tls))
    bench.settle()
    assert state(bench) == [(80, None), (443, None)]
    usual, named = routes(bench.snapshot).certificates
    assert (usual.hosts, named.hosts) == ((), ("web.test", "*.web.test"))
    assert "PRIVATE" in named.pem
    assert "PRIVATE" not in repr(named)


def test_a_secret_in_error_is_said_of_https_alone(bench: Bench):
    tls = "tls: [{hosts: [web.test], secretName: cert}]"
    bench.apply(ingress_yaml("site", "web.test/ Prefix web:80", more=tls))
    bench.settle()
    assert state(bench) == [(80, None), (443, "SecretMissing")]
    bench.apply(secret_yaml("cert", {"tls.crt": "bm8=", "tls.key": "bm8="}))
    bench.settle()
    assert state(bench) == [(80, None), (443, "SecretInvalid")]
    assert routes(bench.snapshot).certificates == ()
    bench.delete(Secret, "cert")
    bench.apply(secret_yaml("cert", key_pair()))
    bench.settle()
    assert state(bench) == [(80, None), (443, None)]


def test_pairs_that_the_proxy_would_refuse():
    good, other = key_pair(), key_pair()
    assert pair(good["tls.crt"], good["tls.key"])[1] == ""
    assert "does not match" in pair(good["tls.crt"], other["tls.key"])[1]
    assert "not a PEM private key" in pair(good["tls.crt"], "")[1]
    assert "not a PEM certificate" in pair("%%", good["tls.key"])[1]
    weak = key_pair(key=rsa.generate_private_key(65537, 1024))
    assert "too weak" in pair(weak["tls.crt"], weak["tls.key"])[1]


def test_classes(bench: Bench):
    names = {"none": "", "edgek": "ingressClassName: edgek", "nginx": "ingressClassName: nginx"}
    for name, more in names.items():
        bench.apply(ingress_yaml(name, f"{name}.test/ Prefix web:80", more=more))

    def served() -> set[str]:
        found = bench.snapshot.list(Ingress)
        return {i.metadata.name for i in found if is_ours(i, bench.snapshot)}

    bench.settle()
    assert served() == {"none", "edgek"}
    assert state(bench, "nginx") == [(80, "ClassMissing")]
    bench.apply(CLASS.format(name="nginx", usual="true", controller="k8s.io/ingress-nginx"))
    assert served() == {"edgek"}
    bench.apply(CLASS.format(name="mine", usual="true", controller="edgek.dev/ingress"))
    assert served() == {"none", "edgek"}


@pytest.mark.parametrize(("first", "error"), [("nginx", "ClassMissing"), ("edgek", None)])
def test_an_ingress_that_goes_to_another_controller_loses_our_status(bench: Bench, first, error):
    def listed():
        bench.settle()
        return bench.snapshot.get(Ingress, "default", "site").status.load_balancer.ingress

    bench.apply(ingress_yaml("site", "web.test/ Prefix web:80", more=f"ingressClassName: {first}"))
    (ours,) = listed()
    assert state(bench) == [(80, error)]
    bench.apply(CLASS.format(name="other", usual="false", controller="x.test/y"))
    bench.apply(ingress_yaml("site", "web.test/ Prefix web:80", more="ingressClassName: other"))
    assert listed() == ()
    for theirs in ({"ip": ours.ip}, {"ip": "198.51.100.7", "ports": [{"port": 80}]}):
        key = ObjectKey(Ingress.KIND, "default", "site")
        bench.commit(PutStatus(key, {"loadBalancer": {"ingress": [theirs]}}))
        assert [entry.ip for entry in listed()] == [theirs["ip"]]


def test_an_address_that_is_not_allocated_yet_is_no_problem(bench: Bench):
    bench.apply(ingress_yaml("site", "web.test/ Prefix soon:80"), service_yaml("soon"))
    bench.settle(["ingress"])
    assert state(bench) == [(80, None)]
    key = ObjectKey(Service.KIND, "default", "soon")
    bench.commit(Allocate(key, {"spec.clusterIP": "10.43.9.9"}))
    assert targets(bench)["web.test/"].address == "10.43.9.9"


def test_a_kind_of_key_that_nobody_knows_is_an_error_of_its_secret():
    good = key_pair()
    raw = base64.b64decode(good["tls.key"])
    body = base64.b64decode("".join(raw.decode().splitlines()[1:-1]))
    odd = body.replace(bytes.fromhex("06072a8648ce3d0201"), bytes.fromhex("06072a8648ce3d0909"))
    assert odd != body
    pem = b"-----BEGIN PRIVATE KEY-----\n" + base64.encodebytes(odd)
    pem += b"-----END PRIVATE KEY-----\n"
    found, why = pair(good["tls.crt"], base64.b64encode(pem).decode())
    assert (found, bool(why)) == ("", True)


def test_a_taken_path_does_not_name_another_namespaces_ingress(bench: Bench):
    rule = "web.test/ Prefix web:80"
    bench.apply(ingress_yaml("ledger", rule).replace("default", "kube-system"))
    bench.advance(5)
    bench.apply(ingress_yaml("mine", rule))
    bench.settle()
    (problem,) = problems(bench.snapshot.get(Ingress, "default", "mine"), bench.snapshot)
    assert problem.message == "web.test/ belongs to another namespace's Ingress, which is older"


def test_a_flipped_bit_in_any_private_number_of_an_rsa_key_is_found():
    key = rsa.generate_private_key(65537, 2048)
    good = key_pair(key=key)
    assert pair(good["tls.crt"], good["tls.key"])[1] == ""
    first, *lines, last = base64.b64decode(good["tls.key"]).splitlines()
    body = base64.b64decode(b"".join(lines))
    for name in ("d", "p", "q", "dmp1", "dmq1", "iqmp"):
        number = getattr(key.private_numbers(), name)
        size = (number.bit_length() + 7) // 8
        damaged = body.replace(number.to_bytes(size), (number ^ 4).to_bytes(size))
        pem = base64.b64encode(first + b"\n" + base64.encodebytes(damaged) + last).decode()
        assert pair(good["tls.crt"], pem) == ("", "tls.key is damaged")
