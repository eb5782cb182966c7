"""Manifests of Ingresses and their Secrets, and the routes that they become."""

from __future__ import annotations

import base64
import datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from edgek.api.ingress import Ingress
from edgek.network.routes.model import Route, Routes
from tests.support.benches.controllerkit import Bench


def ingress_yaml(name: str, *rules: str, more: str = "") -> str:
    """A rule: "HOST/PATH TYPE SERVICE:PORT", HOST perhaps "" ."""
    text = f"""
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: {name}, namespace: default}}
spec:
  {more}
"""
    if rules:
        text += "  rules:\n"
    for rule in rules:
        where, type_, to = rule.split()
        host, _, path = where.partition("/")
        service, _, port = to.partition(":")
        which = f"number: {port}" if port.isdigit() else f"name: {port}"
        backend = f"{{service: {{name: {service}, port: {{{which}}}}}}}"
        path_ = f"{{path: /{path}, pathType: {type_}, backend: {backend}}}"
        host_ = f'host: "{host}", ' if host else ""
        text += f"  - {{{host_}http: {{paths: [{path_}]}}}}\n"
    return text


def key_pair(
    name: str = "web.test", key=None, signer=None, *, valid=(1.6e9, 4.7e9), names=(), issuer=None
) -> dict[str, str]:
    key = key or ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    first, last = (datetime.datetime.fromtimestamp(at, datetime.UTC) for at in valid)
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, issuer or name)]))
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(first)
        .not_valid_after(last)
    )
    if names:
        builder = builder.add_extension(
            x509.SubjectAlternativeName(map(x509.DNSName, names)), False
        )
    made = builder.sign(signer or key, hashes.SHA256())
    pem = serialization.Encoding.PEM
    private = key.private_bytes(
        pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    encoded = (base64.b64encode(raw).decode() for raw in (made.public_bytes(pem), private))
    return dict(zip(("tls.crt", "tls.key"), encoded, strict=True))


def secret_yaml(name: str, data: dict[str, str]) -> str:
    fields = ", ".join(f'{k}: "{v}"' for k, v in data.items())
    meta = f"{{name: {name}, namespace: default}}"
    return f"""
apiVersion: v1
kind: Secret
metadata: {meta}
type: kubernetes.io/tls
data: {{{fields}}}
"""


def by_place(found: Routes) -> dict[str, Route]:
    """The routes by host and path, with "=" before an exact one."""
    return {
        "=" * (r.match.kind == "Exact") + r.host.lstrip("*") + r.match.key: r for r in found.routes
    }


def state(bench: Bench, name: str = "site") -> list[tuple[int, str | None]]:
    made = bench.snapshot.get(Ingress, "default", name)
    assert made is not None
    return [(p.port, p.error) for i in made.status.load_balancer.ingress for p in i.ports]


CLASS = """
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {{name: {name}, annotations: {{ingressclass.kubernetes.io/is-default-class: "{usual}"}}}}
spec: {{controller: {controller}}}
"""
