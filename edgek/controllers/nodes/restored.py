"""The labels and taints that a restore keeps for hosts until they join. The functions are pure.

They wait in annotations of the restoring host's Node, which only administrators can write. A host
that joins takes its own before it asks for a pod block, so before it can be Ready.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from contextlib import suppress

from attrs import evolve

from edgek.api.codec import structure_lenient, unstructure
from edgek.api.core import Node
from edgek.api.decoding.validation import validate
from edgek.api.kinds.node import HOST_LABELS, RESTORED_PREFIX, NodeSpec, restored_mark
from edgek.api.meta import ObjectMeta
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import EdgekError


def settings_of(nodes: Iterable[Node]) -> list[Node]:
    """Return only the labels and taints that people gave these nodes, or that still wait."""
    found = dict[str, Node]()
    for node in nodes:
        for waiting in _waiting(node):
            found.setdefault(waiting.key.name, waiting)
        labels = {k: v for k, v in node.metadata.labels.items() if k not in HOST_LABELS}
        if labels or node.spec.taints:
            meta = ObjectMeta(name=node.key.name, labels=labels)
            found[meta.name] = Node(metadata=meta, spec=NodeSpec(taints=node.spec.taints))
    return [found[name] for name in sorted(found)]


def keep(own: Node, settings: Iterable[Node]) -> tuple[Write, ...]:
    """Return the write that gives this host's Node its settings, and has it keep the others."""
    new = own
    for each in settings:
        if each.key == own.key:
            new = _with(new, each)
        else:
            text = json.dumps(unstructure(each), separators=(",", ":"))
            new = with_annotations(new, {restored_mark(each.key.name): text})
    return edit(own, new)


def take(own: Node, holder: Node) -> tuple[Write, ...]:
    """Return the commit that moves this host's settings from `holder` to its Node."""
    cleared = with_annotations(holder, {restored_mark(own.key.name): None})
    found = next((each for each in _waiting(holder) if each.key == own.key), own)
    return (*edit(own, _with(own, found)), *edit(holder, cleared))


def _with(node: Node, settings: Node) -> Node:
    """What the node already has wins."""
    labels = {**settings.metadata.labels, **node.metadata.labels}
    taints = {(t.key, t.effect): t for t in (*settings.spec.taints, *node.spec.taints)}
    spec = evolve(node.spec, taints=tuple(taints.values()))
    return evolve(node, metadata=evolve(node.metadata, labels=labels), spec=spec)


def _waiting(holder: Node) -> Iterator[Node]:
    for name, text in holder.metadata.annotations.items():
        if name.startswith(RESTORED_PREFIX):
            with suppress(EdgekError, TypeError, ValueError):
                found = structure_lenient(dict(json.loads(text)))
                if isinstance(found, Node) and not validate(found):
                    yield found
