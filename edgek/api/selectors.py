"""Parses, matches and prints label selectors and field selectors.

A missing label satisfies `!=` and `notin`.

Source: Kubernetes' labels.Parse ("a=b,c!=d,e in (f,g),!h") and fields.ParseSelector.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Any

import attrs

from edgek.api.machinery import fields
from edgek.api.meta import LabelSelector, LabelSelectorRequirement, Object, StrMap
from edgek.errors import BadRequest
from edgek.util.classes import frozen

SELECTOR_CHARS_MAX = 8192  # of a typed selector; a request line cannot carry more either
NOTHING_SAID: StrMap = {}
_FORMS = {
    "In": "{key} in ({values})",
    "NotIn": "{key} notin ({values})",
    "Exists": "{key}",
    "DoesNotExist": "!{key}",
    "Gt": "{key}>{values}",
    "Lt": "{key}<{values}",
}
# Kubernetes' field selectors that are not simply a stored field, by kind and name. Each has the
# paths of which the first with a value counts, and the value for an object that has none of them.
_SELECTABLE: Mapping[tuple[str, str], tuple[tuple[str, ...], str]] = {
    ("Event", "source"): (("source.component", "reportingComponent"), ""),
    ("Job", "status.successful"): (("status.succeeded",), "0"),
    ("Pod", "spec.host"): (("spec.nodeName",), ""),
    ("Pod", "spec.serviceAccountName"): (("spec.serviceAccountName",), "default"),
    ("Pod", "status.nominatedNodeName"): (("status.nominatedNodeName",), ""),
    ("Pod", "status.phase"): (("status.phase",), "Pending"),
    ("Pod", "status.podIPs"): ((), ""),
    ("Namespace", "status.phase"): (("status.phase",), "Active"),
    ("ReplicationController", "status.replicas"): (("status.replicas",), "0"),
}


def matches(selector: LabelSelector | StrMap | None, labels: StrMap) -> bool:
    """True if the labels satisfy the selector.

    As in Kubernetes, an empty selector matches everything and None matches nothing. A Service
    without a selector selects no pods, so its caller must check for that first."""
    if selector is None:
        return False
    if not isinstance(selector, LabelSelector):
        return selector.items() <= labels.items()
    if not selector.match_labels.items() <= labels.items():
        return False
    expressions = selector.match_expressions
    return not expressions or all(requirement_holds(r, labels) for r in expressions)


def requirement_holds(r: LabelSelectorRequirement, labels: StrMap) -> bool:
    match r.operator:
        case "In":
            return labels.get(r.key) in r.values
        case "NotIn":
            return labels.get(r.key) not in r.values
        case "Exists":
            return r.key in labels
        case "DoesNotExist":
            return r.key not in labels
        case "Gt" | "Lt":
            return _compares(r, labels)
        case _:
            return False


def _compares(r: LabelSelectorRequirement, labels: StrMap) -> bool:
    try:
        have, bound = int(labels[r.key]), int(r.values[0])
    except KeyError, ValueError, IndexError:
        return False
    return have > bound if r.operator == "Gt" else have < bound


def selector_text(selector: LabelSelector | StrMap | None) -> str:
    """Formats a selector as users type it and as a Scale's status shows it: "a=b,c in (d,e)"."""
    if selector is None:
        return ""
    if not isinstance(selector, LabelSelector):
        selector = LabelSelector(match_labels=selector)
    parts = [f"{k}={v}" for k, v in sorted(selector.match_labels.items())]
    for r in selector.match_expressions:
        if form := _FORMS.get(r.operator):
            parts.append(form.format(key=r.key, values=",".join(sorted(r.values))))
    return ",".join(parts)


# --- typed by people: predicates over documents -----------------------------------------------


@frozen
class LabelQuery:
    """A parsed label selector. Call it with a document; `matches` with labels."""

    requirements: tuple[LabelSelectorRequirement, ...]

    def __call__(self, doc: Mapping[str, Any]) -> bool:
        if not self.requirements:
            return True
        return self.matches(doc.get("metadata", NOTHING_SAID).get("labels") or NOTHING_SAID)

    def matches(self, labels: StrMap) -> bool:
        return all(requirement_holds(r, labels) for r in self.requirements)


@frozen
class FieldQuery:
    """A parsed field selector. Call it with a document. Missing and false fields compare as ""."""

    terms: tuple[tuple[tuple[str, ...], bool, str], ...]  # (path, equal?, value)
    kind: str = ""

    def __call__(self, doc: Mapping[str, Any]) -> bool:
        return all((self._text(doc, path) == value) is equal for path, equal, value in self.terms)

    def _text(self, doc: Mapping[str, Any], path: tuple[str, ...]) -> str:
        row = _SELECTABLE.get((self.kind, ".".join(path)))
        if row is None:
            return _text_at(doc, path)
        if self.kind == "Namespace" and "deletionTimestamp" in doc["metadata"]:
            return "Terminating"
        paths, unset = row
        return next(filter(None, (_text_at(doc, tuple(p.split("."))) for p in paths)), unset)

    def value_of(self, field: str) -> str | None:
        """The value that `field` must equal, or None: lets a list by name be a get."""
        path = tuple(field.split("."))
        return next((value for p, equal, value in self.terms if equal and p == path), None)


def parse_label_selector(text: str | None) -> LabelQuery:
    """Raises BadRequest with what was expected. Empty text matches everything."""
    if not text or not text.strip():
        return LabelQuery(())
    _bound(text, "label")
    return LabelQuery(tuple(_label_term(term.strip(), text) for term in _split(text)))


def _split(text: str) -> Iterator[str]:
    """Splits at the commas outside parentheses."""
    at = 0
    for found in re.finditer(r"\([^)]*\)?|,", text):
        if found[0] == ",":
            yield text[at : found.start()]
            at = found.end()
    yield text[at:]


_NAME = r"[A-Za-z0-9](?:[A-Za-z0-9._-]{0,61}[A-Za-z0-9])?"
_KEY = rf"(?:[a-z0-9](?:[a-z0-9.-]{{0,251}}[a-z0-9])?/)?{_NAME}"
_VALUE = rf"(?:{_NAME})?"
_TERMS: tuple[tuple[re.Pattern[str], Callable[..., LabelSelectorRequirement]], ...] = tuple(
    (re.compile(pattern), build)
    for pattern, build in (
        (rf"({_KEY})", lambda k: _requirement(k, "Exists")),
        (rf"!\s*({_KEY})", lambda k: _requirement(k, "DoesNotExist")),
        (rf"({_KEY})\s*={{1,2}}\s*({_VALUE})", lambda k, v: _requirement(k, "In", v)),
        (rf"({_KEY})\s*!=\s*({_VALUE})", lambda k, v: _requirement(k, "NotIn", v)),
        # `_values` checks each value: one pattern for the whole list would backtrack very badly.
        (
            rf"({_KEY})\s+(in|notin)\s*\(([^()]*)\)",
            lambda k, op, vs: _requirement(k, "In" if op == "in" else "NotIn", *_values(vs)),
        ),
        (
            rf"({_KEY})\s*([<>])\s*(-?\d{{1,18}})",
            lambda k, op, v: _requirement(k, "Gt" if op == ">" else "Lt", v),
        ),
    )
)


def _requirement(key: str, operator: str, *values: str) -> LabelSelectorRequirement:
    return LabelSelectorRequirement(key=key, operator=operator, values=values)


def _values(text: str) -> Iterator[str]:
    """Raises ValueError for an invalid label value."""
    for value in text.split(","):
        if re.fullmatch(_VALUE, value.strip()) is None:
            raise ValueError(value)
        yield value.strip()


def _label_term(term: str, whole: str) -> LabelSelectorRequirement:
    for pattern, build in _TERMS:
        found = pattern.fullmatch(term)
        if found:
            with suppress(ValueError):
                return build(*found.groups())
    raise BadRequest(
        f"parse label selector {whole[:80]!r}: {term[:40]!r} is not a valid requirement",
        hint="write key=value, key!=value, key, !key, key in (a,b) or key notin (a,b)",
    )


def parse_field_selector(text: str | None, cls: type[Object] | None = None) -> FieldQuery:
    """Raises BadRequest. With `cls` a field that the kind does not have is refused by name
    instead of matching nothing. Empty text matches everything."""
    if not text or not text.strip():
        return FieldQuery(())
    _bound(text, "field")
    terms = tuple(_field_term(term.strip(), cls) for term in text.split(",") if term)
    return FieldQuery(terms, cls.KIND if cls is not None else "")


def _field_term(term: str, cls: type[Object] | None) -> tuple[tuple[str, ...], bool, str]:
    found = re.fullmatch(r"([A-Za-z.]{1,120})\s*(!=|==|=)\s*(.*)", term)
    if found is None:
        raise BadRequest(
            f"parse field selector: {term[:80]!r} is not a valid requirement",
            hint="write metadata.name=web or spec.nodeName!=n1",
        )
    field, operator, value = found.groups()
    path = tuple(field.split("."))
    of = _type_of(cls, path) if cls is not None else bool
    if of is bool and value == "false":
        value = ""
    return path, operator != "!=", value


def _type_of(cls: type[Object], path: tuple[str, ...]) -> Any:
    """Raises BadRequest if the field does not exist or is not a scalar."""
    if (cls.KIND, ".".join(path)) in _SELECTABLE:
        return str
    at: Any = cls
    for step in path:
        if not attrs.has(at) or step not in fields.by_wire(at):
            known = fields.wire_names(at) if attrs.has(at) else ()
            raise BadRequest(
                f"parse field selector: {cls.KIND} has no field {'.'.join(path)}",
                hint=fields.did_you_mean(step, known),
            )
        at = fields.by_wire(at)[step].type
    if at not in (str, int, bool):
        raise BadRequest(
            f"parse field selector: {'.'.join(path)} of {cls.KIND} is not a scalar field"
        )
    return at


def _text_at(doc: Mapping[str, Any], path: tuple[str, ...]) -> str:
    at: Any = doc
    for step in path:
        at = at.get(step) if isinstance(at, Mapping) else None
    match at:
        case None | False:
            return ""
        case True:
            return "true"
        case _:
            return str(at)


def _bound(text: str, what: str) -> None:
    if len(text) > SELECTOR_CHARS_MAX:
        raise BadRequest(f"parse {what} selector: longer than {SELECTOR_CHARS_MAX} characters")
