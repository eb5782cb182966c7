"""Finds the container that has a name or an ID, as `compose ps` prints them, in any project."""

from __future__ import annotations

import re
from typing import NamedTuple

from edgek.cli.compose import services
from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.inspect import describing
from edgek.cli.compose.services import ALIASES, Container, Service
from edgek.client.failure import Failure, tolerating
from edgek.client.http import Client
from edgek.client.pods import LIST_THEM
from edgek.projects.compose.names import dns_name
from edgek.projects.membership import ONE_OFF, SERVICE

_ID = re.compile("[0-9a-f]{4,64}")


class Named(NamedTuple):
    word: str  # as it was typed
    context: ComposeContext
    service: Service | None  # The container of a `run` has none.
    container: Container


def projects(client: Client, namespace: str, word: str = "") -> list[ComposeContext]:
    """Fetch the project of a namespace, or else all that may have a container named `word`."""
    found = {dns_name(namespace)} if namespace else _namespaces(client, word)
    return [ComposeContext.of_applied(client, name) for name in sorted(found)]


def _namespaces(client: Client, word: str) -> set[str]:
    with tolerating("Forbidden", "NotFound"):
        found = set()
        for doc in client.get(f"/api/v1/services?labelSelector={SERVICE}")["items"]:
            meta = doc["metadata"]
            aliases = [meta["name"], *meta.get("annotations", {}).get(ALIASES, "").split(",")]
            is_likely = word.lower() in aliases or dns_name(word).startswith(meta["namespace"])
            if is_likely or not word or _ID.fullmatch(word):
                found.add(meta["namespace"])
        with tolerating("Forbidden"):  # A `run` may have any name, and its project no Service.
            for pod in client.get(f"/api/v1/pods?labelSelector={ONE_OFF}")["items"]:
                found.add(pod["metadata"]["namespace"])
        return found
    with tolerating("Forbidden", "NotFound"):  # This lists only what the user may see.
        return {project["name"] for project in client.get("/apis/edgek.dev/v1/projects")["items"]}
    return set()


def find(client: Client, namespace: str, word: str) -> Named | None:
    """Fetch the container that `word` means, or None. Raises Failure if there are several."""
    candidates: list[Named] = []
    for context in projects(client, namespace, word):
        with tolerating("Forbidden", "NotFound"):
            for service in services.listed(context):
                candidates += [Named(word, context, service, it) for it in service.shown]
            candidates += [Named(word, context, None, it) for it in services.one_offs(context)]
    for matches in (_has_name, _has_id, _had_id):
        if found := list(filter(matches, candidates)):
            return _only(found)
    return None


def require(client: Client, namespace: str, word: str) -> Named:
    """As `find`, but raises Failure if there is none."""
    if found := find(client, namespace, word):
        return found
    raise Failure(f"no such container: {word}", LIST_THEM)


def _has_name(it: Named) -> bool:
    """Objects keep neither the case of a name nor the underscores of a project's name."""
    name = it.container.name
    if name.startswith(f"{it.context.name}-"):
        return dns_name(name) == dns_name(it.word)
    return name.lower() == it.word.lower()


def _has_id(it: Named) -> bool:
    return bool(_ID.fullmatch(it.word)) and describing.identity(it.container).startswith(it.word)


def _had_id(it: Named) -> bool:
    """An ID from before a `stop` still means its service, because scripts `start` it again."""
    is_id = bool(_ID.fullmatch(it.word)) and len(it.word) >= describing.SHORT_ID
    lasting = describing.identity(it.container)[: describing.LASTING_ID]
    return is_id and it.service is not None and it.word.startswith(lasting)


def _only(found: list[Named]) -> Named:
    """Of one service's containers with the same name, the first is the current one."""
    first = found[0]
    owners = sorted({it.context.name for it in found})
    if len(owners) > 1:
        message = f"the projects {' and '.join(owners)} each have a container {first.word}"
        raise Failure(message, f"choose one before the name, as with -n {owners[0]}")
    if len({(it.container.service, it.container.name) for it in found}) > 1:
        hint = f"use an ID from `edgek ps -a -n {first.context.name}`"
        raise Failure(f"{first.word} means several containers", hint)
    return first
