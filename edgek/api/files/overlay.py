"""Applies an overlay, which reuses a folder of manifests with typed changes and no templates.

`overlay.yaml` in a folder names a base and what differs from it:

    base: ../web                    a folder of manifests, an overlay, or an application (.py)
    namespace: shop                 of every object that has one
    patches:
      - target: Deployment/web
        set:
          spec.replicas: 5
          spec.template.spec.containers[app].image: localhost/web:2
        remove: ["spec.template.spec.containers[app].livenessProbe"]

Paths are checked against the typed classes. [app] selects a list entry by name or index, or a key
of a map. Setting a missing entry adds it. A value keeps its position in the text, so an error in
the result points into the base or the overlay, wherever the value was written.
`procedures/manifests/files.py` reads the folders.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, get_args, get_origin

import attrs

from edgek.api import codec
from edgek.api.files.documents import Written, read_one
from edgek.api.machinery import booleans, fields
from edgek.api.machinery.places import Spot, TextPosition, in_file
from edgek.api.registry import KINDS, Kind
from edgek.api.schema.facts import held
from edgek.errors import FieldError, Invalid
from edgek.util.classes import frozen

FILE = "overlay.yaml"
_STEP = re.compile(r"\.?([A-Za-z][\w-]*)|\[([^\[\]]+)\]")
Steps = Sequence[str | int]


@frozen(kw_only=True)
class Patch:
    target: str  # KIND/NAME
    set: Mapping[str, Any] = attrs.field(factory=dict)  # path -> value
    remove: tuple[str, ...] = ()


@frozen(kw_only=True)
class Overlay:
    base: str | None = None
    values: Mapping[str, Any] = attrs.field(factory=dict)  # of a base that is an application
    values_files: tuple[str, ...] = ()
    namespace: str | None = None
    patches: tuple[Patch, ...] = ()


def parse(data: bytes, file: str) -> tuple[Overlay, TextPosition]:
    """Raises Invalid with every error of the text and its place."""
    try:
        doc, place = read_one(data)
    except Invalid as invalid:
        errors = tuple(attrs.evolve(e, file=file) for e in invalid.errors)
        raise Invalid(f"read {file}", errors) from invalid
    place = in_file(place, file)
    try:
        return codec.structure_as(Overlay, doc or {}), place
    except Invalid as invalid:
        errors = tuple(_at(place.find(e.path), e.path, e.message, e.hint) for e in invalid.errors)
        raise Invalid(f"read {file}", errors) from invalid


def apply(overlay: Overlay, place: TextPosition, base: Iterable[Written]) -> list[Written]:
    """The base with all patches. Raises Invalid with every patch that cannot be done."""
    found, errors = [_moved(it, overlay, place) for it in base], list[FieldError]()
    for number, patch in enumerate(overlay.patches):
        at = place.keys["patches"][1].items[number]
        index = _target(patch, at, found, errors)
        if index is None:
            continue
        cls = KINDS.by_name[found[index].value["kind"]].cls
        for path, value in patch.set.items():
            spot, where = at.keys["set"][1].keys[path]
            walk = _follow(cls, found[index].value, path, spot, errors, adds=True)
            if walk is not None:
                value = booleans.resolve_as(walk.type, value, where)
                if walk.entry and isinstance(value, Mapping):  # the path gives its name
                    value = {walk.merge_key: walk.entry, **value}
                found[index] = _put(found[index], walk.steps, Written(value, where), spot)
        for n, path in enumerate(patch.remove):
            spot = at.keys["remove"][1].items[n].spot
            walk = _follow(cls, found[index].value, path, spot, errors)
            if walk is not None:
                found[index] = _put(found[index], walk.steps, None, spot)
    if errors:
        raise Invalid("apply overlay", tuple(errors))
    return found


def _moved(it: Written, overlay: Overlay, place: TextPosition) -> Written:
    kind = _kind(it.value)
    if overlay.namespace is None or kind is None or not kind.namespaced:
        return it
    spot, where = place.keys["namespace"]
    return _put(it, ("metadata", "namespace"), Written(overlay.namespace, where), spot)


def _kind(doc: Any) -> Kind | None:
    return KINDS.get(str(doc.get("kind"))) if isinstance(doc, Mapping) else None


def _target(
    patch: Patch, at: TextPosition, found: Sequence[Written], errors: list[FieldError]
) -> int | None:
    """Returns the index of the object that the patch targets."""
    word, _, name = patch.target.partition("/")
    wanted = KINDS.find(word)
    there = {}
    for index, it in enumerate(found):
        kind = _kind(it.value)
        meta = it.value.get("metadata") if kind is not None else None
        if kind is not None and isinstance(meta, Mapping):
            if kind is wanted and meta.get("name") == name:
                return index
            there[f"{kind.name}/{meta.get('name')}"] = index
    hint = fields.did_you_mean(patch.target, there) or f"there are {', '.join(there)}"
    message = f"the base has no {patch.target}"
    errors.append(_at(at.keys["target"][1].spot, "target", message, hint))
    return None


def _at(spot: Spot, path: str, message: str, hint: str = "") -> FieldError:
    file = getattr(spot, "file", "")
    return FieldError(path, message, hint, file=file, line=spot[0], column=spot[1])


# --- paths ------------------------------------------------------------------------------------


class _PathWalk:
    """Follows a path through the typed classes and the document together."""

    def __init__(self, cls: type, doc: Any) -> None:
        self.steps: list[str | int] = []
        self.entry = ""  # of the last step, when it is an entry that is not there yet
        self.merge_key = "name"  # by which entries of the last list are told apart
        self.type: Any = cls  # of what the steps so far lead to
        self._value = doc

    def step(self, name: str | None, entry: str | None, *, may_add: bool) -> None:
        """Raises LookupError(message, hint)."""
        of, key = self.type, name or entry or ""
        if get_origin(of) is Mapping:
            self._go(key, get_args(of)[1])
        elif get_origin(of) is tuple:
            if entry is None:
                raise LookupError("expected a list entry", f"give its {self.merge_key} or number")
            self._go(self._index(entry, may_add=may_add), get_args(of)[0])
        elif name is None or held(of) is None:
            raise LookupError(f"{self.steps[-1]} has no fields", "")
        elif (field := fields.by_wire(of).get(name)) is None:
            raise LookupError("unknown field", fields.did_you_mean(name, fields.wire_names(of)))
        else:
            self.merge_key = field.merge_key or "name"
            self._go(name, field.type)

    def _go(self, key: str | int, of: Any) -> None:
        self.steps.append(key)
        self.type = of
        if isinstance(key, int):
            self._value = None if self.entry else self._value[key]
        else:
            self._value = self._value.get(key) if isinstance(self._value, Mapping) else None

    def _index(self, value: str, *, may_add: bool) -> int:
        items = self._value if isinstance(self._value, list) else []
        names = [str(i.get(self.merge_key)) for i in items if isinstance(i, Mapping)]
        if value in names:
            return names.index(value)
        if value.isdigit() and int(value) < len(items):
            return int(value)
        if not may_add:
            raise LookupError(f"there is no entry {value}", fields.did_you_mean(value, names))
        self.entry = value
        return len(items)


def _follow(
    cls: type, doc: Any, path: str, spot: Spot, errors: list[FieldError], *, adds: bool = False
) -> _PathWalk | None:
    """Returns None and adds an error for a bad path. With `adds`, the last entry may be new."""
    walk, at = _PathWalk(cls, doc), 0
    while at < len(path) or not path:
        step = _STEP.match(path, at)
        if step is None or (at == 0 and step[1] is None):
            hint = "as in spec.template.spec.containers[app].image"
            errors.append(_at(spot, path, f"cannot read {path[at:]!r}", hint))
            return None
        at = step.end()
        try:
            walk.step(step[1], step[2], may_add=adds and at == len(path))
        except LookupError as error:
            errors.append(_at(spot, path, *error.args))
            return None
    return walk


# --- values and places together ---------------------------------------------------------------


def _put(it: Written, steps: Steps, new: Written | None, spot: Spot) -> Written:
    """Sets the value at `steps` to `new`, or removes it. `spot` is the position of the patch."""
    key, *rest = steps
    if isinstance(key, int):
        return _put_item(it, key, rest, new, spot)
    value = dict(it.value) if isinstance(it.value, Mapping) else {}
    keys = dict(it.place.keys)
    here, place = keys.get(key, (spot, TextPosition(spot)))
    inner = _put(Written(value.get(key), place), rest, new, spot) if rest else new
    if inner is None:
        value.pop(key, None)
        keys.pop(key, None)
    else:
        value[key], keys[key] = inner.value, (here if rest else spot, inner.place)
    return Written(value, TextPosition(it.place.spot, keys, it.place.items))


def _put_item(it: Written, index: int, rest: Steps, new: Written | None, spot: Spot) -> Written:
    value = list(it.value) if isinstance(it.value, list) else []
    items = list(it.place.items)
    there = index < len(value)
    old = Written(value[index], items[index]) if there else Written(None, TextPosition(spot))
    inner = _put(old, rest, new, spot) if rest else new
    changed = [inner] if inner is not None else []
    value[index : index + 1] = [w.value for w in changed]
    items[index : index + 1] = [w.place for w in changed]
    return Written(value, TextPosition(it.place.spot, it.place.keys, items))
