"""A receiver of notifications on loopback, and the manifests that point to it."""

import datetime
import json
import ssl
import subprocess
from contextlib import suppress
from functools import partial

import h11
import trio
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from edgek.api.meta import ObjectKey
from edgek.status.explain.causes import Cause

PATH = "/hooks/s3cret-path?key=s3cret-key"


def cause(
    name, reason="it fails", state="Unsettled", kind="Deployment", namespace="default", **more
):
    about = ObjectKey(kind, namespace, name)
    return Cause(about, about, state, reason, topic=str(about), **more)


def email(spec=(), **fields):
    given = {"host": "localhost", "from": "edgek@barn.invalid", "to": ["ann@barn.invalid"]}
    return {**notifier(), "spec": {"email": given | fields, **dict(spec)}}


def secret(**values):
    meta = {"name": "hook", "namespace": "default"}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": meta, "stringData": values}


def key(name):
    return {"name": "hook", "key": name}


def notifier(form="webhook", name="phone", spec=(), **receiver):
    return {
        "apiVersion": "edgek.dev/v1",
        "kind": "Notifier",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {form: {"url": key("url"), **receiver}, **dict(spec)},
    }


def certificate(folder, host):
    """Return a server's TLS context and its self-signed certificate."""
    private, now = ec.generate_private_key(ec.SECP256R1()), datetime.datetime.now(datetime.UTC)
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, host)])
    day = datetime.timedelta(days=1)
    builder = x509.CertificateBuilder(name, name, private.public_key(), 1, now - day, now + day)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(host)]), False)
    pem = builder.sign(private, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    clear = (serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (folder / "tls.pem").write_bytes(
        pem + private.private_bytes(serialization.Encoding.PEM, *clear)
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "tls.pem")
    return context, pem.decode()


def private_authority(folder):
    """Return a TLS context for localhost, and its authority from plain `openssl req -x509`."""
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    for rest in (
        "-subj /CN=barn -keyout ca.key -out ca.pem",
        "-subj /CN=localhost -keyout tls.key -out tls.pem -CA ca.pem -CAkey ca.key"
        " -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE",
    ):
        argv = ["openssl", *request.split(), *rest.split()]
        subprocess.run(argv, cwd=folder, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "tls.pem", folder / "tls.key")
    return context, (folder / "ca.pem").read_text()


class Webhook:
    """Keeps every request. Its answer repeats the path, as many error pages do."""

    def __init__(self):
        self.status, self.headers = 200, []
        self.requests = []
        self.check_status, self.checks = 405, 0  # for OPTIONS

    @property
    def states(self):
        return [json.loads(body)["state"] for _, body in self.requests]

    async def start(self, nursery, tls=None):
        serve = partial(trio.serve_tcp, partial(self._serve, tls), 0, host="127.0.0.1")
        port = (await nursery.start(serve))[0].socket.getsockname()[1]
        return f"https://localhost:{port}{PATH}" if tls else f"http://127.0.0.1:{port}{PATH}"

    async def _serve(self, tls, stream):
        if tls:
            stream = trio.SSLStream(stream, tls, server_side=True, https_compatible=True)
        http, head, body = h11.Connection(h11.SERVER), None, b""
        with suppress(trio.BrokenResourceError):
            while not isinstance(event := http.next_event(), h11.EndOfMessage):
                if event is h11.NEED_DATA:
                    http.receive_data(await stream.receive_some())
                elif isinstance(event, h11.Request):
                    head = event
                elif isinstance(event, h11.Data):
                    body += event.data
                else:
                    return
            if head.method == b"OPTIONS":
                self.checks += 1
                answer = h11.Response(status_code=self.check_status, headers=[])
                await stream.send_all(http.send(answer) + http.send(h11.EndOfMessage()))
                return
            self.requests.append((head, body))
            if self.status is None:
                await trio.sleep_forever()
            answer = h11.Response(status_code=self.status, headers=self.headers)
            said = [] if head.method == b"HEAD" else [h11.Data(data=head.target)]
            events = (answer, *said, h11.EndOfMessage())
            await stream.send_all(b"".join(map(http.send, events)))


# Each host has one on its own loopback address, and all of them append to one file.
RECEIVER = """
import http.server, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        with open(sys.argv[1], "ab") as file:
            file.write(self.rfile.read(int(self.headers["content-length"])) + b"\\n")
        self.send_response(204)
        self.end_headers()
server = http.server.HTTPServer(("127.0.0.1", 8099), Handler)
print(flush=True)
server.serve_forever()
"""
