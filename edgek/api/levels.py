"""Feature levels: which kinds, fields and annotations an older agent does not understand.

An agent of level N understands everything of level N and below. It runs beside none below
LEVEL_MIN, so only what is newer has a level, and the rest counts as level 1. A kind states its
level as `Kind.level`, and everything else in a table here. Each Member carries the level of its
agent in an annotation, because every version keeps and replicates annotations.
See docs/dev/adding-a-kind.md.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache
from typing import Any

import orjson

from edgek.api.cluster import Member
from edgek.api.podspec import options
from edgek.api.registry import KINDS

LEVEL = 8  # of this agent
LEVEL_MIN = 7  # of the previous release, the oldest that this agent runs beside
PREVIOUS_RELEASE = "2026.12.6"
ANNOTATION = "edgek.dev/feature-level"  # on a Member; without it the level is 1
# An accepted agent adds this to the spec of its Member. The previous release counts a template's
# `results` as level 7 in an object of any kind, and then keeps older agents out too.
LOCK_OUT = {"template": {"spec": {"results": f"This keeps out agents before {PREVIOUS_RELEASE}."}}}

# In a path, "*" stands for every entry of a list. A field counts unless it is null, false or an
# empty list. With "=" and a JSON value, as in "hostUsers=false", only that value counts.
# With "=colon", only a path with ":" counts.

# Paths in the spec of a pod or a pod template.
POD_FIELDS: Mapping[str, int] = {
    "volumes.*.hostPath.path=colon": 8,
    "volumes.*.inputs": 8,
    **{
        f"{group}.*.volumeMounts.*.mountPath=colon": 8
        for group in ("containers", "initContainers", "ephemeralContainers")
    },
}
# Paths that are newer in a pod template's spec than in a pod's.
TEMPLATE_FIELDS: Mapping[str, int] = {}
# Paths in an object of a kind that is older than the field.
KIND_FIELDS: Mapping[str, Mapping[str, int]] = {
    "CronJob": {"spec.jobTemplate.spec.each": 8, "spec.jobTemplate.spec.retry": 8},
    "Job": {"spec.each": 8, "spec.retry": 8},
    "PersistentVolume": {"spec.hostPath.path=colon": 8, "spec.local.path=colon": 8},
    "StorageClass": {"parameters.path=colon": 8},
}
# By kind, the annotations that an older agent stores but does not honour. Those of "Pod" also count
# in pod templates.
ANNOTATIONS: Mapping[str, Mapping[str, int]] = {
    "Pod": {
        options.EXISTING_PATHS: 8,
        options.NO_LOG: 8,
        options.OWN_DNS: 8,
        options.PROBE_VARIABLES: 8,
        options.STOP: 8,
    },
}
_TEMPLATES = ("spec.template", "spec.jobTemplate.spec.template")


def features(kind: str, doc: Mapping[str, Any]) -> Iterator[tuple[str, int]]:
    """The path and level of everything above level 1 in a document. A kind's path is "kind"."""
    yield from _fields(kind, doc)
    in_templates = [(f"{place}.metadata.annotations", "Pod") for place in _templates(doc)]
    for place, owner in (("metadata.annotations", kind), *in_templates):
        for stated in _values(doc, place):
            for name, level in ANNOTATIONS.get(owner, {}).items():
                if name in stated:
                    yield f"{place}[{name}]", level


def needed(kind: str, doc: Mapping[str, Any]) -> int:
    """The level that an agent needs to act on a document."""
    return max((level for _, level in features(kind, doc)), default=1)


def needed_to_store(kind: str, doc: Mapping[str, Any]) -> int:
    """The level to which a document raises a store.

    Annotations do not count. An older agent may have stored them, and then the first write after
    an upgrade would lock that agent out.
    """
    return max((level for _, level in _fields(kind, doc)), default=1)


def has_lock_out(member: Mapping[str, Any]) -> bool:
    """Whether a Member's document has LOCK_OUT."""
    return bool(_values(member, "spec.template.spec.results"))


def is_kept_out(member: Member) -> bool:
    """A Member without a level does not count, since its host may have only just joined."""
    annotations = member.metadata.annotations
    return ANNOTATION in annotations and advertised(annotations) < LEVEL_MIN


def lacking(level: int, members: Iterable[Member], me: str = "") -> list[str]:
    """The names of the members below a level, without `me` and those that are being removed."""
    return sorted(
        meta.name
        for meta in (member.metadata for member in members)
        if meta.name != me and not meta.deletion_timestamp and advertised(meta.annotations) < level
    )


def common(members: Sequence[Member], me: str) -> int:
    """The highest level that every member has."""
    return next((n for n in range(LEVEL, 1, -1) if not lacking(n, members, me)), 1)


def advertised(annotations: Mapping[str, str] | None) -> int:
    """The level recorded in a Member's annotations."""
    text = (annotations or {}).get(ANNOTATION, "")
    return int(text) if text.isascii() and text.isdigit() and len(text) < 4 else 1


def _fields(kind: str, doc: Mapping[str, Any]) -> Iterator[tuple[str, int]]:
    known = KINDS.get(kind)
    if known is not None and known.level > 1:
        yield "kind", known.level
    tables = [("", doc, KIND_FIELDS.get(kind, {}))]
    if kind == "Pod":
        tables.append(("spec.", doc.get("spec", {}), POD_FIELDS))
    for place in _templates(doc):
        for spec in _values(doc, f"{place}.spec"):
            tables += [(f"{place}.spec.", spec, table) for table in (POD_FIELDS, TEMPLATE_FIELDS)]
    for prefix, root, table in tables:
        for path, level in table.items():
            if isinstance(root, dict) and _first_step(path) in root and _values(root, path):
                yield prefix + path, level


def _templates(doc: Mapping[str, Any]) -> tuple[str, ...]:
    return _TEMPLATES if "spec" in doc else ()


@cache
def _first_step(path: str) -> str:
    return re.split("[.=]", path)[0]


def _values(root: Any, path: str) -> list[Any]:
    path, _, wanted = path.partition("=")
    found = [root]
    for step in path.split("."):
        if step == "*":
            found = [item for value in found if isinstance(value, list | tuple) for item in value]
        else:
            found = [value[step] for value in found if isinstance(value, dict) and step in value]
        if not found:
            return found
    if wanted == "colon":
        return [path for path in found if ":" in str(path)]
    if wanted:
        return [value for value in found if value == orjson.loads(wanted)]
    return [value for value in found if value is not False and value not in (None, [], ())]
