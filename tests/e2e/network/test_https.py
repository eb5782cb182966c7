"""Three hosts serve nginx behind a login, and renew its certificate without the host that got it.

The CA, its name server and curl run on the hosts' switch.
"""

from __future__ import annotations

import base64
import json
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.backups import explained
from tests.e2e.harness.postgres import import_image
from tests.installed.harness import cache
from tests.support.polling import until
from tests.support.services.acmekit import ZONE, bind, pebble

NAME = "https"
SWITCH, CA_ADDRESS = f"/run/netns/ek-{NAME}-sw", "10.90.0.250"
HOST = f"notes.{ZONE}"
SLOW_S = 240
SITE = """\
apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata: {{name: pebble}}
spec:
  acme:
    server: {server}
    caBundle: {bundle}
    privateKeySecretRef: {{name: pebble-account}}
    solvers: [{{http01: {{ingress: {{}}}}}}]
---
apiVersion: v1
kind: Secret
metadata: {{name: login}}
stringData: {{auth: '{login}'}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: nginx}}
spec:
  selector: {{matchLabels: {{app: nginx}}}}
  template:
    metadata: {{labels: {{app: nginx}}}}
    spec:
      containers: [{{name: nginx, image: "localhost/nginx:1"}}]
---
apiVersion: v1
kind: Service
metadata: {{name: nginx}}
spec: {{selector: {{app: nginx}}, ports: [{{port: 80}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: notes
  annotations:
    cert-manager.io/cluster-issuer: pebble
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
    nginx.ingress.kubernetes.io/auth-type: basic
    nginx.ingress.kubernetes.io/auth-secret: login
spec:
  tls: [{{hosts: [{host}], secretName: notes-tls}}]
  rules:
    - host: {host}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {{service: {{name: nginx, port: {{number: 80}}}}}}
"""
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not shutil.which("debootstrap"), reason="needs debootstrap for the image"),
    pytest.mark.skipif(not shutil.which("haproxy", path="/usr/sbin"), reason="needs haproxy"),
]


def on_switch(*argv: str | Path, check: bool = True) -> str:
    argv = ("nsenter", f"--net={SWITCH}", *argv)
    return subprocess.run(argv, capture_output=True, text=True, check=check).stdout


def curl(node: Node, root: Path, url: str, *flags: str) -> dict:
    """Ask one host, trusting only `root`. Returns curl's variables, and the body."""
    fixed = (
        f"curl -s -m 30 --noproxy * --capath /nonexistent --connect-to ::{node.address}:".split()
    )
    said = on_switch(*fixed, "--cacert", root, "-w", "\\0%{json}", *flags, url, check=False)
    body, _, variables = said.rpartition("\\0")
    return {**json.loads(variables), "body": body}


def served(node: Node, root: Path) -> str:
    """The certificate with which the host serves nginx's page to the right password, or ""."""
    answer = curl(node, root, f"https://{HOST}/", "-u", "ada:sesame")
    is_page = answer["http_code"] == 200 and "Welcome to nginx" in answer["body"]
    return leaf(answer["certs"]) if is_page else ""


def leaf(chain: str) -> str:
    return "".join(chain.split("-----")[2].split())


def stored(node: Node) -> str:
    data = node.json("get", "secret/notes-tls")["data"]
    return leaf(base64.b64decode(data["tls.crt"]).decode())


def check_the_way_in(node: Node, root: Path) -> None:
    until(lambda: served(node, root), f"{node.name} serves the page", SLOW_S)
    plain = curl(node, root, f"http://{HOST}/a?b=c")
    assert (plain["http_code"], plain["redirect_url"]) == (308, f"https://{HOST}/a?b=c")
    for flags in ((), ("-u", "ada:wrong")):
        refused = curl(node, root, f"https://{HOST}/", *flags)
        assert refused["http_code"] == 401
        assert "nginx" not in refused["body"]


def publish_with_a_local_ca(three: tuple[Node, ...], root: Path) -> None:
    three[0].edgek("issuer", "create", "home", "--local", "--default")
    until(lambda: "home-root" in three[0].edgek("get", "secrets", "-A"), "it has a root", SLOW_S)
    root.write_text(three[0].edgek("issuer", "root", "home"))
    three[0].edgek("expose", "service/nginx", "--name=lab", "--host=lab.test", "--tls")
    until(lambda: curl(three[1], root, "https://lab.test/")["http_code"] == 200, "served", SLOW_S)


def renew_after_a_power_cut(three: tuple[Node, ...], root: Path) -> None:
    certificate = three[0].json("get", "certificate/notes-tls")
    home = certificate["metadata"]["annotations"]["edgek.dev/home"]
    three[0].edgek(
        "rollout", "status", "daemonset/nginx", f"--timeout={SLOW_S}s", timeout=2 * SLOW_S
    )
    cluster("kill", home, name=NAME)
    left = [node for node in three if node.name != home]
    old = {"", *map(stored, left)}
    # The certificate lasts an hour, so that it cannot expire in a slow run. This makes it due.
    left[0].edgek("annotate", "ingress/notes", "cert-manager.io/renew-before=59m55s")
    for node in left:
        until(lambda n=node: served(n, root) not in old, f"{node.name} has a new one", SLOW_S)


def test_https_with_a_login_survives_the_host_that_ordered_the_certificate(tmp_path: Path) -> None:
    image, root = cache.images() / "nginx.tar", tmp_path / "root.crt"
    hashed = subprocess.check_output(["openssl", "passwd", "-6", "-stdin"], input=b"sesame")
    with hosts(3, NAME) as three, explained(three):
        on_switch("ip", "link", "set", "lo", "up")
        on_switch("ip", "address", "add", f"{CA_ADDRESS}/24", "dev", "br0")
        for node in three:  # This is faster than copying. At once, the imports could conflict.
            import_image(node, image)
        records = [f"notes A {node.address}" for node in three]
        with (
            bind(SWITCH, tmp_path / "dns", CA_ADDRESS, records),
            pebble(SWITCH, tmp_path / "ca", CA_ADDRESS, lifetime_s=3600) as ca,
        ):
            root.write_text(ca.root())
            bundle = base64.b64encode(ca.ca_bundle.encode()).decode()
            login = f"ada:{hashed.decode().strip()}"
            three[0].apply(SITE.format(server=ca.directory, bundle=bundle, login=login, host=HOST))
            for node in three:
                check_the_way_in(node, root)
            publish_with_a_local_ca(three, tmp_path / "home.crt")
            renew_after_a_power_cut(three, root)
