"""The index functions that several kinds use in `Kind.indexes`.

An index function returns the values under which the cache (`cache/index.py`) files an object.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from edgek.api.meta import LabelSelector, Object, StrMap

ANY = "*"  # the key and value under which a selector without a plain key=value pair is filed


def label_pair(namespace: str, key: str, value: str) -> str:
    return f"{namespace}\0{key}\0{value}"


def all_labels(obj: Object) -> Iterator[str]:
    namespace = obj.metadata.namespace or ""
    return (label_pair(namespace, k, v) for k, v in obj.metadata.labels.items())


def template_labels(obj: Any) -> Iterator[str]:
    """Files a workload that nothing else controls under the labels of its pod template."""
    labels = {} if obj.metadata.controller_ref() else obj.template().metadata.labels
    return (label_pair(obj.metadata.namespace or "", k, v) for k, v in labels.items())


def hard_spread(obj: Any) -> tuple[str, ...]:
    """Files a workload whose pods must be spread under its namespace and under ANY."""
    spreads = obj.desired() and obj.template().spec.hard_spread
    return (obj.metadata.namespace or "", ANY) if spreads else ()


def selector_pair(obj: Any) -> Iterator[str]:
    """Yields one label that spec.selector requires, which is enough to narrow the candidates."""
    selector = obj.spec.selector
    pairs: StrMap = selector.match_labels if isinstance(selector, LabelSelector) else selector or {}
    namespace = obj.metadata.namespace or ""
    if pairs:
        key = min(pairs)
        yield label_pair(namespace, key, pairs[key])
    elif isinstance(selector, LabelSelector) and selector.match_expressions:
        yield label_pair(namespace, ANY, ANY)
