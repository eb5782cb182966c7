"""Ingress (networking.k8s.io/v1): routes HTTP requests to Services.

A missing Service or Secret is not a validation error. The status and Events report it.

Source: k8s.io/kubernetes/pkg/apis/networking/validation.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from edgek.api.kind import Kind
from edgek.api.kinds import ingress_annotations
from edgek.api.kinds.ingress_annotations import RESTRICTING
from edgek.api.machinery.dualstack import parse_address
from edgek.api.machinery.rules import (
    Findings,
    label_1035_problem,
    port_name_problem,
    subdomain_problem,
)
from edgek.api.meta import Object
from edgek.util.classes import field, frozen

PATH_TYPES = ("Exact", "Prefix", "ImplementationSpecific")
# What stands for the host name of a rule, and of a certificate, that has none.
ANY_HOST, DEFAULT_CERTIFICATE = "*", ""
PATH_CHARS_MAX = 2048  # HAProxy accepts a request line of 15 kB
_NOT_IN_PATHS = ("//", "/./", "/../", "%2f", "%2F")  # as Kubernetes: proxies disagree on them
_PRINTABLE = re.compile(r"[!-~]*")


@frozen(kw_only=True)
class ServiceBackendPort:
    name: str | None = None
    number: int | None = None


@frozen(kw_only=True)
class IngressServiceBackend:
    name: str = ""
    port: ServiceBackendPort = field(factory=ServiceBackendPort)


@frozen(kw_only=True)
class IngressBackend:
    service: IngressServiceBackend | None = None

    UNSUPPORTED = {"resource": "a backend must be a Service"}


@frozen(kw_only=True)
class HTTPIngressPath:
    path: str | None = None
    path_type: str | None = None  # Exact, Prefix (whole elements), ImplementationSpecific
    backend: IngressBackend = field(factory=IngressBackend)


@frozen(kw_only=True)
class HTTPIngressRuleValue:
    paths: tuple[HTTPIngressPath, ...] = ()


@frozen(kw_only=True)
class IngressRule:
    # If unset, it matches every host. In "*.example.com", * matches one label.
    host: str | None = None
    http: HTTPIngressRuleValue | None = None  # If unset, all requests go to defaultBackend.


@frozen(kw_only=True)
class IngressTLS:
    hosts: tuple[str, ...] = ()  # If empty, this is the certificate for names that have no other.
    secret_name: str | None = None


@frozen(kw_only=True)
class IngressSpec:
    ingress_class_name: str | None = None
    default_backend: IngressBackend | None = None
    tls: tuple[IngressTLS, ...] = ()
    rules: tuple[IngressRule, ...] = ()


@frozen(kw_only=True)
class IngressPortStatus:
    port: int = 0
    protocol: str = "TCP"
    error: str | None = None  # The Event with this reason has the details.


@frozen(kw_only=True)
class IngressLoadBalancerIngress:
    ip: str | None = None
    hostname: str | None = None
    ports: tuple[IngressPortStatus, ...] = ()


@frozen(kw_only=True)
class IngressLoadBalancerStatus:
    ingress: tuple[IngressLoadBalancerIngress, ...] = ()


@frozen(kw_only=True)
class IngressStatus:
    load_balancer: IngressLoadBalancerStatus = field(factory=IngressLoadBalancerStatus)


@frozen(kw_only=True)
class Ingress(Object):
    API_VERSION = "networking.k8s.io/v1"
    KIND = "Ingress"
    spec: IngressSpec = field(factory=IngressSpec)
    status: IngressStatus = field(factory=IngressStatus)


def backends(ingress: Ingress) -> Iterator[IngressServiceBackend]:
    spec = ingress.spec
    paths = (path for rule in spec.rules if rule.http for path in rule.http.paths)
    found = (*(path.backend for path in paths), spec.default_backend)
    return (backend.service for backend in found if backend and backend.service)


def class_of(ingress: Ingress) -> str | None:
    older = ingress.metadata.annotations.get(ingress_annotations.CLASS_ANNOTATION)
    return ingress.spec.ingress_class_name or older or None


def host_names(ingress: Ingress) -> Iterator[tuple[str, str]]:
    """The field and the value of each host name that it routes or has a certificate for."""
    for n, rule in enumerate(ingress.spec.rules):
        yield f"spec.rules[{n}].host", rule.host or ANY_HOST
    if not ingress.spec.rules:
        yield "spec.defaultBackend", ANY_HOST
    for n, tls in enumerate(ingress.spec.tls):
        yield from ((f"spec.tls[{n}].hosts[{m}]", host) for m, host in enumerate(tls.hosts))
        if not tls.hosts:
            yield f"spec.tls[{n}].hosts", DEFAULT_CERTIFICATE


def _validate(found: Findings, i: Ingress) -> None:
    spec = i.spec
    found.valid("spec.ingressClassName", spec.ingress_class_name, subdomain_problem)
    if not spec.rules and spec.default_backend is None:
        found.missing("spec.rules", "one of rules and defaultBackend is required")
    if spec.default_backend is not None:
        _backend(found, "spec.defaultBackend", spec.default_backend)
    for n, tls in enumerate(spec.tls):
        found.all_valid(f"spec.tls[{n}].hosts", tls.hosts, host_problem)
        found.valid(f"spec.tls[{n}].secretName", tls.secret_name or None, subdomain_problem)
    for n, rule in enumerate(spec.rules):
        _rule(found, f"spec.rules[{n}]", rule)


def host_problem(host: str) -> str | None:
    """A DNS name, or one whose first label is '*'."""
    if parse_address(host) is None:
        return subdomain_problem(host.removeprefix("*."))
    return "expected a DNS name, not an address"


def path_problem(path: str) -> str | None:
    if not path.startswith("/"):
        return "expected an absolute path"
    if len(path) > PATH_CHARS_MAX:
        return f"expected at most {PATH_CHARS_MAX} characters"
    if _PRINTABLE.fullmatch(path) is None:
        return "expected a URL-encoded path, without spaces"
    wrong = next((part for part in _NOT_IN_PATHS if part in path), None)
    if wrong is not None or path.endswith(("/..", "/.")):
        return f"expected a path without {wrong or 'a dot at its end'}"
    return None


def _rule(found: Findings, at: str, rule: IngressRule) -> None:
    found.valid(f"{at}.host", rule.host or None, host_problem)
    if rule.http is None:
        return
    if not rule.http.paths:
        found.missing(f"{at}.http.paths", "at least one path is required")
    for n, path in enumerate(rule.http.paths):
        here = f"{at}.http.paths[{n}]"
        if path.path_type is None:
            found.missing(f"{here}.pathType")
        found.one_of(f"{here}.pathType", path.path_type, PATH_TYPES)
        if path.path or path.path_type != "ImplementationSpecific":
            found.check(f"{here}.path", path_problem(path.path or ""), path.path or "")
        _backend(found, f"{here}.backend", path.backend)


def _backend(found: Findings, at: str, backend: IngressBackend) -> None:
    service = backend.service
    if service is None:
        found.missing(f"{at}.service")
        return
    found.valid(f"{at}.service.name", service.name, label_1035_problem)
    name, number = service.port.name, service.port.number
    if bool(name) == bool(number):
        found.bad(f"{at}.service.port", "expected either a name or a number")
    elif name:
        found.valid(f"{at}.service.port.name", name, port_name_problem)
    else:
        found.port(f"{at}.service.port.number", number)


KIND = Kind(
    Ingress,
    plural="ingresses",
    short=("ing",),
    validate=_validate,
    warnings=ingress_annotations.warnings,
    openapi_package="io.k8s.api.apps.v1",  # the schema names that edgek has always served
    indexes={
        "host": lambda ingress: (rule.host or "" for rule in ingress.spec.rules),
        "name": lambda i: (name for _, name in host_names(i)),
        "Service": lambda i: (f"{i.metadata.namespace}/{b.name}" for b in backends(i)),
        "guarded": lambda i: ("" for key in RESTRICTING if key in i.metadata.annotations),
        "Secret": lambda i: (f"{i.metadata.namespace}/{t.secret_name}" for t in i.spec.tls),
    },
)
