"""Asks restricted Ingresses behind the real HAProxy from several addresses."""

from __future__ import annotations

import ipaddress
import subprocess
import sys
from pathlib import Path

import orjson

from edgek.api.core import Service
from edgek.network.ingress.default_certificate import default_certificate
from edgek.network.ingress.haproxy import ListenConfig, render
from edgek.network.routes.merge import routes
from tests.support.benches.controllerkit import Bench, service_yaml
from tests.support.objects.annotations import annotated

FRIEND, STRANGER = "192.0.2.7", "198.51.100.7"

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
