"""Turns one Compose document into values in their long forms, by the table in `keys.py`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from edgek.api.files.places import FileSpot, Place, Spot
from edgek.api.machinery.fields import did_you_mean, item
from edgek.classes import evolve, frozen
from edgek.compose import forms
from edgek.compose.keys import Always, Pairs, Short, Unused, as_written
from edgek.compose.values import Report, Value, merge
from edgek.compose.variables import substitute

_ABSENT = Unused("")  # Until the files are merged, it hides what an earlier one says.


@frozen
class Parser:
    file: str
    tags: dict[Spot, str]
    known: Mapping[str, str]
    report: Report

    def value(self, data: Any, place: Place, spot: Spot, path: str = "") -> Value:
        """Returns parsed YAML with its variables substituted. `spot` is that of its key."""
        tag = self.tags.get(place.spot)
        made = Value(data, FileSpot(spot, self.file), path, replaces=tag is not None)
        if tag == "!reset":
            made.data = _ABSENT
        elif isinstance(data, str):
            made.data = substitute(data, self.known, made, self.report)
        elif isinstance(data, list):
            pairs = enumerate(zip(data, place.items, strict=True))
            made.data = [self.value(v, at, at.spot, item(path, n)) for n, (v, at) in pairs]
            made.data = [each for each in made.data if each.data is not _ABSENT]
            # The words of a command lose their places, so the list has their passwords too.
            passwords = {p for each in made.data for p in self.report.passwords_in(each)}
            self.report.passwords_in(made).extend(passwords)
        elif isinstance(data, dict):
            made.data = {
                key: self.value(data[key], at, key_spot, item(path, key[:80]))
                for key, (key_spot, at) in place.keys.items()
            }
        return made

    def long(self, form: Any, value: Value) -> list[Value]:
        """Returns the value in its form: none if it is wrong, and several for a range of ports."""
        self.report.spend(value, len(value.data) if isinstance(value.data, str) else 0)
        try:
            if value.data is _ABSENT or form is as_written:
                return [value]
            if isinstance(form, Short) and not isinstance(value.data, dict | list):
                long = value.made(form.expand(forms.text(value.data)))
                long.replaces = value.replaces
                several = long.data if isinstance(form.form, dict) else None
                parts = several if isinstance(several, list) else [long]
                return [each for part in parts for each in self.long(form.form, part)]
            if isinstance(form, Short | Always):
                return self.long(form.form, value)
            if callable(form):
                return [evolve(value.made(form(value.plain())), replaces=True)]
            return [evolve(value, data=self._inside(form, value))]
        except ValueError as error:
            self.report.refuse(value, *error.args)
            return []

    def _inside(self, form: Any, value: Value) -> Any:
        if isinstance(form, Unused):
            return form if value.data else _ABSENT
        if isinstance(form, list):
            if not isinstance(value.data, list):
                raise ValueError("expected a list", 'begin each entry with "- "')
            return [each for entry in value.data for each in self.long(form[0], entry)]
        if isinstance(form, Pairs) and isinstance(value.data, list):
            found: dict[str, Value] = {}
            for entry in value.data:
                for pair in self.long(lambda data: form.split(forms.text(data)), entry):
                    for each in self.long(form.form, entry.made(pair.data[1])):
                        merge(found, pair.data[0], each)
            return found
        if not isinstance(value.data, dict | None):
            raise ValueError("expected a mapping", 'write each entry as "key: value"')
        return self._mapping({"*": form.form} if isinstance(form, Pairs) else form, value)

    def _mapping(self, form: dict[str, Any], value: Value) -> dict[str, Value]:
        found: dict[str, Value] = {}
        given = value.data or {}
        if "*" not in form:
            given = {k: v for k, v in given.items() if v.data is not None or k not in form}
        for key, each in form.items():
            if isinstance(each, Always) and (key not in given or given[key].data is _ABSENT):
                if each.default is None:
                    raise ValueError(f"expected the key {key}")
                given[key] = value.made(each.default)
        for key, entry in given.items():
            if key in form or "*" in form:
                for each in self.long(form.get(key, form.get("*")), entry):
                    if each.data is not None or "*" in form:
                        found[key] = each
            elif not key.startswith("x-") or re.sub("[^a-z]", "", key.lower()) == "xedgek":
                self.report.refuse(entry, "unknown key", did_you_mean(key, form))
        return found


def drop_unused(value: Value, report: Report) -> None:
    """Removes and reports the keys that edgek does not use."""
    if isinstance(value.data, list):
        for each in value.data:
            drop_unused(each, report)
    elif isinstance(value.data, dict):
        for key, each in list(value.data.items()):
            if not isinstance(each.data, Unused):
                drop_unused(each, report)
            elif value.data.pop(key).data.refused:
                report.refuse(each, "is not supported", each.data.hint)
            elif each.data is not _ABSENT:
                report.warn(each, "has no effect", each.data.hint)
