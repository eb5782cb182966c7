"""Applies one --set argument. The declared type decides how its name and its text are read.

`hosts=a,b` and `hosts=[a, b]` set a whole list, and `hosts=` empties it. The index after a list's
last adds an item. A key with dots needs brackets before a further field: `sites[example.com].port`.
"""

from __future__ import annotations

import re
from typing import Any

from edgek.api.machinery import fields
from edgek.errors import FieldError
from edgek.sources.applications.parameters.merging import (
    WRONG,
    Draft,
    ValueOrigin,
    member,
    opened,
    put,
    unknown,
)
from edgek.sources.applications.parameters.shapes import (
    Entries,
    Group,
    Items,
    Shape,
    Single,
    expected,
)

_SET = ValueOrigin()
_STEP = re.compile(r"\.?(?:\[([^\]]+)\]|((?:\\.|[^.\[\\])+))")


def apply(root: Group, draft: Draft, argument: str, errors: list[FieldError]) -> None:
    name, equals, text = argument.partition("=")
    name = name.strip()
    if not equals or not name:
        # What follows the name may be a value, as in "password:secret".
        start = re.split(r"[^\w.\[\]-]", name)[0]
        shown = start if fields.nearest(start.partition(".")[0], root.parameters) else ""
        errors.append(_SET.error(shown, "expected NAME=VALUE"))
    elif any(more in root.parameters for more in re.findall(r",(\w+)(?:[.\[][^,=]*)?=", text)):
        hint = "give each its own --set, or put a value that looks like this in a values file"
        errors.append(_SET.error(name, "expected one parameter, got several", hint))
    else:
        _descend(root, draft, name, text, "", errors)


def _descend(
    shape: Shape, draft: Draft, rest: str, text: str, path: str, errors: list[FieldError]
) -> None:
    step = _STEP.match(rest)
    if step is None:
        hint = "write it as a.b, a[0] or a[key]"
        errors.append(_SET.error(path + rest, "expected the name of a parameter", hint))
        return
    key: Any = step[1] or step[2]
    after = rest[step.end() :]
    if isinstance(shape, Entries) and isinstance(shape.shape, Single) and step[2]:
        key, after = key + after, ""  # Only the key can follow, so its dots need no escape.
    key = re.sub(r"\\(.)", r"\1", key)
    if isinstance(shape, Group) and key not in shape.parameters:
        errors.append(unknown(shape, key, path, _SET))
        return
    if isinstance(shape, Items):
        last = min(len(draft.values), len(shape.shapes) - 1) if shape.fixed else len(draft.values)
        if key not in map(str, range(last + 1)):
            errors.append(_SET.error(f"{path}[{key}]", f"expected an index from 0 to {last}"))
            return
        key = int(key)
    path = fields.item(path, key)
    inner, before = member(shape, draft, key)
    if after and isinstance(inner, Single):
        errors.append(_SET.error(path + after, f"{path} is {expected(inner)}, which has no parts"))
    elif after:
        draft.values[key], draft.origins[key] = opened(inner, before, _SET), _SET
        _descend(inner, draft.values[key], after, text, path, errors)
    elif (given := _value(inner, text)) is WRONG:
        example = "[a, b]" if isinstance(inner, Items) else "{key: value}"
        errors.append(_SET.error(path, f"expected {expected(inner)} such as {example}"))
        draft.values[key] = WRONG
    else:
        put(shape, draft, key, given, path, _SET, errors)


def _value(shape: Shape, text: str) -> Any:
    """Splits the text of a list or a mapping. Its scalars stay text."""
    if isinstance(shape, Single) or text == "null":
        return text
    if isinstance(shape, Items) and not text.startswith("["):
        if not isinstance(shape.item(0), Single):
            return WRONG if text else []
        if text.startswith("{") and text.endswith("}"):  # as in Helm
            text = text[1:-1]
        return [item.strip() for item in text.split(",")] if text else []
    from edgek.util import bounded_yaml

    try:
        found = bounded_yaml.load(text, as_text=True)
    except bounded_yaml.Unreadable:
        return WRONG
    return found if isinstance(found, list | dict) else WRONG
