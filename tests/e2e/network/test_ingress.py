"""Two web apps by host and path, over TLS, on the ports 80 and 443 of a real host; and nobody's
request is lost to a rolling update, a new certificate or the agent's death."""

from __future__ import annotations

import json
import os
import shutil
import signal
import time

import pytest

from edgek.api.machinery.dualstack import ipv6_of
from edgek.config import Config
from edgek.network.addresses.ipam import gateway
from tests.e2e.conftest import Node
from tests.e2e.harness.waiting import agent_answers, report
from tests.support.objects import gatewaykit
from tests.support.objects.compose import LOGIN
from tests.support.objects.ingresses import ingress_yaml, key_pair, secret_yaml
from tests.support.paths import ROOT
from tests.support.polling import until
from tests.unit.status.behaviours.delivered.cases_middlewares import ingressroute, middleware, rule

SHOP = ROOT / "fixtures" / "apps" / "shop.yaml"
HOST = "shop.example.com"
pytestmark = [
    pytest.mark.timeout(300),
    pytest.mark.skipif(not shutil.which("haproxy", path="/usr/sbin"), reason="needs haproxy"),
]


@pytest.fixture(scope="module")
def shop(node: Node):
    node.apply(secret_yaml("shop-tls", key_pair(HOST)))
    node.edgek("apply", "-f", str(SHOP))
    node.apply(ingress_yaml("any-host", "/ Prefix shop-front:80"))
    node.settled()
    # The proxy may get the two Ingresses in two reloads.
    until(lambda: get(node, "/api/")[0] == '["apples", "pears"]', timeout_s=30)
    until(lambda: get(node, "/", "http", node.address)[1] == "200", timeout_s=30)
    yield node
    node.edgek("delete", "-f", str(SHOP))
    node.edgek("delete", "ingress/any-host", "secret/shop-tls")
    node.settled()
    ask = ("curl", "-sS", "-m5", f"http://{node.address}/")
    until(
        lambda: node.run(*ask, check=False).returncode == 7, timeout_s=30
    )  # refused: nobody has it


def get(node: Node, path: str, scheme: str = "https", host: str = HOST) -> tuple[str, str]:
    """(body, status)"""
    places = [word for n in (80, 443) for word in ("--resolve", f"{host}:{n}:{node.address}")]
    url = f"{scheme}://{host}{path}"
    said = node.run("curl", "-sSk", "-m5", *places, "-w", "\n%{http_code}", url, check=False)
    assert said.returncode != 2, said.stderr  # curl does not understand us
    body, _, status = said.stdout.rpartition("\n")
    return body.strip(), status


def test_requests_go_by_host_and_path(shop: Node) -> None:
    fronts = {
        p["metadata"]["name"] for p in shop.json("get", "pods", "-l", "app=shop-front")["items"]
    }
    seen = {get(shop, "/")[0].split()[0] for _ in range(20)}
    assert seen == fronts, "each replica answers"
    assert get(shop, "/api/") == ('["apples", "pears"]', "200")
    assert get(shop, "/api/", "http")[1] == "308"
    pod = next(iter(fronts))  # by the way that a stranger's packets take
    said = shop.edgek("exec", pod, "--", "wget", "-qO-", f"http://{shop.address}/")
    assert said.split()[0] in fronts


def test_service_and_ingress_answer_by_ipv6(shop: Node) -> None:
    vip = shop.json("get", "service", "shop-front")["spec"]["clusterIP"]
    block = shop.json("get", "nodes")["items"][0]["spec"]["podCIDR"]
    for address in (vip, gateway(block)):
        url = f"http://[{ipv6_of(Config(node_name='n').ipv6_prefix, address)}]/"
        assert shop.run("curl", "-sSg", "-m5", url).stdout.startswith("shop-front"), address


def test_get_says_where_it_is_served_and_what_is_wrong(shop: Node) -> None:
    shop.apply(ingress_yaml("broken", "broken.test/ Prefix nobody:80"))
    rows = {}

    def told() -> bool:
        table = shop.edgek("get", "ingress").splitlines()[1:]
        rows.update({row.split()[0]: row for row in table})
        return "ServiceMissing" in rows.get("broken", "")

    until(told, timeout_s=30)
    assert "Served" in rows["shop"]
    assert shop.address in rows["shop"]
    assert "ServiceMissing" in shop.edgek("events", "--warnings")
    until(lambda: get(shop, "/", "http", "broken.test")[1] == "503", timeout_s=30)
    assert get(shop, "/")[1] == "200"
    shop.edgek("delete", "ingress", "broken")


def test_an_http_route_is_served_and_says_so(shop: Node) -> None:
    listener = gatewaykit.HTTPS.replace("name: web", "name: shop-tls")
    rewrite = "urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /api}}"
    asked = f"matches: [{{path: {{value: /v2}}}}], filters: [{{type: URLRewrite, {rewrite}}}]"
    route = gatewaykit.route(f"{asked}, backendRefs: [{{name: shop-api, port: 8080}}]", hosts=HOST)
    shop.apply(f"---\n{gatewaykit.gateway(listener)}\n---\n{route}")
    until(lambda: get(shop, "/v2/") == ('["apples", "pears"]', "200"), timeout_s=30)
    until(lambda: shop.edgek("get", "gateway,httproute").count("Accepted") == 2, timeout_s=30)
    shop.settled()
    shop.edgek("delete", "httproute/web", "gateway/web")


@pytest.mark.long
def test_an_ingressroute_is_served(shop: Node) -> None:
    to_api = rule("Host(`route.test`)", "api", to={"name": "shop-api", "port": 8080})
    shop.apply(middleware("api", addPrefix={"prefix": "/api"}))
    shop.apply(ingressroute(to_api, entryPoints=["websecure"]))
    until(lambda: get(shop, "/", host="route.test") == ('["apples", "pears"]', "200"), timeout_s=30)
    assert get(shop, "/", "http", "route.test")[1] == "308"
    assert "route.test" in shop.edgek("get", "ingressroute")
    assert "Settled" in shop.edgek("why", "ingressroute/web")
    shop.edgek("delete", "ingressroute/web", "middleware/api")
    until(lambda: get(shop, "/", "http", "route.test")[1] == "200", timeout_s=30)


def test_a_compose_project_is_served_with_its_logins(shop: Node, tmp_path) -> None:
    service = {"image": "localhost/edgek-hello:1", "stop_grace_period": "1s", "expose": [8080]}
    labels = [
        "routers.a.rule=Host(`a.test`)", "routers.a.middlewares=auth", LOGIN,
        "routers.b.rule=Host(`b.test`)", "routers.b.middlewares=sso", "routers.b.entrypoints=web",
        "middlewares.sso.forwardauth.address=http://my_sso:8080/",
    ]  # fmt: skip
    services = {
        "web": {**service, "labels": [f"traefik.http.{label}" for label in labels]},
        "my_sso": {**service, "x-edgek": {"host": "sso.test"}},
    }
    (file := tmp_path / "compose.yaml").write_text(
        json.dumps({"name": "lab", "services": services})
    )
    shop.edgek("apply", "-f", str(file))
    ask = ("curl", "-s", "-m5", "-uann:password", "-HHost: a.test", f"http://{shop.address}/")
    until(lambda: shop.run(*ask, check=False).stdout.startswith("web-"), timeout_s=120)
    until(lambda: get(shop, "/", "http", "b.test")[0].startswith("web-"), timeout_s=120)
    until(lambda: get(shop, "/", "https", "sso.test")[0].startswith("my-sso-"), timeout_s=120)
    until(lambda: get(shop, "/", "http", "sso.test")[1] == "308", timeout_s=120)
    until(lambda: get(shop, "/", "http", "a.test")[1] == "401", timeout_s=120)
    shop.settled()
    shop.edgek("delete", "namespace", "lab")
    shop.settled()


@pytest.mark.alone
def test_no_request_is_lost_to_an_update_a_certificate_or_the_agents_death(shop: Node) -> None:
    load = shop.start_load(f"http://{shop.address}/", rate=200, seconds=25)
    time.sleep(2)  # the load is to be under way before anything changes
    shop.edgek("rollout", "restart", "deployment/shop-front")
    shop.apply(secret_yaml("shop-tls", key_pair(HOST)))
    shop.edgek("rollout", "status", "deployment/shop-front", "--timeout=60s")
    pid = shop.agent_pid
    os.kill(pid, signal.SIGKILL)
    until(lambda: agent_answers(shop, pid), timeout_s=30)
    result = report(load)
    assert result["failed"] == 0, json.dumps(result)
    assert len(result["bodies"]) >= 4, "pods of before and after"
