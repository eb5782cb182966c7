"""Keeps the users of one namespace from taking a host name of another.

The proxy merges all routes and certificates of a host name, so whoever adds a path to it answers
under its certificate. Objects of every class count, because a class can become ours later.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from edgek.api.kinds.gateway import Gateway, listener_names
from edgek.api.kinds.httproute import HTTPRoute
from edgek.api.kinds.ingress import ANY_HOST, DEFAULT_CERTIFICATE, Ingress, class_of, host_names
from edgek.api.kinds.ingressclass import CLASS
from edgek.api.kinds.ingressroute import IngressRoute
from edgek.cluster.cache.snapshot import Snapshot
from edgek.errors import FieldError

if TYPE_CHECKING:
    from edgek.controllers.access.authorizer import Rights

Named = Ingress | Gateway | HTTPRoute | IngressRoute
_KINDS: tuple[type[Named], ...] = (Ingress, Gateway, HTTPRoute, IngressRoute)


def names_of(obj: Named, view: Snapshot) -> Iterator[tuple[str, str]]:
    """The field and the value of each host name that it routes or has a certificate for.

    An HTTPRoute without names has those of its listeners, so a change to either can take a name.
    """
    if isinstance(obj, Ingress):
        yield from host_names(obj)
    elif isinstance(obj, IngressRoute):
        yield from obj.names()
    elif isinstance(obj, Gateway):
        yield from listener_names(obj)
        nameless = view.indexed(HTTPRoute, "name", ANY_HOST)
        refs = [ref for r in nameless for ref in r.spec.parent_refs if r.target(ref) == obj.key]
        for n, listener in enumerate(obj.spec.listeners):
            if not listener.hostname and any(ref.names(listener) for ref in refs):
                yield f"spec.listeners[{n}].hostname", ANY_HOST
    elif obj.spec.hostnames:
        yield from ((f"spec.hostnames[{n}]", name) for n, name in enumerate(obj.spec.hostnames))
    else:
        from edgek.network.routes.gateways import allows, parent_of  # Most agents never need it.

        for ref in obj.spec.parent_refs:
            gateway = parent_of(obj, ref, view)
            for listener in filter(ref.names, gateway.spec.listeners if gateway else ()):
                if gateway and allows(gateway, listener, obj, view):
                    yield "spec.hostnames", listener.hostname or ANY_HOST


def sharing(obj: Named, name: str, view: Snapshot) -> Iterator[Named]:
    """The objects of other namespaces that have this name, or one that it overlaps."""
    if name == ANY_HOST:  # It gets the paths that the rules of any host name leave out.
        found: list[Named] = [*view.list(Ingress), *view.list(HTTPRoute), *view.list(IngressRoute)]
    elif name.startswith("*"):
        found = [other for cls in _KINDS for other in view.list(cls)]
    else:
        labels = name.split(".")
        names = (name, *(".".join(("*", *labels[n:])) for n in range(1, len(labels))))
        found = [other for cls in _KINDS for n in names for other in view.indexed(cls, "name", n)]
        found += view.indexed(HTTPRoute, "name", ANY_HOST)
    for other in (other for other in found if other.key.namespace != obj.key.namespace):
        theirs = (each for _, each in names_of(other, view))
        overlaps = any(_covers(obj, name, each) or _covers(other, each, name) for each in theirs)
        if (overlaps or name == ANY_HOST) and not _is_agreed(obj, name, other, view):
            yield other


def _covers(owner: Named, pattern: str, name: str) -> bool:
    """An Ingress's wildcard stands for one label, and Gateway API's for any number."""
    if not pattern.startswith("*."):
        return pattern == name
    if isinstance(owner, Ingress):
        return name.partition(".")[2] == pattern[2:]
    return name.endswith(pattern[1:])


def _is_agreed(obj: Named, name: str, other: Named, view: Snapshot) -> bool:
    """A Gateway offers its names to the routes that it allows, if they use no other namespace's."""
    if isinstance(obj, Gateway) and isinstance(other, HTTPRoute):
        return _server(other) == {obj.key.namespace}
    if isinstance(obj, HTTPRoute) and isinstance(other, Gateway):
        from edgek.network.routes.gateways import attachments  # Most agents never need it.

        attached = any(name in each.hosts for each in attachments(obj, view))
        return attached and _server(obj) == {other.key.namespace}
    return False


def _server(obj: Named) -> set[str]:
    """Its class, or the namespaces of its Gateways."""
    if isinstance(obj, IngressRoute):
        return {obj.class_name()}
    if isinstance(obj, HTTPRoute):
        return {obj.target(ref).namespace for ref in obj.spec.parent_refs}
    return {obj.spec.gateway_class_name if isinstance(obj, Gateway) else class_of(obj) or CLASS}


def refusals(obj: Named, rights: Rights) -> Iterator[FieldError]:
    """An error for each name that is new to its namespace and that another one has."""
    namespace, view = obj.key.namespace, rights.snapshot
    for path, name in names_of(obj, view):
        other = next(sharing(obj, name, view), None)
        if other is None or _is_held(obj, path, name, view):
            continue
        title = other.key if rights.may("get", other.key) else other.key.title_in(namespace)
        reason = {
            ANY_HOST: f"without a host name, it could get requests that are meant for {title}",
            DEFAULT_CERTIFICATE: f"{title} has the certificate for all other host names",
        }.get(name, f"{name} overlaps a host name of {title}")
        message = f"only a cluster administrator may share host names between namespaces: {reason}"
        hint = "name a host that no other namespace uses, or ask an administrator to apply this"
        yield FieldError(path, message, hint, reason="FieldValueForbidden")


def _is_held(obj: Named, path: str, name: str, view: Snapshot) -> bool:
    """Whether its namespace has stored the name in this class. A certificate holds no route."""
    return any(
        held == name and (path.startswith("spec.tls") or not at.startswith("spec.tls"))
        for own in view.list(type(obj), obj.key.namespace)
        if _server(own) == _server(obj)
        for at, held in names_of(own, view)
    )
