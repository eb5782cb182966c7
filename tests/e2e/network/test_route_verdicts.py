"""On two real hosts, a route is Unsettled exactly while requests fail, and its remedy mends it."""

import shutil
import time

import pytest

from tests.e2e.conftest import hosts
from tests.e2e.harness.three_hosts import HELLO
from tests.e2e.harness.waiting import report
from tests.support.objects.annotations import nginx, with_annotations
from tests.support.objects.ingresses import ingress_yaml, key_pair, secret_yaml
from tests.support.polling import until
from tests.unit.status.behaviours.delivered.cases_routes import CHART, policy

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(300),
    pytest.mark.skipif(not shutil.which("haproxy", path="/usr/sbin"), reason="needs haproxy"),
]


@pytest.fixture(scope="module")
def two():
    with hosts(2, "routes") as nodes:
        # The pod does not declare its port, which is legal.
        hello = HELLO.replace("replicas: 2", "replicas: 1").replace("8080", "9")
        nodes[0].apply(hello.replace("ort: http", "ort: 8080"))
        nodes[0].apply(ingress_yaml("site", "/ Prefix hello:80"))
        works(nodes)
        yield nodes


def answers(nodes):
    curl = ("curl", "-s", "-m9", "-o/dev/null", "-w%{http_code}")
    return sorted(n.run(*curl, f"http://{n.address}/", check=False).stdout for n in nodes)


def works(nodes):
    until(lambda: answers(nodes) == ["200", "200"], "both hosts answer")
    nodes[0].settled()


def remedy(node, kind, words):
    """Wait for the one cause, and return the command of its remedy."""

    def alarms():
        return [c for c in node.json("status")["causes"] if c["state"] == "Unsettled"]

    until(alarms, "it is Unsettled")
    (cause,) = alarms()
    assert cause["kind"] == kind
    assert words in cause["reason"]
    return "edgek " + cause["remedy"].partition(": edgek ")[2]


@pytest.mark.parametrize(
    ("patch", "words"),
    [
        ('{"selector": {"app": "helo"}}', "app=helo matches no pod"),
        ('{"ports": [{"port": 80, "targetPort": 8081}]}', "they listen on 8080"),
    ],
)
def test_a_wrong_service(two, patch, words):
    two[0].edgek("patch", "service/hello", "-p", f'{{"spec": {patch}}}')
    command = remedy(two[0], "Service", words)
    until(lambda: answers(two) == ["503", "503"], "no host answers")
    two[0].run("sh", "-c", command)
    works(two)


@pytest.mark.parametrize("rules", [CHART, "[]"])
def test_a_policy_that_keeps_the_proxy_out(two, rules):
    two[0].apply(policy(rules, "hello", "{matchLabels: {app: hello}}"))
    command = remedy(two[0], "Ingress", "NetworkPolicy hello")
    until(lambda: answers(two) == ["200", "503"], "only the pod's host answers")
    two[0].run("sh", "-c", command)
    works(two)
    two[0].edgek("delete", "networkpolicy/hello")


def test_an_expired_certificate(two):
    two[0].apply(secret_yaml("site", key_pair(valid=(1.6e9, time.time() - 60))))
    site = ingress_yaml("site", "/ Prefix hello:80", more="tls: [{secretName: site}]")
    two[0].apply(with_annotations(site, nginx({"ssl-redirect": "false"})))
    command = remedy(two[0], "Secret", "expired")
    pem = "".join(f"echo {part} | base64 -d;" for part in key_pair().values())
    two[0].run("sh", "-c", f"f=$(mktemp); ({pem}) >$f; {command.replace('FILE', '$f')} && rm $f")
    works(two)


@pytest.mark.long
def test_https_to_a_backend_that_speaks_plain_http(two):
    key = "nginx.ingress.kubernetes.io/backend-protocol"
    two[0].edgek("annotate", "ingress/site", f"{key}=HTTPS")

    def told():
        answers(two)
        return "TLS handshake" in str(two[0].json("status")["causes"])

    until(told, "the failing requests are told")
    remedy(two[0], "Ingress", "the TLS handshake with Service hello fails")
    two[0].edgek("annotate", "ingress/site", f"{key}-")
    works(two)


@pytest.mark.long
@pytest.mark.alone
def test_a_headless_service_loses_no_request_to_a_rolling_update(two):
    spec = "{clusterIP: None, selector: {app: hello}, ports: [{port: 8080}]}"
    two[0].apply(f"{{apiVersion: v1, kind: Service, metadata: {{name: direct}}, spec: {spec}}}")
    two[0].apply(ingress_yaml("site", "/ Prefix direct:8080"))
    two[0].edgek("delete", "service/hello")
    time.sleep(2)  # Both proxies are to have the new route.
    works(two)
    loads = [node.start_load(f"http://{node.address}/", rate=50, seconds=15) for node in two]
    two[0].edgek("rollout", "restart", "deployment/hello")
    for result in map(report, loads):
        assert (result["failed"], len(result["bodies"])) == (0, 2), result
