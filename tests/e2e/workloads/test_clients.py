"""Unmodified Helm and kubectl on a real host, through `edgek proxy`."""

from __future__ import annotations

import json
import os
import re
import subprocess
import termios
from contextlib import contextmanager

import pytest

from tests.e2e.harness.apps import fetch
from tests.support.clients import HELM, KUBECTL, needs
from tests.support.polling import until_equal

pytestmark = [pytest.mark.long, pytest.mark.timeout(400), needs("kubectl")]
NAMESPACE = "clients"
IMAGE = "localhost/edgek-hello:1"


@contextmanager
def listening(node, *argv):
    """Runs a program on the host, and yields the local address that it prints first."""
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with subprocess.Popen([*node.prefix, *argv], **pipes) as process:
        try:
            found = re.search(r"127\.0\.0\.1:\d+", line := process.stdout.readline())
            assert found, line
            yield f"http://{found[0]}"
        finally:
            process.terminate()


class Clients:
    def __init__(self, node, home, server):
        self.node, self.home, self.server = node, home, server
        self.env = ("env", f"HOME={home}", f"KUBECONFIG={home}/config")
        (home / "config").touch(0o600)
        (home / "config").write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "c",
            "clusters": [{"name": "c", "cluster": {"server": server}}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "namespace": NAMESPACE}}],
        }))  # fmt: skip

    def kubectl(self, *argv, **options):
        return self.node.run(*self.env, KUBECTL, *argv, **options).stdout

    def helm(self, *argv, **options):
        return self.node.run(*self.env, HELM, *argv, cwd=self.home, timeout=200, **options)


@pytest.fixture(scope="module")
def clients(node, tmp_path_factory):
    node.apply(f"{{apiVersion: v1, kind: Namespace, metadata: {{name: {NAMESPACE}}}}}")
    try:
        with listening(node, "edgek", "proxy", "--port=0") as server:
            yield Clients(node, tmp_path_factory.mktemp("home"), server)
    finally:
        node.edgek("delete", "namespace", NAMESPACE, "--timeout=100s")


@pytest.fixture(scope="module")
def web(clients):
    """The address of the pod web, which answers on port 8080 and is behind the Service web."""
    clients.kubectl("run", "web", f"--image={IMAGE}", "--port=8080", "--expose")
    clients.kubectl("wait", "pod/web", "--for=condition=Ready", "--timeout=100s")
    address = clients.kubectl("get", "pod", "web", "-o=jsonpath={.status.podIP}")
    until_equal(lambda: f"{address}:8080" in clients.kubectl("get", "endpoints", "web"), True)
    until_equal(lambda: answers(clients.node, f"http://{address}:8080"), True)
    return address


def answers(node, url):
    return node.run("curl", "-sf", "-m5", url, check=False).stdout.startswith("web ")


@needs("helm")
def test_the_stock_chart_goes_through_its_life(node, clients):
    helm, wait = clients.helm, ("--wait", "--timeout=150s")
    helm("create", "demo")
    hook = clients.home / "demo/templates/tests/test-connection.yaml"  # No value sets its image.
    hook.write_text(hook.read_text().replace("image: busybox", f"image: {IMAGE}"))
    values = "image.repository=localhost/edgek-hello,image.tag=1,service.port=8080"
    values += ",autoscaling.enabled=true,resources.requests.cpu=200m"

    def tracks():
        path = "-o=jsonpath={.spec.template.metadata.labels.track}"
        return clients.kubectl("get", "deployment", "demo", path)

    helm("install", "demo", "./demo", "--set", values, *wait)
    assert "Deployment/demo" in clients.kubectl("get", "hpa", "demo")
    assert "Succeeded" in helm("test", "demo", "--timeout=150s").stdout
    helm("upgrade", "demo", "./demo", "--set", f"{values},podLabels.track=new", *wait)
    assert tracks() == "new"
    helm("rollback", "demo", "1", *wait)
    assert tracks() == ""
    assert fetch(node, f"demo.{NAMESPACE}", ":8080/").startswith("demo-")
    helm("uninstall", "demo", *wait)
    kinds = "deployments,services,serviceaccounts,hpa,secrets"
    assert "demo" not in clients.kubectl("get", kinds, "-o=name")


def test_port_forward_and_the_proxy_routes_reach_a_pod(node, clients, web):
    with listening(node, *clients.env, KUBECTL, "port-forward", "service/web", ":8080") as url:
        assert answers(node, url)
    for target in ("services/web:8080", "pods/web"):
        assert answers(node, f"{clients.server}/api/v1/namespaces/{NAMESPACE}/{target}/proxy/")


def test_exec_over_spdy_has_input_a_terminal_and_an_exit_code(node, clients, web):
    argv = (*clients.env, "KUBECTL_REMOTE_COMMAND_WEBSOCKETS=false", KUBECTL, "exec", "web")
    assert node.run(*argv, "-i", "--", "wc", "-c", input="x" * 10**6).stdout.strip() == "1000000"
    script = "until stty size | grep '31 97'; do sleep 1; done; exit 3"
    ours, theirs = os.openpty()
    with open(ours), open(theirs):
        termios.tcsetwinsize(theirs, (31, 97))
        command = [*node.prefix, *argv, "-it", "--", "sh", "-c", script]
        assert subprocess.call(command, stdin=theirs, stdout=theirs, timeout=120) == 3


def test_written_endpoints_get_packets_and_names(node, clients, web):
    subset = {"addresses": [{"ip": web}], "ports": [{"port": 8080}]}
    items = [
        {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **rest}
        for name, more in (("outside", {}), ("headless", {"clusterIP": "None"}))
        for kind, rest in (
            ("Service", {"spec": {"ports": [{"port": 80}], **more}}),
            ("Endpoints", {"subsets": [subset]}),
        )
    ]
    clients.kubectl("apply", "-f-", input="\n".join(map(json.dumps, items)))
    until_equal(lambda: answers(node, f"http://outside.{NAMESPACE}.svc.cluster.local"), True)
    until_equal(lambda: answers(node, f"http://headless.{NAMESPACE}.svc.cluster.local:8080"), True)


def test_debug_sees_the_target_and_makes_a_copy(node, clients, web):
    kubectl, debug = clients.kubectl, ("debug", "web", f"--image={IMAGE}")
    script = "until ps | grep [h]ttpd.-f; do sleep 1; done"
    kubectl(*debug, "--target=web", "-c", "look", "--", "ps")
    kubectl(*debug, "--copy-to=copy", "--share-processes", "-c", "look", "--", "sh", "-c", script)
    for pod in ("web", "copy"):
        until_equal(
            lambda pod=pod: "httpd -f" in kubectl("logs", pod, "-c", "look", check=False), True
        )


def test_describe_reads_every_kind_as_the_controllers_write_it(clients, web):
    """kubectl crashes where a field that Kubernetes always sets is missing."""
    kinds = clients.kubectl("api-resources", "--verbs=list", "-o=name").split()
    assert f"{web}:8080" in clients.kubectl("describe", ",".join(kinds))
