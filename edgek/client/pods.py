"""Finds the pods that an object or a selector selects."""

from __future__ import annotations

from urllib.parse import urlencode

from edgek.api.document import Doc
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.targets import Target
from edgek.util.selector_text import selector_text

LIST_THEM = "`edgek ps -a` lists the containers"


def of(client: Client, namespace: str, owner: Target) -> list[Doc]:
    """All pods that an object's `spec.selector` selects. Raises Failure."""
    doc = client.get(owner.kind.path(namespace, owner.name))
    selector = selector_text(selector_of(doc))
    if not selector:
        hint = "name one of its Jobs: edgek get jobs" if owner.kind.name == "CronJob" else ""
        raise Failure(f"{owner} selects no pods", hint)
    return labelled(client, namespace, selector)


def labelled(client: Client, namespace: str, selector: str) -> list[Doc]:
    path = kinds.find("pods").path(namespace) + "?" + urlencode({"labelSelector": selector})
    items: list[Doc] = client.get(path)["items"]
    return items


def selector_of(doc: Doc) -> Doc:
    """An object's `spec.selector` as a LabelSelector. Some kinds have a plain map there."""
    selector: Doc = (doc.get("spec") or {}).get("selector") or {}
    plain = all(isinstance(value, str) for value in selector.values())
    return {"matchLabels": selector} if plain else selector


def pod_spec(doc: Doc) -> tuple[list[str], Doc]:
    """The spec of a pod or of a workload's pod template, and the keys that lead to it."""
    path, spec = ["spec"], doc.get("spec") or {}
    while key := next((key for key in ("template", "jobTemplate") if key in spec), None):
        path, spec = [*path, key, "spec"], spec[key].get("spec") or {}
    return path, spec
