"""Gives a project a Middleware for each that its labels name, but do not define.

They have none of the project's labels, so no later apply removes them. The translation finds them
by their names.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence

from edgek.api.document import Doc
from edgek.api.kinds.middleware import Middleware
from edgek.api.machinery.places import TextPosition
from edgek.client.failure import Failure
from edgek.procedures.adopt.traefik.configuration import Settings, labels_of, sections
from edgek.procedures.adopt.traefik.routing import Routing, RoutingOrigin
from edgek.procedures.docker.docker import Container
from edgek.projects.compose.draft import Draft, Node, Site, dns_name
from edgek.projects.compose.services import labels
from edgek.sources.tree import Tree

NamespaceOf = Callable[[str], str]  # by the name of a project in Docker


def stand_ins(
    routing: Routing,
    own: Sequence[RoutingOrigin],
    namespace: str,
    every: Sequence[Container],
    namespace_of: NamespaceOf,
) -> Iterator[tuple[list[Doc], str]]:
    """Yield the objects for each middleware from outside the project, and a note. Raises Failure.

    One that Traefik does not have either is left for the translation to refuse."""
    pending = [name for r in routing.routers if r.origin in own for name in r.middlewares]
    for name in pending:
        found = routing.middlewares.get(name)
        if found is None:
            continue
        stored = labels.stored_name(name)
        container = found.origin.container
        if found.origin in own:
            pending += [link for link in found.links if link not in pending]
        elif container and found.origin.moves:
            home = namespace_of(container.project)
            link = {"name": dns_name(name.partition("@")[0]), "namespace": home}
            yield [_chain(namespace, stored, [link])], f"{name} stays the one of {home}'s labels."
        elif found.links:
            pending += [link for link in found.links if link not in pending]
            yield [_chain(namespace, stored, _links(routing, found.links, own))], ""
        else:
            settings = _self_contained(routing, found.settings, every, namespace_of)
            edit = f"edgek edit middleware/{stored} -n {namespace}"
            note = f"{name} is copied, and no longer follows Traefik's files. To change it: {edit}"
            yield _translated(namespace, name, settings), note


def _links(routing: Routing, names: Sequence[str], own: Sequence[RoutingOrigin]) -> list[Doc]:
    """Return the links of a copied chain. Raises Failure if Traefik lacks one."""
    links = []
    for name in names:
        if name not in routing.middlewares:
            raise Failure(f"a chain of Traefik's names {name}, which is not defined", "define it")
        is_own = routing.middlewares[name].origin in own
        stored = dns_name(name.partition("@")[0]) if is_own else labels.stored_name(name)
        links.append({"name": stored})
    return links


def _chain(namespace: str, name: str, links: list[Doc]) -> Doc:
    return {
        "apiVersion": Middleware.API_VERSION,
        "kind": Middleware.KIND,
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"chain": {"middlewares": links}},
    }


def _self_contained(
    routing: Routing, settings: Settings, every: Sequence[Container], namespace_of: NamespaceOf
) -> Settings:
    """Return a middleware's settings without Traefik's files and the names in Docker's networks."""
    settings = dict(settings)
    if path := settings.pop("basicauth.usersfile", ""):
        lines = (routing.traefik.read(path) or b"").decode(errors="replace").splitlines()
        users = [line for line in lines if not line.lstrip().startswith("#")]
        settings["basicauth.users"] = ",".join([*users, settings.get("basicauth.users", "")])
    url = re.fullmatch(r"(https?://)([\w-]+)([:/?].*)?", settings.get("forwardauth.address", ""))
    if url:
        server = _routed_container(url[2], every)
        name = f"{dns_name(server.service)}-routes.{namespace_of(server.project)}.svc"
        settings["forwardauth.address"] = f"{url[1]}{name}{url[3] or ''}"
    return settings


def _routed_container(name: str, every: Sequence[Container]) -> Container:
    """Return the container with a name in Docker's networks. Raises Failure if it has no router,
    because edgek's proxy then has no Service through which to reach it."""
    for each in every:
        networks = each.doc["NetworkSettings"]["Networks"].values()
        aliases = [alias for network in networks for alias in network.get("Aliases") or ()]
        routers = sections(labels_of(each.doc["Config"]["Labels"]), "http.routers")
        if each.project and routers and name in (each.name, each.service, *aliases):
            return each
    hint = "give it one, or write an address that this host can reach"
    raise Failure(f"Traefik's login server {name} is no Compose service with a router", hint)


def _translated(namespace: str, name: str, settings: Settings) -> list[Doc]:
    """Return a Middleware and its Secret, as labels with these settings give them."""
    root = Node({}, TextPosition((1, 1)))
    draft = Draft(namespace, "", Site(Tree()), root, [], {})
    nodes = {key: Node(value, root.place, key) for key, value in settings.items()}
    labels.add_middleware(draft, labels.stored_name(name), root, nodes, {"middlewares": {}})
    for error in draft.errors:
        raise Failure(f"Traefik's middleware {name}: {error.message}", error.hint)
    docs = [doc for doc, _ in draft.objects.values()]
    for doc in docs:
        del doc["metadata"]["labels"]
    return docs
