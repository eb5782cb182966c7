"""Manifests of issuers and Certificates, as JSON."""

import json

HTTP01 = {"http01": {"ingress": {"ingressClassName": "nginx"}}}
DNS01 = {"dns01": {"cloudflare": {"apiTokenSecretRef": {"name": "dns", "key": "token"}}}}


def manifest(kind, name, spec, version="cert-manager.io/v1", **metadata):
    head = {"apiVersion": version, "kind": kind}
    return json.dumps({**head, "metadata": {"name": name, **metadata}, "spec": spec})


def acme(*solvers, kind="ClusterIssuer", default=False, **more):
    account = {"server": "https://ca.test/dir", "privateKeySecretRef": {"name": "account"}}
    spec = {"acme": {**account, "solvers": list(solvers or [HTTP01]), **more}}
    marks = {"edgek.dev/default-issuer": "true"} if default else {}
    return manifest(kind, "ca", spec, annotations=marks)


def certificate(name="web", issuer="ca", kind="ClusterIssuer", **spec):
    usual = {"secretName": name, "issuerRef": {"name": issuer, "kind": kind}}
    return manifest("Certificate", name, {**usual, "dnsNames": ["web.test"], **spec})


def secret(name, namespace="default", annotations=None, **values):
    meta = {"name": name, "namespace": namespace, "annotations": annotations or {}}
    return json.dumps(
        {"apiVersion": "v1", "kind": "Secret", "metadata": meta, "stringData": values}
    )


def local_ca():
    """cert-manager's usual three objects, which make the Issuer ca."""
    root = certificate("root", "self", "Issuer", isCA=True, commonName="Home CA", dnsNames=[],
                       duration="87600h")  # fmt: skip
    ca = manifest("Issuer", "ca", {"ca": {"secretName": "root"}})
    return manifest("Issuer", "self", {"selfSigned": {}}), root, ca


def ingress(name="web", hosts=("web.test",), secret="web", **annotations):
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    http = {"paths": [{"path": f"/{name}", "pathType": "Prefix", "backend": backend}]}
    tls = {"hosts": list(hosts), **({"secretName": secret} if secret else {})}
    spec = {"rules": [{"host": host, "http": http} for host in hosts], "tls": [tls]}
    marks = {f"cert-manager.io/{k.replace('_', '-')}": v for k, v in annotations.items()}
    return manifest("Ingress", name, spec, "networking.k8s.io/v1", annotations=marks)
