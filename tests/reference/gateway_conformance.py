"""Plays the HTTPRoute cases of Gateway API's conformance suite against the real HAProxy.

    GATEWAY_API=CHECKOUT .venv/bin/python -m pytest tests/reference/gateway_conformance.py

CHECKOUT is a copy of kubernetes-sigs/gateway-api. Its manifests are applied to a cluster in memory,
and the requests, answers and reasons are read from its Go source. No Go code runs.

At commit 4564255, 23 of the 25 core cases pass. HTTPRouteMultipleGateways needs an address for each
Gateway, and HTTPRouteServiceTypes needs IPv6 EndpointSlices.
"""

import os
import re
from collections import Counter
from pathlib import Path

import pytest
import yaml

from edgek.api.kinds.gateway import ReferenceGrant
from edgek.api.kinds.httproute import HTTPRoute
from edgek.errors import Invalid
from tests.support.network.route_player import ask, on_loopback, play  # noqa: F401
from tests.support.objects.gatewaykit import certificate
from tests.support.objects.storagekit import three_nodes

SUITE = Path(os.environ["GATEWAY_API"]) / "conformance"
INFRA = "gateway-conformance-infra"
CORE = {"Gateway", "HTTPRoute", "ReferenceGrant"}
SERVICES = ["", *(f"infra-backend-v{n}" for n in (1, 2, 3)), "web-backend", "app-backend-v1"]
FAILING = {
    "HTTPRouteMultipleGateways": "all Gateways have the same addresses",
    "HTTPRouteServiceTypes": "it needs IPv6 EndpointSlices",
}
EXPECTED = (AssertionError, Invalid)
TOKEN = re.compile(r'"(?:[^"\\\n]|\\.)*"|//.*|[\w.]+|[{},:]')


def core_cases():
    for file in sorted(SUITE.glob("tests/httproute-*.go")):
        for source in re.split(r"\nvar (?=\w+ = \w+\.ConformanceTest)", file.read_text())[1:]:
            name = source.split()[0]
            fails = pytest.mark.xfail(
                name in FAILING, reason=FAILING.get(name, ""), strict=True, raises=EXPECTED
            )
            if set(re.findall(r"features\.Support(\w+)", source)) <= CORE:
                yield pytest.param(name, source, id=name, marks=fails)


def literal(tokens):
    """The Go composite literal after an opening brace. Entries without a key get numbers."""
    found, key, value = {}, None, None
    for token in tokens:
        if token == ":":
            key, value = value, None
        elif token in ",}":
            if value is not None:
                found[len(found) if key is None else key] = value
            if token == "}":
                return found
            key = value = None
        elif not token.startswith("//"):
            value = literal(tokens) if token == "{" else token.strip('"')
    raise AssertionError("the literal has no end")


def exchanges(source):
    source = re.sub(r"\w+\.InfraBackendServiceNameV(\d)", r'"infra-backend-v\1"', source)
    for start in re.finditer(r"(?<!ExpectedRequest)\{(?=\s*Request:\s+http\.Request)", source):
        yield literal(iter(TOKEN.findall(source[start.end() :])))


def https_exchanges(source):
    rows = re.findall(r'host: "(.*?)", statusCode: (\d+)(?:, backend: .*V(\d))?', source)
    for host, status, number in rows:
        yield {
            "Request": {"Host": host, "Path": "/", "Scheme": "https"},
            "Response": {"StatusCode": status},
            "Backend": f"infra-backend-v{number}",
        }


def check(cluster, play, cases):  # noqa: F811
    def request(sent):
        url = f"{sent.get('Scheme', 'http')}://{sent.get('Host', '127.0.0.1')}{sent['Path']}"
        return ask(url, sent.get("Headers"), sent.get("Method", "GET"))

    routes = on_loopback(cluster.snapshot, lambda backend: SERVICES.index(backend.service))
    answers = play(routes, [request(case["Request"]) for case in cases])
    for case, answer in zip(cases, answers, strict=True):
        assert answer.status == int(case.get("Response", {}).get("StatusCode", 200)), case
        if answer.status == 200 and "Backend" in case:
            assert SERVICES[answer.app] == case["Backend"], case
        wanted = case.get("ExpectedRequest", {})
        for name, value in wanted.get("Request", {}).get("Headers", {}).items():
            assert ",".join(answer.sent(name)) == value, case
        assert not any(map(answer.sent, wanted.get("AbsentHeaders", {}).values())), case
        if to := case.get("RedirectRequest"):
            assert answer.header("location") == [f"http://{to['Host']}{case['Request']['Path']}"]
    return answers


def check_status(cluster, source):
    """The routes have the faults that the case names, and no others."""
    cluster.settle()
    faults = set()
    for route in cluster.snapshot.list(HTTPRoute):
        assert len(route.status.parents) == len(route.spec.parent_refs)
        for parent in route.status.parents:
            assert {c.type for c in parent.conditions} == {"Accepted", "ResolvedRefs"}
            assert {c.observed_generation for c in parent.conditions} == {route.metadata.generation}
            faults |= {c.reason for c in parent.conditions if c.status != "True"}
    assert faults == set(re.findall(r"RouteReason(\w+)", source))


@pytest.mark.parametrize(("name", "source"), list(core_cases()))
def test_a_core_case(name, source, play):  # noqa: F811
    cluster = three_nodes()
    for file in ("base/manifests.yaml", *re.findall(r'"(tests/.*?\.yaml)"', source)):
        text = (SUITE / file).read_text().replace("{GATEWAY_CLASS_NAME}", "edgek")
        wanted = (doc for doc in yaml.safe_load_all(text) if doc and doc["kind"] != "Deployment")
        cluster.apply(*map(yaml.safe_dump, wanted))
    secret = certificate("*.org", "*.wildcard.org", name="tls-validity-checks-certificate")
    cluster.apply(secret.replace("namespace: default", f"namespace: {INFRA}"))
    check_status(cluster, source)
    cases = list((https_exchanges if name == "HTTPRouteHTTPSListener" else exchanges)(source))
    assert cases or "ExpectedResponse" not in source
    if name == "HTTPRouteReferenceGrant":
        check(cluster, play, [cases.pop(0)])
        cluster.delete(ReferenceGrant, "reference-grant", "gateway-conformance-web-backend")
    elif name == "HTTPRouteObservedGenerationBump":
        rule = {"backendRefs": [{"name": SERVICES[2], "port": 8080}]}
        change = lambda doc: doc["spec"].update(rules=[rule])  # noqa: E731
        cluster.edit(HTTPRoute, "observed-generation-bump", change, INFRA)
        check_status(cluster, source)
    elif name == "HTTPRouteWeight":
        counts = Counter(answer.app for answer in check(cluster, play, cases * 500))
        assert dict(counts) == pytest.approx({1: 350, 2: 150}, abs=25)
    check(cluster, play, cases)
