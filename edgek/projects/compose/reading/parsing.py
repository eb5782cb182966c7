"""Turns one Compose document into values in their long forms, by the table in `keys.py`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from edgek.api.machinery.fields import did_you_mean, item
from edgek.api.machinery.places import FileSpot, Spot, TextPosition
from edgek.projects.compose.reading import forms
from edgek.projects.compose.reading.keys import Always, Pairs, Short, Unused, as_written
from edgek.projects.compose.reading.values import Report, Value, merge
from edgek.projects.compose.reading.variables import substitute
from edgek.util.classes import evolve, frozen

_ABSENT = Unused("")  # Until the files are merged, it hides what an earlier one says.
_EXTENSION = Unused("")  # a key that begins with x-
_SPLIT_AT_COLONS = (forms.short_ports, forms.short_volume, forms.short_device)


@frozen
class Parser:
    file: str
    tags: dict[Spot, str]
    known: Mapping[str, str]
    report: Report
    interpolates: bool = True  # If not, text with a variable stays as it is written.

    def value(self, data: Any, place: TextPosition, spot: Spot, path: str = "") -> Value:
        """Returns parsed YAML with its variables substituted. `spot` is that of its key.

        Only values are substituted, so a variable cannot add keys."""
        tag = self.tags.get(place.spot)
        result = Value(data, FileSpot(spot, self.file), path, replaces=tag is not None)
        if tag == "!reset":
            result.data = _ABSENT
        elif isinstance(data, str) and self.interpolates:
            result.data = substitute(data, self.known, result, self.report)
        elif isinstance(data, list):
            pairs = enumerate(zip(data, place.items, strict=True))
            result.data = [self.value(v, at, at.spot, item(path, n)) for n, (v, at) in pairs]
            result.data = [child for child in result.data if child.data is not _ABSENT]
            # The words of a command lose their places, so the list has their passwords too.
            passwords = {p for child in result.data for p in self.report.passwords_in(child)}
            self.report.passwords_in(result).extend(passwords)
        elif isinstance(data, dict):
            result.data = {
                key: self.value(data[key], at, key_spot, item(path, key[:80]))
                for key, (key_spot, at) in place.keys.items()
                if key in data
            }
        return result

    def long(self, form: Any, value: Value) -> list[Value]:
        """Convert a value to its long form. The result is empty if the value is refused, and has
        several values for a range of ports."""
        self.report.spend(value, len(value.data) if isinstance(value.data, str) else 0)
        try:
            if value.data is _ABSENT or form is as_written or self._needs_variable(form, value):
                return [value]
            if isinstance(form, Unused):
                return [evolve(value, unused=form, replaces=value.replaces or not value.data)]
            if isinstance(form, Short) and not isinstance(value.data, dict | list):
                long = value.made(form.expand(forms.text(value.data)))
                long.replaces = value.replaces
                is_several = isinstance(form.form, dict) and isinstance(long.data, list)
                parts = long.data if is_several else [long]
                return [converted for part in parts for converted in self.long(form.form, part)]
            if isinstance(form, Short | Always):
                return self.long(form.form, value)
            if callable(form):
                return [evolve(value.made(form(value.plain())), replaces=True)]
            return [evolve(value, data=self._contents(form, value))]
        except ValueError as error:
            self.report.refuse(value, *error.args)
            return []

    def _needs_variable(self, form: Any, value: Value) -> bool:
        """Return whether a value cannot be converted, because its variable is not substituted."""
        if self.interpolates or not isinstance(value.data, str) or "$" not in value.data:
            return False
        return form.expand in _SPLIT_AT_COLONS if isinstance(form, Short) else callable(form)

    def _contents(self, form: Any, value: Value) -> Any:
        """Convert the entries of a list or a mapping."""
        if isinstance(form, list):
            if not isinstance(value.data, list):
                raise ValueError("expected a list", 'begin each entry with "- "')
            return [converted for entry in value.data for converted in self.long(form[0], entry)]
        if isinstance(form, Pairs) and isinstance(value.data, list):
            return self._pairs(form, value.data)
        if not isinstance(value.data, dict | None):
            raise ValueError("expected a mapping", 'write each entry as "key: value"')
        return self._mapping({"*": form.form} if isinstance(form, Pairs) else form, value)

    def _pairs(self, form: Pairs, entries: list[Value]) -> dict[str, Value]:
        """Convert a list of entries such as NAME=VALUE into a mapping."""
        mapping: dict[str, Value] = {}
        splitter = evolve(self, interpolates=True)
        for entry in entries:
            for pair in splitter.long(lambda data: form.split(forms.text(data)), entry):
                for converted in self.long(form.form, entry.made(pair.data[1])):
                    merge(mapping, pair.data[0], converted)
        return mapping

    def _mapping(self, form: dict[str, Any], value: Value) -> dict[str, Value]:
        """Convert each entry of a mapping by its key's form, add defaults, and refuse unknown
        keys."""
        mapping: dict[str, Value] = {}
        given = value.data or {}
        if "*" not in form:
            given = {k: v for k, v in given.items() if v.data is not None or k not in form}
        for key, inner in form.items():
            if isinstance(inner, Always) and (key not in given or given[key].data is _ABSENT):
                if inner.default is None:
                    raise ValueError(f"expected the key {key}")
                given[key] = value.made(inner.default)
        for key, entry in given.items():
            if key in form or "*" in form:
                for converted in self.long(form.get(key, form.get("*")), entry):
                    if converted.data is not None or "*" in form:
                        mapping[key] = converted
            elif not key.startswith("x-") or re.sub("[^a-z]", "", key.lower()) == "xedgek":
                self.report.refuse(entry, "unknown key", did_you_mean(key, form))
            else:
                mapping[key] = evolve(entry, unused=_EXTENSION)
        return mapping


def drop_reset(value: Value) -> None:
    """Remove the keys that `!reset` has marked."""
    if isinstance(value.data, dict):
        for key, child in list(value.data.items()):
            if child.data is _ABSENT:
                del value.data[key]
            drop_reset(child)
    elif isinstance(value.data, list):
        for child in value.data:
            drop_reset(child)


def drop_unused(value: Value, report: Report) -> None:
    """Remove and report the keys that edgek does not use."""
    if isinstance(value.data, list):
        for child in value.data:
            drop_unused(child, report)
    elif isinstance(value.data, dict):
        for key, child in list(value.data.items()):
            if child.unused is None:
                drop_unused(child, report)
                continue
            del value.data[key]
            if child.data and child.unused.refused:
                report.refuse(child, "is not supported", child.unused.hint)
            elif child.data and child.unused is not _EXTENSION:
                report.warn(child, "has no effect", child.unused.hint)
