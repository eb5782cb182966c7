"""The rules that ConfigMaps and Secrets share."""

from __future__ import annotations

import base64
import re
from typing import Any

from attrs import evolve

from edgek.api.machinery import fields
from edgek.api.machinery.rules import IMMUTABLE, Findings, data_key_problem
from edgek.api.meta import StrMap
from edgek.errors import FieldError

DATA_BYTES_MAX = 1 << 20  # of one ConfigMap or Secret, as Kubernetes; every node holds them all
_FORM = "write KEY: VALUE on each line below it, with a space after the colon"


def check_keys(found: Findings, path: str, data: StrMap) -> None:
    for key in data:
        if data_key_problem(key):
            found.valid(fields.item(path, key), key, data_key_problem)


def without_value(error: FieldError) -> FieldError:
    """An error in a Secret's data quotes no value, nor a key such as "password=VALUE"."""
    if not (at := re.fullmatch(r"(?s)(data|stringData)(?:\.(.*)|\[(.*)\])?", error.path)):
        return error
    if (key := at[2] or at[3]) and (problem := data_key_problem(key)):
        return evolve(error, path=at[1], message=f"a key is wrong: {problem}", hint=_FORM)
    if error.redacted:
        hint = "put it in quotes" if key else _FORM
        return evolve(error, message=error.redacted, hint=hint)
    return error


def decoded_size(found: Findings, path: str, data: StrMap) -> int:
    size = 0
    for key, value in data.items():
        try:
            size += len(base64.b64decode("".join(value.split()), validate=True))
        except ValueError:
            found.bad(
                fields.item(path, key),
                "expected base64",
                "write plain text in stringData" if path == "data" else "",
            )
    return size


def check_immutable(found: Findings, old: Any, new: Any, names: tuple[str, ...]) -> None:
    if not old.immutable:
        return
    if not new.immutable:
        found.forbidden("immutable", "cannot be unset once it is true")
    for name in names:
        if dict(getattr(old, name)) != dict(getattr(new, name)):
            found.forbidden(
                fields.camel(name), f"{IMMUTABLE}: the object is immutable", code="Immutable"
            )
