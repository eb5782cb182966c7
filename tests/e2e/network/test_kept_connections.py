"""On two real hosts, the proxy keeps its connections to a pod on each, and loses no request."""

import json
import shutil
import subprocess
import sys
from contextlib import contextmanager

import pytest

from tests.e2e.conftest import cluster, hosts
from tests.e2e.harness.three_hosts import members
from tests.installed.harness import cache
from tests.support.objects.ingresses import ingress_yaml
from tests.support.polling import until
from tests.unit.status.behaviours.delivered.cases_routes import policy

NAME = "kept"
ANSWER = "$server_addr $remote_addr $connection_requests"
SERVER = f'listen 8080; listen 8081 http2; return 200 "{ANSWER}";'
NGINX = f"events {{}} http {{ access_log off; server {{ {SERVER} }} }}"
START = f"echo '{NGINX}' > /tmp/conf; exec nginx -c /tmp/conf -g 'daemon off;'"
APP = f"""\
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: web}}
spec:
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      containers:
        - name: web
          image: localhost/nginx:1
          command: {json.dumps(["sh", "-c", START])}
          readinessProbe: {{httpGet: {{path: /, port: 8080}}}}
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{selector: {{app: web}}, ports: [{{port: 80, targetPort: 8080}}]}}
---
apiVersion: v1
kind: Service
metadata: {{name: calls}}
spec: {{selector: {{app: web}}, ports: [{{port: 8081}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: calls, annotations: {{nginx.ingress.kubernetes.io/backend-protocol: GRPC}}}}
spec:
  rules:
    - host: calls.test
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {{service: {{name: calls, port: {{number: 8081}}}}}}
"""
# It keeps one connection, repeats nothing, and sends 60 more requests after its input has ended.
CLIENT = """
import http.client, itertools, json, select, sys
connection, seen, left = http.client.HTTPConnection(sys.argv[1], timeout=20), [], 60
for method in itertools.cycle(sys.argv[2:]):
    connection.request(method, "/")
    answer = connection.getresponse()
    seen.append([method, answer.status, *answer.read().decode().split()])
    if len(seen) == 20:
        print(flush=True)
    if not (left := left - len(select.select([sys.stdin], [], [], 0.002)[0])):
        break
print(json.dumps(seen))
"""
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(420),
    pytest.mark.skipif(not shutil.which("haproxy", path="/usr/sbin"), reason="needs haproxy"),
]


@contextmanager
def asking(node, *methods):
    """Afterwards the list has each answer's method, pod, client and number on its connection."""
    argv, seen = [*node.prefix, sys.executable, "-c", CLIENT, node.address, *methods], []
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
        client.stdout.readline()
        yield seen
        answers = json.loads(client.communicate()[0])
    assert not [answer for answer in answers if answer[1] != 200]
    seen += ((method, *words) for method, _, *words in answers)


def test_an_update_a_policy_and_a_lost_host():
    def is_kept(on_block):
        with asking(first, "GET") as seen:
            pass
        return any(pod.startswith(on_block) and number != "1" for _, pod, _, number in seen)

    with hosts(2, NAME) as (first, second):
        for node in (first, second):
            node.edgek("image", "import", str(cache.images() / "nginx.tar"))
        first.apply(APP)
        first.apply(ingress_yaml("site", "/ Prefix web:80"))
        first.settled("180s")
        blocks = (first.json("get", "node", n.name)["spec"]["podCIDR"] for n in (first, second))
        near, far = (block.removesuffix("0/24") for block in blocks)
        until(lambda: first.run("curl", "-f", first.address, check=False).stdout, "it is served")
        until(lambda: is_kept(far), "connections to the other host are kept")

        with asking(first, "GET", "POST") as seen:
            first.edgek("rollout", "restart", "daemonset/web")
            first.edgek("rollout", "status", "daemonset/web", "--timeout=110s")
        assert len({pod for _, pod, _, _ in seen}) >= 3
        assert {client for _, _, client, _ in seen} == {f"{near}1"}
        assert {number for method, _, _, number in seen if method == "POST"} == {"1"}

        def only_near():
            urls = f"http://{first.address}/?[1-12]"
            return far not in first.run("curl", "-s", urls, check=False).stdout

        first.apply(policy("[]"))
        until(only_near, "the policy keeps the proxy out")
        first.edgek("delete", "networkpolicy/web")
        until(lambda: not only_near(), "the proxy is admitted again")
        until(lambda: is_kept(far), "connections are kept again")

        curl = "curl", "-s", "--fail-early", "-m15", "--rate", "200/s", "-XPUT", "-HHost:calls.test"
        calls = [*first.prefix, *curl, f"http://{first.address}/?[1-900]"]
        with (
            subprocess.Popen(calls, stdout=subprocess.PIPE) as caller,
            asking(first, "GET") as seen,
        ):
            cluster("cut", second.name, name=NAME)
            until(lambda: members(first)[second.name] == "dead", "the host is taken for dead")
            assert far.encode() in caller.communicate()[0]
        assert caller.returncode == 0, "a call to an HTTP/2 backend hung"
        assert all(pod.startswith(near) for _, pod, _, _ in seen[-30:])
