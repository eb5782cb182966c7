"""Restricted Ingresses behind the real HAProxy, asked by clients with several addresses."""

import ipaddress
import shutil
import subprocess
import sys
from pathlib import Path

import orjson
import pytest

from edgek.api.core import Service
from edgek.network.ingress.default_certificate import default_certificate
from edgek.network.ingress.haproxy import ListenConfig, render
from edgek.network.routes.merge import routes
from tests.support.controllerkit import Bench, service_yaml
from tests.unit.network.ingress.test_annotations import ALLOW, NGINX, annotated

pytestmark = pytest.mark.skipif(
    shutil.which("haproxy", path="/usr/sbin") is None
    or subprocess.run(["unshare", "-rn", "true"], capture_output=True, check=False).returncode != 0,
    reason="needs haproxy and network namespaces",
)
FRIEND, STRANGER = "192.0.2.7", "198.51.100.7"
FRIEND6, STRANGER6, SIX_TO_FOUR = "2001:db8:1::7", "2001:db8:2::7", "2002:c000:207::1"

# Runs in a network namespace of its own: the application, HAProxy and the clients.
WORLD = r"""
import http.server, json, socket, socketserver, subprocess, sys, threading, time
config, addresses, requests = json.load(sys.stdin)
subprocess.run("ip link set lo up".split(), check=True)
for address in addresses:
    flags = ["nodad"] if ":" in address else []
    subprocess.run(["ip", "address", "add", address, "dev", "lo", *flags], check=True)
class App(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
threading.Thread(target=socketserver.TCPServer(("", 80), App).serve_forever, daemon=True).start()
proxy = subprocess.Popen(["/usr/sbin/haproxy", "-db", "-f", config], stdout=sys.stderr)
def ask(source, head):
    place = ("::1" if ":" in source else "127.0.0.1", 5580)
    while proxy.poll() is None:
        try:
            with socket.create_connection(place, 20, (source, 0)) as sock:
                sock.sendall(head.encode() + b"\r\n\r\n")
                return int(sock.makefile("rb").readline().split()[1])
        except ConnectionRefusedError:
            time.sleep(0.05)
try:
    print(json.dumps([ask(*request) for request in requests]))
finally:
    proxy.kill()
"""


def get(host: str, path: str = "/") -> str:
    return f"GET {path} HTTP/1.1\r\nHost: {host}"


def check(folder: Path, ingresses: list[str], wanted: dict[tuple[str, str], int]) -> None:
    """Every Ingress leads to one Service, which a catch-all Ingress serves to everybody too."""
    bench = Bench()
    bench.apply(service_yaml("web"), annotated("rest", {}, "/ Prefix web:80"), *ingresses)
    bench.settle()
    place = ListenConfig(str(folder), "127.0.0.1", 5580, 5543, "::1")
    files = render(routes(bench.snapshot), place, default_certificate(folder))
    for name, text in {**files.others, "haproxy.cfg": files.config}.items():
        (folder / name).write_text(text)
    addresses = {source for source, _ in wanted}
    addresses |= {service.spec.cluster_ip for service in bench.snapshot.list(Service)}
    ranges = [str(ipaddress.ip_network(address)) for address in addresses]
    job = orjson.dumps([str(folder / "haproxy.cfg"), ranges, list(wanted)])
    argv = ["unshare", "-rn", sys.executable, "-c", WORLD]
    done = subprocess.run(argv, input=job, stdout=subprocess.PIPE, check=True, timeout=60)
    assert dict(zip(wanted, orjson.loads(done.stdout), strict=True)) == wanted


def test_address_lists(tmp_path: Path):
    deny = f"{NGINX}denylist-source-range"
    lists = {
        "allow": {ALLOW: "192.0.2.0/24, 2001:db8:1::/48"},
        "deny": {deny: STRANGER},
        "both": {ALLOW: "0.0.0.0/0", deny: STRANGER},
        "two": {ALLOW: "0.0.0.0/0", "haproxy.org/allow-list": FRIEND},
        "six": {ALLOW: "::/0"},
    }
    served = {
        "allow": {FRIEND, FRIEND6},
        "deny": {FRIEND, FRIEND6, STRANGER6, SIX_TO_FOUR},
        "both": {FRIEND},
        "two": {FRIEND},
        "six": {FRIEND6, STRANGER6, SIX_TO_FOUR},
    }
    wanted = {
        (source, get(f"{name}.test")): 200 if source in sources else 403
        for name, sources in served.items()
        for source in (FRIEND, STRANGER, FRIEND6, STRANGER6, SIX_TO_FOUR)
    }
    wanted[STRANGER, f"{get('allow.test')}\r\nX-Forwarded-For: {FRIEND}"] = 403
    wanted[STRANGER, get("other.test")] = 200
    check(tmp_path, [annotated(n, a, f"{n}.test/ Prefix web:80") for n, a in lists.items()], wanted)


def test_what_is_not_served_does_not_fall_through(tmp_path: Path):
    login = {f"{NGINX}auth-type": "basic", ALLOW: FRIEND}
    ingresses = [
        annotated("login", login, "login.test/ Prefix web:80", "/private Prefix web:80"),
        annotated("class", login, "class.test/ Prefix web:80", more="ingressClassName: nginx"),
        annotated("text", {ALLOW: "::1%x }\n  http-request allow"}, "text.test/ Prefix web:80"),
        annotated(
            "regex",
            {ALLOW: FRIEND},
            "re.test/admin(/|$)(.*) ImplementationSpecific web:80",
            "re.test/plain Prefix web:80",
        ),
        annotated("rewrite", {"haproxy.org/path-rewrite": "/x"}, "rewrite.test/ Prefix web:80"),
    ]
    wanted = {get(f"{name}.test"): 403 for name in ("login", "class", "text")}
    wanted |= {get("re.test", "/admin/x"): 403, get("re.test"): 200, get("rewrite.test"): 503}
    wanted |= {get("any.test", "/private"): 403, get("any.test", "/a/../private"): 400}
    wanted |= {get("re.test", "/plain"): 200}
    wanted |= {get("any.test"): 200, "GET / HTTP/1.0": 200, "GET //private HTTP/1.0": 400}
    check(tmp_path, ingresses, {(FRIEND, head): status for head, status in wanted.items()})


def test_no_spelling_gets_past_an_allow_list(tmp_path: Path):
    rules = ("web.test/admin Prefix", "web.test/Key Exact", "web.test/a%20b Prefix",
             "*.wild.test/admin Prefix")  # fmt: skip
    ingresses = [
        annotated("admin", {ALLOW: FRIEND}, *(f"{rule} web:80" for rule in rules)),
        annotated("open", {}, "web.test/ Prefix web:80", "web.test/admin/public Prefix web:80"),
    ]
    restricted = ("/admin", "/admin/", "/admin?x", "/admin//X%20y", "/Key", "/a%20b/c")
    open_ = ("/", "/administrator", "/admin/public/x", "/a//b;c", "/a%2Fb", "/100%25", "/?x=/../%",
             "/.well-known/x", "/" + "x" * 12000)  # fmt: skip
    refused = (
        "//admin", "/%61dmin", "/ADMIN", "/admin%2fx", "/%2Fadmin", "/./admin", "/x/../admin",
        "/x/%2e%2E/admin", "/x/..;/admin", "/admin;x", "/;x/admin", "/\\admin", "/admin%5cx",
        "/admin%20", "/admin%09/x", "/admin%00", "/%zz/../admin", "/admin/public/..", "/Key/",
        "/admin/public/..%2fx", "//admin/PUBLIC", "/key", "/%61%20b", "admin", "admin/x", "*admin",
        "http://web.test//admin", "/" * 12000 + "admin", "//admin/" + "x" * 12000,
    )  # fmt: skip
    wanted = {(FRIEND, get("web.test", path)): 200 for path in restricted}
    for paths, status in ((restricted, 403), (open_, 200), (refused, 400)):
        wanted |= {(STRANGER, get("web.test", path)): status for path in paths}
    heads = {
        get("WEB.test:80", "/admin"): 403,
        get("web.test.", "/admin"): 400,
        get("web.test.:80", "/x/../admin"): 400,
        get("web.test, other.test", "/admin"): 400,
        get("web.test\r\nHost: other.test", "/admin"): 400,
        get("other.test", "http://web.test/admin"): 400,
        "GET http://web.test/admin HTTP/1.0": 400,
        get("a.wild.test", "/admin"): 403,
        get("a.wild.test", "/x/../admin"): 400,
        get("other.test", "/x/../%zz"): 200,
        get("[::1]:80"): 200,
    }
    check(tmp_path, ingresses, wanted | {(STRANGER, head): code for head, code in heads.items()})
