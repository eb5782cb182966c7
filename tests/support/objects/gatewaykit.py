"""Manifests of Gateway API, written in YAML's flow style."""

import base64
import json

from tests.support.objects.ingresses import key_pair, secret_yaml

HTTP = "name: http, port: 80, protocol: HTTP"
HTTPS = "name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: web}]}"
ALL = "allowedRoutes: {namespaces: {from: All}}"
SERVE = "annotations: {edgek.dev/serve: 'true'}"
TO_WEB = "backendRefs: [{name: web, port: 80}]"
CA = "caCertificateRefs: [{group: '', kind: ConfigMap, name: ca}]"


def manifest(kind, name, spec, version="v1", meta=""):
    """`name` can be NAMESPACE/NAME."""
    namespace, _, name = name.rpartition("/")
    meta = ", ".join(filter(None, (f"name: {name}", namespace and f"namespace: {namespace}", meta)))
    head = f"apiVersion: gateway.networking.k8s.io/{version}, kind: {kind}"
    return f"{{{head}, metadata: {{{meta}}}, spec: {{{spec}}}}}"


def entries(items):
    return f"[{', '.join(f'{{{item}}}' for item in items)}]"


def gateway(*listeners, name="web", class_="edgek", more=""):
    spec = f"gatewayClassName: {class_}, listeners: {entries(listeners or [HTTP])}, {more}"
    return manifest("Gateway", name, spec)


def gateway_class(name, controller="edgek.dev/gateway", meta=""):
    return manifest("GatewayClass", name, f"controllerName: {controller}", meta=meta)


def route(*rules, name="web", hosts="web.test", parents=("name: web",), meta=""):
    spec = f"parentRefs: {entries(parents)}, hostnames: {json.dumps(hosts.split())}"
    return manifest("HTTPRoute", name, f"{spec}, rules: {entries(rules or [TO_WEB])}", meta=meta)


def grant(name, kind, namespace, to):
    source = f"group: gateway.networking.k8s.io, kind: {kind}, namespace: {namespace}"
    spec = f"from: [{{{source}}}], to: [{{group: '', {to}}}]"
    return manifest("ReferenceGrant", name, spec, "v1beta1")


def tls_policy(name="web", target="name: web", trust=CA, host="web.test"):
    spec = f"targetRefs: [{{group: '', kind: Service, {target}}}]"
    return manifest("BackendTLSPolicy", name, f"{spec}, validation: {{hostname: {host}, {trust}}}")


def certificate(*names, name="web", **how):
    return secret_yaml(name, key_pair(names[0], names=names, **how))


def authority(pair=None):
    data = {"ca.crt": base64.b64decode((pair or key_pair())["tls.crt"]).decode()}
    head = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "ca"}}
    return json.dumps({**head, "data": data})


def namespace(name, labels=""):
    return f"{{apiVersion: v1, kind: Namespace, metadata: {{name: {name}, labels: {{{labels}}}}}}}"
