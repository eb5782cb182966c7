import contextlib
import http.server
import json
import threading
from urllib.parse import parse_qsl, urlsplit

import pytest
import trio
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from edgek.controllers.certificates.acme.model import Account, Dns01, Order
from tests.support.network import netns
from tests.support.services import acmekit

RECORDS = (
    "* A 127.0.0.1",
    "closed A 127.0.0.2",
    "_acme-challenge.alias CNAME proofs.other.test.",
    "_acme-challenge.loop CNAME _acme-challenge.loop",
    '_acme-challenge.kept TXT "of somebody else"',
)
ZONES = (acmekit.ZONE, "other.test", "example.org", "lan.example.org", "duckdns.org")
HERE = ("127.0.0.1",)


@pytest.fixture(scope="package")
def lab(tmp_path_factory):
    netns.skip_unless_possible()
    with (
        netns.Namespace("acme") as namespace,
        acmekit.bind(namespace.path, tmp_path_factory.mktemp("bind"), "127.0.0.1", RECORDS, ZONES),
    ):
        yield namespace


@pytest.fixture(scope="package")
def ca(lab, tmp_path_factory):
    with acmekit.pebble(lab.path, tmp_path_factory.mktemp("pebble")) as running:
        yield running


@pytest.fixture(autouse=True)
def inside(lab, monkeypatch):
    """Every test, and every process that it starts, can reach only the namespace's loopback."""
    monkeypatch.setenv("no_proxy", "*")
    # trio starts processes from worker threads, which may be outside.
    start, enter = trio.lowlevel.open_process, ["nsenter", f"--net={lab.path}"]
    monkeypatch.setattr(trio.lowlevel, "open_process", lambda a, **k: start(enter + a, **k))
    with lab.entered():
        yield


def pem_of(key):
    form = serialization.PrivateFormat.PKCS8
    return key.private_bytes(
        serialization.Encoding.PEM, form, serialization.NoEncryption()
    ).decode()


def account_at(ca, **more):
    key = pem_of(ec.generate_private_key(ec.SECP256R1()))
    if isinstance(ca, str):
        return Account(ca, key)
    return Account(**{"server": ca.directory, "key": key, "ca_bundle": ca.ca_bundle} | more)


def order_of(account, solver, *names, **more):
    alternative = x509.SubjectAlternativeName([x509.DNSName(name) for name in names])
    csr = x509.CertificateSigningRequestBuilder(x509.Name([])).add_extension(alternative, False)
    signed = csr.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    pem = signed.public_bytes(serialization.Encoding.PEM).decode()
    return Order(account, pem, dict.fromkeys(names, solver), **more)


def rfc2136(secret=acmekit.TSIG_SECRET, options=(), **more):
    key = {"tsigKeyName": acmekit.TSIG_NAME, "tsigAlgorithm": acmekit.TSIG_ALGORITHM}
    options = {"nameserver": "127.0.0.1:53", **key, **dict(options)}
    return Dns01("rfc2136", options, {"tsigSecret": secret}, nameservers=HERE, spread_s=0, **more)


def txt(name):
    return netns.sh(f"dig +short @127.0.0.1 TXT {name}").splitlines()


@contextlib.contextmanager
def serving(answer, port=0):
    """Yields the URL of a server. `answer(request)` returns a status, a body and maybe headers."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def respond(self):
            parts = urlsplit(self.path)
            self.path, self.query = parts.path, dict(parse_qsl(parts.query))
            self.json = json.loads(self.rfile.read(int(self.headers["Content-Length"] or 0)) or "0")
            status, body, *headers = answer(self)
            data = body.encode() if isinstance(body, str) else json.dumps(body).encode()
            with contextlib.suppress(ConnectionError):
                self.send_response_only(status)
                for header in {"Content-Type": "application/json", **dict(*headers)}.items():
                    self.send_header(*header)
                self.end_headers()
                self.wfile.write(data)

        do_GET = do_HEAD = do_POST = do_PATCH = do_DELETE = respond

    with http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()
