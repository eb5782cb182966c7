"""Gateway API (gateway.networking.k8s.io/v1): Gateways, their classes, and what they refer to.

A reference that leads nowhere is not a validation error. The status reports it.

Source: sigs.k8s.io/gateway-api/apis/v1.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from edgek.api.document import Document
from edgek.api.kind import Kind
from edgek.api.kinds.ingress import DEFAULT_CERTIFICATE, host_problem
from edgek.api.machinery import rules
from edgek.api.machinery.dualstack import parse_address
from edgek.api.machinery.rules import Findings, label_problem, subdomain_problem
from edgek.api.meta import Condition, LabelSelector, Object, ObjectKey, always, wire
from edgek.util.classes import field, frozen

GROUP = "gateway.networking.k8s.io"
CONTROLLER = "edgek.dev/gateway"  # spec.controllerName of a GatewayClass that edgek serves
SERVE = "edgek.dev/serve"  # With "true", edgek serves a GatewayClass of any controller.
PORTS = {"HTTP": 80, "HTTPS": 443}  # the listeners that edgek serves
ALLOW_LIST = "give the routes of an internal Gateway an allow-list (edgek help gateway)"
_FROM = ("None", "Same", "All")  # They are alike, because no ListenerSet can exist.
OLDER_VERSIONS = ("v1beta1", "v1alpha2", "v1alpha3")  # They have the fields of v1.
# Other implementations' settings, as "KEY=VALUE" in lower case, that keep some clients out.
_LIMITS_CLIENTS = (
    r"source-ranges|security-group|allowed-ip|allow-rules|firewall|=internal$"
    r"|(internal|private)[^=/]*=(?!false$)"
)
_CHECKS_CLIENTS = r"mutual|mtls|client-?(ca|cert|auth|valid)|verify-?client"


@frozen(kw_only=True)
class ParametersReference:
    group: str  # The API group, or "" for the core group.
    kind: str  # The kind of the object.
    name: str  # The name of the object.
    namespace: str | None = None  # The namespace of the object.


@frozen(kw_only=True)
class GatewayClassSpec:
    controller_name: str  # edgek serves the classes with edgek.dev/gateway.
    description: str | None = None  # What the class is for.
    parameters_ref: ParametersReference | None = None  # It is ignored.

    UNSUPPORTED = dict[str, str]()  # The name is public.


@frozen(kw_only=True)
class GatewayClassStatus:
    conditions: tuple[Condition, ...] = ()  # The latest observations.


@frozen(kw_only=True)
class GatewayClass(Object):
    """Names the controller that serves a Gateway. The class edgek needs no object."""

    API_VERSION = f"{GROUP}/v1"
    KIND = "GatewayClass"
    # What is asked for.
    spec: GatewayClassSpec = field(factory=lambda: GatewayClassSpec(controller_name=""))
    status: GatewayClassStatus = field(factory=GatewayClassStatus)  # What is served.

    def is_ours(self) -> bool:
        is_marked = self.metadata.annotations.get(SERVE) == "true"
        return is_marked or self.spec.controller_name == CONTROLLER


@frozen(kw_only=True)
class SecretObjectReference:
    group: str = ""  # The API group, or "" for the core group.
    kind: str = "Secret"  # The kind of the object.
    name: str  # The name of the object.
    namespace: str | None = None  # Another namespace must allow this with a ReferenceGrant.


@frozen(kw_only=True)
class ListenerTLSConfig:
    mode: str = "Terminate"  # Only Terminate is served.
    certificate_refs: tuple[SecretObjectReference, ...] = ()  # Secrets of type kubernetes.io/tls.
    options: Mapping[str, str] | None = None  # They are ignored.

    UNSUPPORTED = dict[str, str]()  # The name is public.


@frozen(kw_only=True)
class RouteNamespaces:
    from_: str = wire("from", "Same")  # Same, All or Selector
    selector: LabelSelector | None = None  # Selects namespaces by their labels.


@frozen(kw_only=True)
class RouteGroupKind:
    group: str = always(GROUP)  # The API group, or "" for the core group.
    kind: str  # The kind of the object.


@frozen(kw_only=True)
class AllowedRoutes:
    namespaces: RouteNamespaces = field(factory=RouteNamespaces)  # Whose routes may attach.
    kinds: tuple[RouteGroupKind, ...] = ()  # Only HTTPRoute is served.


@frozen(kw_only=True)
class Listener:
    name: str  # What a route's sectionName refers to.
    hostname: str | None = None  # In "*.example.com", * matches one or more labels.
    port: int  # 80 for HTTP, and 443 for HTTPS
    protocol: str  # HTTP or HTTPS.
    tls: ListenerTLSConfig | None = None  # It is required with HTTPS.
    allowed_routes: AllowedRoutes = field(factory=AllowedRoutes)  # Which routes may attach.

    def certificates(self) -> tuple[SecretObjectReference, ...]:
        return self.tls.certificate_refs if self.tls else ()


@frozen(kw_only=True)
class GatewaySpecAddress:
    type: str = "IPAddress"  # The type of the address.
    value: str | None = None  # The address that is asked for.


@frozen(kw_only=True)
class GatewayInfrastructure:
    labels: Mapping[str, str] | None = None  # They are ignored.
    annotations: Mapping[str, str] | None = None  # They are ignored.
    parameters_ref: ParametersReference | None = None  # It is ignored.


@frozen(kw_only=True)
class GatewaySpec:
    gateway_class_name: str = ""  # edgek, or the name of a GatewayClass.
    listeners: tuple[Listener, ...] = ()  # The ports and host names.
    addresses: tuple[GatewaySpecAddress, ...] = ()  # Only public ones: every host serves it.
    infrastructure: GatewayInfrastructure | None = None  # It is ignored.

    UNSUPPORTED = {
        "allowedListeners": "put the listeners into the Gateway",
        "defaultScope": "name the Gateway in each route's parentRefs",
        "tls": "the proxy neither checks nor sends client certificates",
    }
    IGNORED = {"allowedListeners": tuple({"namespaces": {"from": n}} for n in _FROM)}


@frozen(kw_only=True)
class GatewayStatusAddress:
    type: str = always("IPAddress")  # The type of the address.
    value: str  # The address of a host.


@frozen(kw_only=True)
class ListenerStatus:
    name: str  # The name of the listener.
    supported_kinds: tuple[RouteGroupKind, ...] = ()  # The kinds that may attach.
    attached_routes: int = always()  # How many routes have attached.
    conditions: tuple[Condition, ...] = ()  # The latest observations.


@frozen(kw_only=True)
class GatewayStatus:
    addresses: tuple[GatewayStatusAddress, ...] = ()  # The hosts that can be reached.
    conditions: tuple[Condition, ...] = ()  # The latest observations.
    listeners: tuple[ListenerStatus, ...] = ()  # The state of each listener.


@frozen(kw_only=True)
class Gateway(Object):
    """The host names, ports and certificates to which HTTPRoutes can attach."""

    API_VERSION = f"{GROUP}/v1"
    KIND = "Gateway"
    # What is asked for.
    spec: GatewaySpec = field(factory=GatewaySpec)
    status: GatewayStatus = field(factory=GatewayStatus)  # What is served.

    def ignored(self) -> list[str]:
        """The fields that it has and that have no effect."""
        found = [f"spec.{n}" for n in ("addresses", "infrastructure") if getattr(self.spec, n)]
        with_options = (n for n, it in enumerate(self.spec.listeners) if it.tls and it.tls.options)
        return found + [f"spec.listeners[{n}].tls.options" for n in with_options]

    def unenforced(self) -> Iterator[tuple[str, str, str]]:
        """Yield each field that is meant to keep clients out, why it cannot, and the remedy."""
        everywhere = "edgek cannot enforce it, since every host serves every Gateway"
        remove = f"remove it, and {ALLOW_LIST}"
        for n, address in enumerate(self.spec.addresses):
            ip = parse_address(address.value or "")
            if ip and not ip.is_global:
                yield f"spec.addresses[{n}]", everywhere, remove
        annotations = (self.spec.infrastructure or GatewayInfrastructure()).annotations or {}
        for key, value in annotations.items():
            if re.search(_LIMITS_CLIENTS, f"{key}={value}".lower()):
                yield f"spec.infrastructure.annotations[{key}]", everywhere, remove
        for n, listener in enumerate(self.spec.listeners):
            options = (listener.tls or ListenerTLSConfig()).options or {}
            if any(re.search(_CHECKS_CLIENTS, f"{k}={v}".lower()) for k, v in options.items()):
                why = "the proxy does not check client certificates"
                login = "remove it, and use a Middleware with a login instead"
                yield f"spec.listeners[{n}].tls.options", why, login

    def secrets(self) -> Iterator[ObjectKey]:
        for ref in (ref for each in self.spec.listeners for ref in each.certificates()):
            yield ObjectKey(ref.kind, ref.namespace or self.key.namespace, ref.name)


@frozen(kw_only=True)
class ReferenceGrantFrom:
    group: str  # The API group, or "" for the core group.
    kind: str  # The kind of the object.
    namespace: str  # The namespace that is trusted.


@frozen(kw_only=True)
class ReferenceGrantTo:
    group: str  # The API group, or "" for the core group.
    kind: str  # The kind of the object.
    name: str | None = None  # If unset, it stands for every object of the kind.


@frozen(kw_only=True)
class ReferenceGrantSpec:
    from_: tuple[ReferenceGrantFrom, ...] = wire("from", ())  # Who may refer.
    to: tuple[ReferenceGrantTo, ...] = ()  # What they may refer to.


@frozen(kw_only=True)
class ReferenceGrant(Object):
    """Lets objects of other namespaces refer to Services or Secrets of its own."""

    API_VERSION = f"{GROUP}/v1"
    KIND = "ReferenceGrant"
    # What is asked for.
    spec: ReferenceGrantSpec = field(factory=ReferenceGrantSpec)

    def allows(self, source: ObjectKey, group: str, target: ObjectKey, its_group: str = "") -> bool:
        """`group` is the API group of `source`, and `its_group` that of `target`."""
        asking = ReferenceGrantFrom(group=group, kind=source.kind, namespace=source.namespace)
        names = {to.name for to in self.spec.to if (to.group, to.kind) == (its_group, target.kind)}
        here = target.namespace == self.key.namespace
        return here and asking in self.spec.from_ and not names.isdisjoint((None, target.name))


def listener_names(gateway: Gateway) -> Iterator[tuple[str, str]]:
    """The field and the value of each host name that it listens for or has a certificate for."""
    for n, listener in enumerate(gateway.spec.listeners):
        if listener.hostname or listener.certificates():
            yield f"spec.listeners[{n}].hostname", listener.hostname or DEFAULT_CERTIFICATE


def check_list(found: Findings, at: str, items: tuple[object, ...], least: int, most: int) -> None:
    if not least <= len(items) <= most:
        found.bad(at, f"expected {least} to {most} entries, got {len(items)}")


def check_reference(found: Findings, at: str, ref: Any) -> None:
    """Checks those of these fields that it has. Messages quote them."""
    for name, problem in (
        ("group", subdomain_problem),
        ("kind", rules.qualified_problem),
        ("name", subdomain_problem),
        ("namespace", label_problem),
        ("section_name", subdomain_problem),
    ):
        if (value := getattr(ref, name, None)) is not None and (value or name != "group"):
            found.valid(f"{at}.{name.replace('_n', 'N')}", value, problem)
    found.port(f"{at}.port", getattr(ref, "port", None))


def _validate_class(found: Findings, c: GatewayClass) -> None:
    name = c.spec.controller_name
    domain, _, path = name.partition("/")
    if subdomain_problem(domain) or not (path and path.isprintable() and len(name) <= 253):
        found.check("spec.controllerName", "expected domain/path", name)


def _validate_class_update(found: Findings, old: GatewayClass, new: GatewayClass) -> None:
    had, wanted = old.spec.controller_name, new.spec.controller_name
    hint = f"run `edgek delete gatewayclass/{old.key.name}`, and apply again"
    found.unchanged("spec.controllerName", had, wanted, hint, shows_old=True)


def _validate_gateway(found: Findings, gateway: Gateway) -> None:
    found.valid("spec.gatewayClassName", gateway.spec.gateway_class_name, subdomain_problem)
    check_list(found, "spec.listeners", gateway.spec.listeners, 1, 64)
    listeners = [(f"spec.listeners[{n}]", each) for n, each in enumerate(gateway.spec.listeners)]
    found.unique(((f"{at}.name", each.name) for at, each in listeners), "the name")
    places = ((at, (each.port, each.protocol, each.hostname)) for at, each in listeners)
    found.unique(places, "the combination of port, protocol and hostname")
    for at, listener in listeners:
        check_reference(found, at, listener)
        found.valid(f"{at}.protocol", listener.protocol, rules.qualified_problem)
        found.valid(f"{at}.hostname", listener.hostname, host_problem)
        if listener.protocol == "HTTP" and listener.tls:
            found.forbidden(f"{at}.tls", "an HTTP listener has no TLS", "use protocol HTTPS")
        if listener.protocol == "HTTPS":
            mode = listener.tls.mode if listener.tls else None
            found.one_of(f"{at}.tls.mode", mode, ("Terminate",))
            check_list(found, f"{at}.tls.certificateRefs", listener.certificates(), 1, 64)
        for n, ref in enumerate(listener.certificates()):
            check_reference(found, f"{at}.tls.certificateRefs[{n}]", ref)
        for n, kind in enumerate(listener.allowed_routes.kinds):
            check_reference(found, f"{at}.allowedRoutes.kinds[{n}]", kind)
        namespaces, at = listener.allowed_routes.namespaces, f"{at}.allowedRoutes.namespaces"
        found.one_of(f"{at}.from", namespaces.from_, ("Same", "All", "Selector"))
        if namespaces.selector is not None:
            rules.selector(found, f"{at}.selector", namespaces.selector)
        elif namespaces.from_ == "Selector":
            found.missing(f"{at}.selector")


def _class_warnings(doc: Document) -> Iterator[str]:
    if "parametersRef" in doc["spec"]:
        yield "spec.parametersRef is ignored: edgek's proxy has no parameters"


def _warnings(doc: Document) -> Iterator[str]:
    if names := [f"spec.{n}" for n in ("addresses", "infrastructure") if doc["spec"].get(n)]:
        yield f"edgek ignores {' and '.join(names)}: every host serves every Gateway; {ALLOW_LIST}"
    for n, listener in enumerate(doc["spec"]["listeners"]):
        if listener.get("tls", {}).get("options"):
            yield f"spec.listeners[{n}].tls.options is ignored: edgek's proxy has no TLS options"
        if PORTS.get(listener["protocol"]) != listener["port"]:
            asked = f"{listener['protocol']} on port {listener['port']}"
            yield f"spec.listeners[{n}]: edgek serves HTTP on 80 and HTTPS on 443, not {asked}"


def _validate_grant(found: Findings, grant: ReferenceGrant) -> None:
    for at, refs in (("spec.from", grant.spec.from_), ("spec.to", grant.spec.to)):
        check_list(found, at, refs, 1, 16)
        for n, ref in enumerate(refs):
            check_reference(found, f"{at}[{n}]", ref)


def to_v1(doc: dict[str, Any]) -> dict[str, Any]:
    is_older = doc.get("apiVersion") in [f"{GROUP}/{version}" for version in OLDER_VERSIONS]
    return {**doc, "apiVersion": f"{GROUP}/v1"} if is_older else doc


gateway_kind = partial(Kind, upgrade=to_v1, categories=("gateway-api",))
KINDS = (
    gateway_kind(
        GatewayClass,
        plural="gatewayclasses",
        short=("gc",),
        namespaced=False,
        validate=_validate_class,
        validate_update=_validate_class_update,
        warnings=_class_warnings,
    ),
    gateway_kind(
        Gateway,
        short=("gtw",),
        validate=_validate_gateway,
        warnings=_warnings,
        indexes={
            "name": lambda gateway: (name for _, name in listener_names(gateway)),
            "Secret": lambda gateway: (f"{key.namespace}/{key.name}" for key in gateway.secrets()),
        },
    ),
    gateway_kind(
        ReferenceGrant,
        short=("refgrant",),
        validate=_validate_grant,
    ),
)
