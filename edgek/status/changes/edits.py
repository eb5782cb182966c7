"""Describes a change that a client, a dropped file or a GitSource has made. The functions are pure.

The only values that are named are images and numbers of replicas. Of all else, only the names of
fields are, because the value of a variable or an argument can be secret.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from edgek.api import event_facts as ef
from edgek.api.meta import Object
from edgek.api.podspec.options import STOP
from edgek.api.stored.digests import RESTARTED
from edgek.cluster.store.api import Document, Event, EventType
from edgek.cluster.store.edits.authors import CLIENT, FILE, GIT
from edgek.controllers.runtime.types import Notice
from edgek.util.safe_text import escape_unsafe

FIELDS_MAX = 8  # that are named
FACT_CHARS_MAX = 512
_CONTAINERS = ("initContainers", "containers")


class Writer(NamedTuple):
    name: str  # for a message
    facts: ef.Facts


def writer_of(name: str) -> Writer:
    """`name` is a client's, a file's or a GitSource's, as in `authors.py`."""
    if name.startswith(CLIENT):
        client = name.removeprefix(CLIENT)
        user = client.rpartition(" with ")[0] or client
        return Writer(client, {ef.VIA: ef.API, ef.USER: user})
    if name.startswith(GIT):
        source = name.removeprefix(GIT)
        return Writer(source, {ef.VIA: ef.GIT, ef.SOURCE: source})
    file = name.removeprefix(FILE)
    return Writer(f"the file {file}", {ef.VIA: ef.FILE, ef.SOURCE: file})


def is_deletion(event: Event) -> bool:
    """Return whether a deletion begins, as opposed to one that goes on or ends."""
    if event.prev is not None and event.prev["metadata"].get("deletionTimestamp"):
        return False
    return event.type is EventType.DELETED or "deletionTimestamp" in event.doc["metadata"]


def changed(obj: Object, event: Event) -> Notice | None:
    """Return None if the change cannot affect what runs."""
    if event.type is EventType.ADDED:
        done, facts = "Created", {ef.ACTION: ef.CREATED}
        if images := ", ".join(_images(event.doc).values()):
            facts[ef.IMAGE] = images
    elif is_deletion(event):
        done, facts = "Deleted", {ef.ACTION: ef.DELETED}
    elif event.prev is not None and event.type is EventType.MODIFIED:
        done, facts = _update(event.prev, event.doc)
    else:
        return None
    if not facts:
        return None
    writer = writer_of(event.writer)
    facts = {name: text[:FACT_CHARS_MAX] for name, text in {**facts, **writer.facts}.items()}
    message = f"{done}{',' if done.startswith('Changed') else ''} by {writer.name}"
    return Notice(obj, "Normal", ef.CHANGED, escape_unsafe(message), facts)


def _update(old: Document, new: Document) -> tuple[str, dict[str, str]]:
    """Return what was done and its facts. There are none if nothing that matters has changed."""
    is_stopped = STOP in _annotations(new)
    if is_stopped != (STOP in _annotations(old)):
        action = ef.STOPPED if is_stopped else ef.STARTED
        return action.capitalize(), {ef.ACTION: action}
    facts, parts = dict[str, str](), list[str]()
    before = _images(old)
    if images := [image for name, image in _images(new).items() if before.get(name) != image]:
        facts[ef.IMAGE] = ", ".join(images)
        parts.append(f"the image to {facts[ef.IMAGE]}")
    was, replicas = _spec(old).get("replicas"), _spec(new).get("replicas")
    if was != replicas and None not in (was, replicas):
        facts |= {ef.OLD_REPLICAS: str(was), ef.REPLICAS: str(replicas)}
        parts.append(f"the replicas from {was} to {replicas}")
    if fields := sorted(set(_other_fields(old, new))):
        facts[ef.FIELDS] = ", ".join(fields[:FIELDS_MAX])
        parts.append(facts[ef.FIELDS])
    if parts:
        return f"Changed {' and '.join(parts)}", {ef.ACTION: ef.UPDATED, **facts}
    if _annotations(_template(old)).get(RESTARTED) != _annotations(_template(new)).get(RESTARTED):
        return "Restarted", {ef.ACTION: ef.RESTARTED}
    return "", {}


def _other_fields(old: Document, new: Document) -> Iterator[str]:
    yield from _differing(old, new, "apiVersion", "kind", "metadata", "spec", "status")
    own = ("replicas", "template", "jobTemplate", "nodeName", *_CONTAINERS)
    yield from _differing(_spec(old), _spec(new), *own)
    yield from _differing(_spec(_job(old)), _spec(_job(new)), *own)
    was, now = _template(old), _template(new)
    yield from _differing(_spec(was), _spec(now), *_CONTAINERS) if was is not old else ()
    if was is not old and _differing(_annotations(was), _annotations(now), RESTARTED):
        yield "annotations"
    if was is not old and _labels(was) != _labels(now):
        yield "labels"
    before, after = _containers(old), _containers(new)
    if before.keys() != after.keys():
        yield "containers"
    for name in before.keys() & after.keys():
        yield from _differing(before[name], after[name], "image")


def _differing(old: Mapping[str, Any], new: Mapping[str, Any], *ignored: str) -> list[str]:
    return [name for name in {*old, *new}.difference(ignored) if old.get(name) != new.get(name)]


def _spec(doc: Document) -> Document:
    return doc.get("spec") or {}


def _annotations(doc: Document) -> Document:
    return (doc.get("metadata") or {}).get("annotations") or {}


def _labels(doc: Document) -> Document:
    return (doc.get("metadata") or {}).get("labels") or {}


def _job(doc: Document) -> Document:
    """Return a CronJob's template of a Job, or else the object."""
    return _spec(doc).get("jobTemplate") or doc


def _template(doc: Document) -> Document:
    """Return the template of a pod, or the object if it has none."""
    return _spec(_job(doc)).get("template") or doc


def _containers(doc: Document) -> dict[str, Document]:
    spec = _spec(_template(doc))
    return {c["name"]: c for kind in _CONTAINERS for c in spec.get(kind) or ()}


def _images(doc: Document) -> dict[str, str]:
    return {name: c["image"] for name, c in _containers(doc).items() if c.get("image")}
