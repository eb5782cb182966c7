"""Pods and routes that do not come up on a real host are told, and their remedies mend them."""

import json
import shutil

import pytest

from tests.e2e.conftest import Node
from tests.support.polling import until

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(400),
    pytest.mark.skipif(not shutil.which("haproxy", path="/usr/sbin"), reason="needs haproxy"),
]

FAULTS = """
apiVersion: v1
kind: Pod
metadata: {name: shelf}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: v, emptyDir: {}}]
  containers:
    - name: c
      image: localhost/edgek-hello:1
      env: [{name: ROOM, valueFrom: {fieldRef: {fieldPath: "metadata.annotations['room']"}}}]
      volumeMounts: [{name: v, mountPath: /v, subPathExpr: $(ROOM)/x}]
      command: [sh, -c, "cat /proc/uptime >/v/started; exec sleep 600"]
      readinessProbe:
        exec: {command: [sh, -c, "test -e /v/probed || cat /proc/uptime >/v/probed"]}
        initialDelaySeconds: 3
        timeoutSeconds: 10
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: typo}
spec:
  selector: {matchLabels: {app: typo}}
  template:
    metadata: {labels: {app: typo}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: c
          image: localhost/edgek-hello:1
          readinessProbe: {httpGet: {port: 8080, path: /helth}, periodSeconds: 5}
---
apiVersion: v1
kind: Pod
metadata: {name: login, labels: {app: login}}
spec:
  terminationGracePeriodSeconds: 0
  containers:
    - name: c
      image: localhost/edgek-hello:1
      command:
        - sh
        - -c
        - |
          mkdir -p /tmp/www/cgi-bin && cd /tmp/www && echo hello >index.html && echo 500 >status
          echo '#!/bin/sh' >cgi-bin/a
          echo 'printf "Status: $(cat /tmp/www/status) X\\r\\n\\r\\n"' >>cgi-bin/a
          chmod +x cgi-bin/a && exec httpd -f -p 8080
---
apiVersion: v1
kind: Service
metadata: {name: login}
spec: {selector: {app: login}, ports: [{port: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: closed
  annotations: {nginx.ingress.kubernetes.io/auth-url: "http://login:8080/cgi-bin/a"}
spec:
  rules:
    - host: closed.test
      http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: login, port: {number: 8080}}}}
"""


def cause(node: Node, name: str) -> dict:
    found = (c for c in node.json("status")["causes"] if c["name"] == name)
    return next(found, {"state": "Settled", "reason": ""})


def told(node: Node, name: str, state: str, words: str, timeout_s: float = 60) -> dict:
    def is_told() -> bool:
        node.run("sleep", "3")
        found = cause(node, name)
        return found["state"] == state and words in found["reason"]

    until(is_told, f"{name} is {state}: {words}", timeout_s)
    return cause(node, name)


def visit(node: Node) -> str:
    curl = ("curl", "-s", "-m9", "-o/dev/null", "-w%{http_code}", "-HHost: closed.test")
    return node.run(*curl, f"http://{node.address}/", check=False).stdout


def mend_the_sub_path(node: Node) -> None:
    assert "annotation" in told(node, "shelf", "Unsettled", 'missing value for "ROOM"')["remedy"]
    node.edgek("annotate", "pod/shelf", "room=a")
    node.edgek("wait", "--for=condition=Ready", "pod/shelf", "--timeout=30s")
    times = node.edgek("exec", "shelf", "--", "cat", "/v/started", "/v/probed").splitlines()
    started, probed = (float(line.split()[0]) for line in times)
    assert probed - started > 2.8


def mend_the_login(node: Node) -> None:
    until(lambda: visit(node) == "500", "the login server errs")
    for _ in range(4):
        node.run("sleep", "4")
        assert visit(node) == "500"
    told(node, "closed", "Unsettled", "(Service login) answers with a server error")
    node.edgek("exec", "login", "--", "sh", "-c", "echo 200 >/tmp/www/status")
    told(node, "closed", "Settled", "")
    assert visit(node) == "200"


def mend_the_probe(node: Node) -> None:
    def version() -> str:
        return node.json("get", "pods", "-l", "app=typo")["items"][0]["metadata"]["resourceVersion"]

    assert "path /helth" in told(node, "typo", "Unsettled", "statuscode: 404", 150)["remedy"]
    before = version()
    node.run("sleep", "12")
    assert version() == before, "further failures write no status"
    path = "/spec/template/spec/containers/0/readinessProbe/httpGet/path"
    patch = json.dumps([{"op": "replace", "path": path, "value": "/"}])
    node.edgek("patch", "deployment/typo", "--type=json", "-p", patch)
    told(node, "typo", "Settled", "")


def test_a_sub_path_a_login_server_and_a_probe(node: Node) -> None:
    node.apply(FAULTS)
    try:
        mend_the_sub_path(node)
        told(node, "typo", "Settling", "statuscode: 404")
        mend_the_login(node)
        mend_the_probe(node)
    finally:
        names = ("pod/shelf", "pod/login", "deployment/typo", "service/login", "ingress/closed")
        node.edgek("delete", *names)
