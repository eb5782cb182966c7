"""The values of a Compose project with their places, how they merge, and the problems found."""

from __future__ import annotations

from typing import Any

from attrs import Factory, define

from edgek.api.files.documents import invalid
from edgek.api.files.places import ERRORS_MAX, FileSpot, Place
from edgek.errors import FieldError

# Variables, port ranges and env files can each multiply a small file, so a project has one budget.
BYTES_MAX = 16 << 20
VALUE_BYTES = 100  # what a value counts, beside its text


@define
class Value:
    """A scalar, or a list or dict of Values. Its path is the one in the file that it came from."""

    data: Any
    spot: FileSpot
    path: str = ""
    replaces: bool = False  # It is not merged with what an earlier file says.

    def made(self, data: Any) -> Value:
        """Returns plain data as a value at this place."""
        if isinstance(data, dict):
            data = {key: self.made(each) for key, each in data.items()}
        elif isinstance(data, list):
            data = [self.made(each) for each in data]
        return Value(data, self.spot, self.path)

    def entries(self, key: str) -> dict[str, Value]:
        found = self._child(key)
        return found if isinstance(found, dict) else {}

    def items(self, key: str) -> list[Value]:
        found = self._child(key)
        return found if isinstance(found, list) else []

    def _child(self, key: str) -> Any:
        return self.data[key].data if self._has(key) else None

    def _has(self, key: str) -> bool:
        return isinstance(self.data, dict) and key in self.data

    def get(self, key: str, default: Any = None) -> Any:
        return self.data[key].plain() if self._has(key) else default

    def plain(self) -> Any:
        if isinstance(self.data, dict):
            return {key: each.plain() for key, each in self.data.items()}
        return [each.plain() for each in self.data] if isinstance(self.data, list) else self.data

    def place(self) -> Place:
        if isinstance(self.data, dict):
            return Place(self.spot, {key: (v.spot, v.place()) for key, v in self.data.items()})
        items = self.data if isinstance(self.data, list) else []
        return Place(self.spot, items=[each.place() for each in items])


def merge(into: dict[str, Value], key: str, later: Value) -> None:
    """Mappings are merged, lists are joined, and anything else is replaced."""
    first = into.get(key)
    old = None if first is None or later.replaces else first.data
    if isinstance(old, dict) and isinstance(later.data, dict):
        for name, each in later.data.items():
            merge(old, name, each)
    elif isinstance(old, list) and isinstance(later.data, list):
        old += later.data
    else:
        into[key] = later


@define
class Report:
    errors: list[FieldError] = Factory(list)
    warnings: list[FieldError] = Factory(list)
    spent: int = 0
    # By file, line and column: the values of the variables there whose names suggest a password.
    passwords: dict[tuple[str, int, int], list[str]] = Factory(dict)

    def refuse(self, at: Value, message: str, hint: str = "") -> None:
        self.errors.append(FieldError(at.path, message, hint, at.spot.file, *at.spot))
        if len(self.errors) >= ERRORS_MAX:
            self.check()

    def warn(self, at: Value, message: str, hint: str = "") -> None:
        if len(self.warnings) < ERRORS_MAX:
            self.warnings.append(FieldError(at.path, message, hint, at.spot.file, *at.spot))

    def passwords_in(self, at: Value) -> list[str]:
        return self.passwords.setdefault((at.spot.file, *at.spot), [])

    def spend(self, at: Value, size: int) -> None:
        self.spent += size + VALUE_BYTES
        if self.spent > BYTES_MAX:
            self.refuse(at, f"the project expands to more than {BYTES_MAX} bytes", "split it")
            self.check()

    def check(self) -> None:
        """Raises Invalid if there are errors."""
        if self.errors:
            raise invalid(self.errors, self.errors[0].file)
