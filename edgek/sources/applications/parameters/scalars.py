"""The parameter types that hold a single value: how each is read, named and put in a schema."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping
from enum import Enum
from typing import Any

from edgek.api import quantity
from edgek.api.duration import Duration
from edgek.api.machinery.places import BOOLEAN_WORDS
from edgek.api.quantity import Quantity
from edgek.util.classes import frozen


@frozen
class Scalar:
    """`read` takes a value of a file, and `parse` the text of a --set. Both raise ValueError."""

    name: str
    expected: str
    schema: Mapping[str, Any]
    read: Callable[[Any], Any]
    parse: Callable[[str], Any]
    choices: tuple[str, ...] = ()


def _only(*types: type, then: Callable[[Any], Any]) -> Callable[[Any], Any]:
    def read(value: Any) -> Any:
        if type(value) not in types:
            raise ValueError
        return then(value)

    return read


def _whole(number: float) -> int:
    if number != int(number):
        raise ValueError
    return int(number)


def _finite(number: float | str) -> float:
    found = float(str(number))  # An integer that is too large becomes infinite only as text.
    if not math.isfinite(found):
        raise ValueError
    return found


def _boolean(text: str) -> bool:
    found = {"true": True, "false": False, **BOOLEAN_WORDS}.get(text.lower())
    if found is None:
        raise ValueError
    return found


def _written(cls: type[Quantity] | type[Duration]) -> Callable[[Any], Any]:
    return _only(str, int, float, then=lambda value: cls.parse(str(value)))


STRING = Scalar("string", "a string", {"type": "string"}, _only(str, then=str), str)
BY_TYPE: Mapping[Any, Scalar] = {
    str: STRING,
    int: Scalar("integer", "an integer", {"type": "integer"}, _only(int, float, then=_whole), int),
    float: Scalar(
        "number", "a number", {"type": "number"}, _only(int, float, then=_finite), _finite
    ),
    bool: Scalar("boolean", "true or false", {"type": "boolean"}, _only(bool, then=bool), _boolean),
    Quantity: Scalar(
        "quantity",
        "a quantity such as 250m, 64Mi or 1.5",
        {"type": ["string", "number"], "pattern": f"^(?:{quantity.GRAMMAR})$"},
        _written(Quantity),
        Quantity.parse,
    ),
    Duration: Scalar(
        "duration",
        "a duration such as 30s, 5m or 1h30m",
        {
            "type": ["string", "integer"],
            "pattern": "^(?:0|(?:[0-9]{1,9}(?:ms|h|m|s)){1,4})$",
            "minimum": 0,
            "maximum": 0,
        },
        _written(Duration),
        Duration.parse,
    ),
}


def choice(members: list[Any]) -> Scalar:
    """The type of an enum or a Literal. A member is written as its value, or as its name if the
    values are not strings (as with `enum.auto()`) and the enum is not an IntEnum."""
    pairs = [(written(member), member) for member in members]
    texts = {_text(value): member for value, member in pairs}

    def read(given: Any) -> Any:
        for value, member in pairs:
            if given == value and isinstance(given, bool) == isinstance(value, bool):
                return member
        raise ValueError

    def parse(text: str) -> Any:
        if text not in texts:
            raise ValueError
        return texts[text]

    schema = {"enum": [value for value, _ in pairs]}
    return Scalar(" | ".join(texts), f"one of {', '.join(texts)}", schema, read, parse, (*texts,))


def written(value: Any) -> Any:
    """A scalar as it is written in a values file."""
    if isinstance(value, Enum):
        return value.value if isinstance(value.value, str) or isinstance(value, int) else value.name
    return value if value is None or isinstance(value, str | int | float) else str(value)


def _text(value: Any) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def looks_secret(name: str) -> bool:
    return re.search("pass|secret|token|key|credential", name, re.IGNORECASE) is not None
