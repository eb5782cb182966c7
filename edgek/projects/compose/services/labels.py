"""Translates Traefik's labels into routers and Middlewares.

They are read from `labels` and `deploy.labels`. Each router becomes an Ingress of the same name,
and each middleware a Middleware of the same name.

What is not understood may restrict access, so it is refused.
Source: Traefik's reference of its Docker provider.

A middleware NAME@PROVIDER that the labels do not define means the Middleware NAME.PROVIDER in the
project's namespace. A router with TLS redirects port 80, unless another has the same host and path
there.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, get_origin

import attrs

from edgek.api.document import Doc
from edgek.api.kinds.ingress_annotations import MIDDLEWARES, NGINX, public_ports
from edgek.api.kinds.middleware import PROVIDER, Middleware, MiddlewareSpec
from edgek.api.kinds.traefik_rules import parse
from edgek.api.machinery import fields
from edgek.projects.compose.draft import Draft, Node, Unit, dns_name
from edgek.projects.compose.services import following, routers

_LABEL = re.compile(r"traefik\.http\.(routers|services|middlewares)\.([^.]+)\.(.+)")
_USUAL_PORTS = {"http": 80, "https": 443}
_PROTOCOLS = {"http": "", "https": "HTTPS", "h2c": "GRPC"}
_FLAGS = {"true": True, "t": True, "1": True, "false": False, "f": False, "0": False}
_PORT, _SCHEME = "loadbalancer.server.port", "loadbalancer.server.scheme"
_HONOURED = {
    "routers": r"rule|entrypoints|middlewares|service|priority|tls|rulesyntax",
    "services": rf"{_PORT}|{_SCHEME}",
    "middlewares": r".+",
}
_NO_EFFECT = {
    r"tls\.(certresolver|domains\[.*)": "the default issuer signs: see `edgek help certificates`",
    r"observability\..*|loadbalancer\.(sticky|healthcheck|responsef|serverst|passhosth).*": "",
}
_GUARDS = ("basicauth", "forwardauth", "ipallowlist", "ipwhitelist", "chain")


@attrs.frozen
class _Group:
    """The labels of one router, service or middleware, by the rest of their keys in lower case."""

    unit: Unit
    at: Node
    labels: dict[str, Node]

    def __getitem__(self, key: str) -> Node:
        """Return the label with this key, or an empty node at the group's place."""
        return self.labels.get(key, Node(None, self.at.place, self.at.path))


_Groups = dict[str, dict[str, _Group]]  # by section and name


def read(draft: Draft) -> list[routers.Router]:
    """Add the project's Middlewares, and return its routers."""
    groups: _Groups = {section: {} for section in _HONOURED}
    for unit in draft.units.values():
        for (section, name), group in _groups(draft, unit).items():
            first = groups[section].setdefault(name, group)
            texts = [{key: at.value for key, at in g.labels.items()} for g in (first, group)]
            if first is not group and (section != "middlewares" or texts[0] != texts[1]):
                draft.refuse(group.at, f"{first.unit.key} defines {name} too", "rename one")
    lists = [g["middlewares"] for g in groups["routers"].values()]
    lists += [g["chain.middlewares"] for g in groups["middlewares"].values()]
    used = {name for at in lists for name in _names(at)}
    for name, group in groups["middlewares"].items():
        add_middleware(draft, dns_name(name), group.at, group.labels, groups, group.unit.name)
        if name not in used:
            hint = f"other projects can name it {draft.namespace}-{dns_name(name)}@kubernetescrd"
            draft.warn(group.at, "no router of this project names it, so it applies to none", hint)
    translated = (_router(draft, name, group, groups) for name, group in groups["routers"].items())
    return [router for router in translated if router]


def _traefik_labels(draft: Draft, unit: Unit) -> dict[str, Node]:
    """Return a service's Traefik labels by their keys in lower case, and warn of other labels."""
    labels: dict[str, Node] = {}
    for key, at in (*unit.node["labels"].items(), *unit.node["deploy"]["labels"].items()):
        if not key.lower().startswith("traefik."):
            if key not in (following.ENABLE, following.MONITOR_ONLY):
                draft.warn(unit.node, "labels other than Traefik's have no effect")
        elif labels.setdefault(key.lower(), at).value != at.value:
            draft.refuse(at, "this label is given twice", "remove one")
    return labels


def _groups(draft: Draft, unit: Unit) -> dict[tuple[str, str], _Group]:
    """Return a service's Traefik labels, grouped by section and name. Report unsupported ones."""
    labels = _traefik_labels(draft, unit)
    enable = labels.pop("traefik.enable", None)
    if enable is not None and not _flag(draft, enable):
        return {}
    groups: dict[tuple[str, str], _Group] = {}
    for key, at in labels.items():
        if parts := _LABEL.fullmatch(key):
            section, name, rest = parts.groups()
            groups.setdefault((section, name), _Group(unit, at, {})).labels[rest] = at
            hints = [hint for pattern, hint in _NO_EFFECT.items() if re.fullmatch(pattern, rest)]
            if hints:
                draft.warn(at, "it has no effect", hints[0])
            elif not re.fullmatch(_HONOURED[section], rest):
                hint = "check access in the application if it restricts any, and remove it"
                draft.refuse(at, "edgek cannot honour this label", hint)
        elif not key.startswith(("traefik.docker.", "traefik.swarm.")):
            hint = "write traefik.http.routers.NAME.rule, or publish TCP and UDP with `ports`"
            draft.refuse(at, "only Traefik's HTTP routers, services and middlewares are read", hint)
    if enable is not None and all(section != "routers" for section, _ in groups):
        draft.warn(enable, "the service has no router, and there is no default rule")
    return groups


def _flag(draft: Draft, at: Node) -> bool:
    """Return a label's value as a boolean. Any other value is refused, and counts as false."""
    text = (at.value or "").strip().lower()
    if text not in _FLAGS:
        draft.refuse(at, "expected true or false")
    return _FLAGS.get(text, False)


def _items(text: str) -> list[str]:
    """Split text at commas, and return the stripped items that are not empty."""
    return [item.strip() for item in text.split(",") if item.strip()]


def _names(at: Node) -> list[str]:
    """Return the names that a label lists, in lower case and without @docker or @swarm."""
    return [re.sub(r"@(docker|swarm)$", "", name) for name in _items((at.value or "").lower())]


def stored_name(name: str) -> str:
    """Return the name of the Middleware that stands in for one from outside a project's labels.

    `auth@file` is auth.file, and another project's `auth` is auth.docker. No label gives a dot."""
    name, _, provider = name.partition("@")
    return f"{dns_name(name)}.{dns_name(provider or 'docker')}"


def _object_name(name: str, groups: _Groups) -> str:
    """Return the name of the Middleware in the project's namespace that a label means."""
    return dns_name(name) if name in groups["middlewares"] else stored_name(name)


def _checked_middlewares(draft: Draft, at: Node, groups: _Groups, also: str = "") -> list[str]:
    """Return the middlewares that a label lists. Refuse any that the project neither defines
    nor has stored, unless it matches the pattern `also`, and an empty list, which most often is an
    unset variable."""
    hint = "define it in labels, or let the router name a Middleware: NAMESPACE-NAME@kubernetescrd"
    names = _names(at)
    is_empty = at.value is not None and not names
    to_check = ["''"] if is_empty else names
    for name in to_check:
        is_stored = stored_name(name) in draft.site.host.middlewares
        if not (name in groups["middlewares"] or is_stored or (also and re.fullmatch(also, name))):
            message = f"the project defines no middleware {name}, which may be a login"
            draft.refuse(at, message, hint)
    return names


def _router(draft: Draft, name: str, group: _Group, groups: _Groups) -> routers.Router | None:
    """Return the router that a group of labels describes, or None after refusing its rule, priority
    or service."""
    rule = group["rule"]
    priority = group["priority"]
    try:
        matches = parse(rule.value or "")
    except ValueError as error:
        hint = "join Host, Path and PathPrefix with && and ||; for clients, use ipallowlist"
        draft.refuse(rule, str(error) if rule else "the router has no rule", hint)
        return None
    rank = priority.value or "0"
    if not re.fullmatch(r"-?[0-9]{1,19}", rank):
        draft.refuse(priority, "expected a whole number")
        return None
    tls = any(key.startswith("tls.") for key in group.labels)
    if "tls" in group.labels and _flag(draft, group["tls"]):
        tls = True
    ports = _entry_ports(draft, group["entrypoints"], tls=tls)
    target = _target(draft, group, groups)
    if target is None:
        return None
    hint = f"add the label {_PORT}"
    port = routers.port_of(draft, target.unit, target[_PORT], rule, hint, as_traefik=True)
    scheme = target[_SCHEME].value or "http"
    if scheme not in _PROTOCOLS:
        draft.refuse(target[_SCHEME], "expected http, https or h2c")
    own = groups["middlewares"]
    names = _checked_middlewares(draft, group["middlewares"], groups, r"[a-z0-9.-]+@kubernetescrd")
    refs = (
        n if n.endswith(PROVIDER) else f"{draft.namespace}-{_object_name(n, groups)}{PROVIDER}"
        for n in names
    )
    annotations = {
        MIDDLEWARES: ",".join(refs),
        f"{NGINX}backend-protocol": _PROTOCOLS.get(scheme, ""),
    }
    guarded = any(n not in own or any(k.startswith(_GUARDS) for k in own[n].labels) for n in names)
    return routers.Router(
        name=dns_name(name),
        at=rule,
        matches=matches,
        priority=int(rank) or len(rule.value),
        ports=ports,
        unit=target.unit,
        port=port,
        annotations={key: value for key, value in annotations.items() if value},
        certified=tls or ports == {443},
        restricted=guarded,
    )


def _entry_ports(draft: Draft, entry_points: Node, *, tls: bool) -> set[int]:
    """Return the public ports that a router's entry points name. Refuse a router without any."""
    named = "web,websecure" if entry_points.value is None else entry_points.value
    ports = set(public_ports(named))
    if tls:
        ports.discard(80)
    if not ports:
        hint = "keep a route private with ipallowlist"
        message = "expected the public ports' names: websecure, or web for a router without TLS"
        draft.refuse(entry_points, message, hint)
    return ports


def _target(draft: Draft, router: _Group, groups: _Groups) -> _Group | None:
    """Return the Traefik service that a router names, or else the only one of its container."""
    services = groups["services"]
    at = router["service"]
    candidates = [group for group in services.values() if group.unit is router.unit]
    candidates = candidates or [_Group(router.unit, router.at, {})]
    if at:
        candidates = [services[name] for name in _names(at) if name in services]
    if len(candidates) == 1:
        return candidates[0]
    hint = f"set the router's `service` to a NAME with the label traefik.http.services.NAME.{_PORT}"
    draft.refuse(at, "the router leads to no single service of this project", hint)
    return None


def add_middleware(
    draft: Draft, name: str, place: Node, labels: dict[str, Node], groups: _Groups, of: str = ""
) -> None:
    """Add the Middleware that these labels describe. `of` is the service that has them."""
    spec: Doc = {}
    draft.add(Middleware.API_VERSION, Middleware.KIND, name, place, of, spec=spec)
    for key, at in labels.items():
        if key == "basicauth.users":
            _set_field(draft, spec, "basicauth.secret", at, _add_users_secret(draft, name, at))
        elif key in ("basicauth.usersfile", "basicauth.secret"):
            draft.refuse(at, "edgek cannot read Traefik's files", "list them in basicauth.users")
        elif key == "forwardauth.address":
            _set_field(draft, spec, key, at, _login_server(draft, at))
        elif key == "chain.middlewares":
            links = _checked_middlewares(draft, at, groups)
            _set_field(draft, spec, key, at, [{"name": _object_name(n, groups)} for n in links])
        else:
            _set_field(draft, spec, key, at, at.value or "")


def _set_field(
    draft: Draft, holder: Doc, key: str, at: Node, value: Any, of: Any = MiddlewareSpec
) -> None:
    """Write a label's value into a Middleware's spec at the dotted `key`, with the spelling and
    type of that field in the class `of`. Unknown fields are left for validation to refuse."""
    if attrs.has(of):
        first, _, rest = key.partition(".")
        known: Doc = {field.wire: field.type for field in fields.table(of)}
    else:  # The keys of a mapping may contain dots.
        first, rest = key, ""
        known = {key: str}
    known |= dict.fromkeys(" ".join(getattr(of, "UNSUPPORTED", ())).split())
    name = next((wire for wire in known if wire.lower() == first), first)
    inner: Any = known.get(name)
    draft.mark(holder, name, at)
    if rest and (attrs.has(inner) or get_origin(inner) is Mapping):
        if isinstance(holder.setdefault(name, {}), dict):
            _set_field(draft, holder[name], rest, at, value, inner)
    elif rest:
        holder[name] = {rest: value}
    elif attrs.has(inner) and _FLAGS.get(value.lower()):  # as in `compress=true`
        holder.setdefault(name, {})
    elif get_origin(inner) is tuple:
        holder[name] = _items(value) if isinstance(value, str) else value
    elif inner not in (str, bool) and re.fullmatch(r"-?[0-9]{1,18}", value):
        holder[name] = int(value)
    else:
        holder[name] = value if inner is str else _FLAGS.get(value.lower(), value)


def _add_users_secret(draft: Draft, name: str, at: Node) -> str:
    """Add a Secret with the users of a `basicauth.users` label, and return its name."""
    from edgek.network.routes.logins import password_file  # It is slow to import, and few need it.

    lines = "".join(f"{user}\n" for user in _items(at.value or ""))
    try:
        password_file(lines.encode(errors="replace"))
    except ValueError as error:
        message, _, remedy = str(error).rpartition("; ")
        draft.refuse(at, re.sub("^line", "entry", message), f"{remedy}; write each $ of it as $$")
    draft.add("v1", "Secret", f"{name}-users", at, stringData={"auth": lines})
    return f"{name}-users"


def _login_server(draft: Draft, at: Node) -> str:
    """Return a `forwardauth.address`, rewritten to a Service if it names a Compose service.

    The proxy does not look up Compose's names, and needs a Service with an address."""
    url: str = at.value or ""
    parts = re.fullmatch(r"(https?)://([\w.-]+)(?::([0-9]{1,5}))?([/?].*)?", url)
    if not parts:
        return url
    scheme, host, port, path = parts.groups("")
    for unit in draft.units.values():
        aliases = [a for _, n in unit.node["networks"].items() for a in n["aliases"].value or ()]
        if host in (unit.key, unit.node["container_name"].value, *aliases):
            number = int(port or _USUAL_PORTS[scheme])
            return f"{scheme}://{draft.service_for(unit, number, at)}:{number}{path}"
    if "." not in host:
        hint = "for one with a router in another project, write SERVICE-routes.PROJECT.svc"
        draft.refuse(at, f"the project has no service {host}", hint)
    return url
