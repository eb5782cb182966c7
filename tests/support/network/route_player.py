"""Plays requests against the real HAProxy, in a network namespace of its own."""

from __future__ import annotations

import shutil
import subprocess
import sys

import orjson
import pytest
from attrs import evolve, frozen

from edgek.network.ingress.default_certificate import default_certificate
from edgek.network.ingress.haproxy import ListenConfig, render
from edgek.network.ingress.proxy import program
from edgek.network.routes import merge
from edgek.network.routes.model import Backend, Routes

# The application answers with what it got. Requests from one address share a connection.
WORLD = r"""
import http.client, http.server, json, socketserver, ssl, subprocess, sys, threading, time
argv, requests = json.load(sys.stdin)
subprocess.run("ip link set lo up".split(), check=True)
class App(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/hang":
            threading.Event().wait()
        self.rfile.read(int(self.headers.get("content-length", 0)))
        name = self.connection.getsockname()[0].rpartition(".")[2]
        body = json.dumps([int(name), self.requestline.split()[1], self.headers.items()]).encode()
        head = b"HTTP/1.1 200 OK\r\nX-App: 1\r\nContent-Length: %d\r\n\r\n" % len(body)
        self.wfile.write(head + body)
    do_POST = do_GET
app = socketserver.ThreadingTCPServer(("", 8080), App)
app.daemon_threads = True
threading.Thread(target=app.serve_forever, daemon=True).start()
proxy = subprocess.Popen(argv, stdout=sys.stderr)
kept, context = {}, ssl._create_unverified_context()
def ask(url, headers, method, body, source):
    scheme, _, host, path = url.split("/", 3)
    if method == "H2":
        how = "--http2-prior-knowledge", "--connect-to", "::127.0.0.1:", "-sk", "--noproxy", "*"
        out = subprocess.check_output(["curl", *how, "-w", " %{http_version}", url], text=True)
        return 200, [], out
    how = {"timeout": 120, "source_address": (source, 0)}
    if (scheme, source) not in kept:
        kept[scheme, source] = (
            http.client.HTTPConnection("127.0.0.1", **how) if scheme == "http:"
            else http.client.HTTPSConnection("127.0.0.1", context=context, **how))
    client = kept[scheme, source]
    while proxy.poll() is None:
        try:
            sent = {"Host": host, **{name: value.encode() for name, value in headers.items()}}
            client.request(method, f"/{path}", body or None, sent)
            got = client.getresponse()
            return got.status, got.getheaders(), got.read().decode()
        except ConnectionError:
            client.close()
            time.sleep(0.05)
    sys.exit("HAProxy has ended")
try:
    print(json.dumps([ask(*request) for request in requests]))
finally:
    proxy.kill()
"""
# Backends that speak HTTP/2 and TLS.
SERVERS = """
frontend servers
  bind 127.0.0.1:9000 proto h2
  bind 127.0.0.1:9443 ssl crt {pem} alpn h2,http/1.1
  http-request return content-type text/plain lf-string "%[req.ver] sni=%[ssl_fc_sni]"
"""
FRIEND = "127.0.0.7"


@frozen
class Answer:
    status: int
    headers: list
    body: str

    @property
    def app(self):
        """The number of the application that answered, or else the status."""
        return orjson.loads(self.body)[0] if self.status == 200 else self.status

    @property
    def path(self):
        return orjson.loads(self.body)[1] if self.status == 200 else self.status

    def header(self, name):
        return values(self.headers, name)

    def sent(self, name):
        return values(orjson.loads(self.body)[2], name)


def values(headers, name):
    return [v.encode("latin-1").decode() for n, v in headers if n.lower() == name.lower()]


def app(number, **more):
    return Backend("default", f"app{number}", 8080, f"127.0.0.{number}", **more)


def ask(url, headers=None, method="GET", body="", source="127.0.0.1"):
    return url if "://" in url[:8] else f"http://{url}", headers or {}, method, body, source


@pytest.fixture
def play(tmp_path):
    def run(routes, requests, servers="", **settings):
        place = ListenConfig(str(tmp_path), "127.0.0.1", 80, 443, **settings)
        routes = routes if isinstance(routes, Routes) else Routes(tuple(routes))
        files = render(routes, place, default_certificate(tmp_path))
        for name, text in {**files.others, "haproxy.cfg": files.config + servers}.items():
            (tmp_path / name).write_text(text)
        argv = [program(), "-db", "-dW", "-f", str(tmp_path / "haproxy.cfg")]
        job = orjson.dumps([argv, [ask(r) if isinstance(r, str) else r for r in requests]])
        world = ["unshare", "-rn", sys.executable, "-c", WORLD]
        done = subprocess.run(world, input=job, stdout=subprocess.PIPE, check=True, timeout=240)
        return [Answer(*answer) for answer in orjson.loads(done.stdout)]

    return run


pytestmark = pytest.mark.skipif(
    shutil.which("haproxy", path="/usr/sbin") is None
    or subprocess.run(["unshare", "-rn", "true"], capture_output=True, check=False).returncode != 0,
    reason="needs haproxy and network namespaces",
)


def on_loopback(snapshot, number=lambda backend: backend.service[-1]):
    """The routes, with the address of the test's application in place of each cluster IP."""

    def moved(backend):
        return evolve(backend, address=backend.address and f"127.0.0.{number(backend)}")

    found = merge.routes(snapshot)
    routes = (evolve(each, backends=tuple(map(moved, each.backends))) for each in found.routes)
    return evolve(found, routes=tuple(routes))
