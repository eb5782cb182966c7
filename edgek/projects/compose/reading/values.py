"""The values of a Compose project with their places, how they merge, and the problems found."""

from __future__ import annotations

import re
from typing import Any, NoReturn

from attrs import Factory, define

from edgek.api.files.documents import invalid
from edgek.api.machinery.places import ERRORS_MAX, FileSpot, TextPosition
from edgek.errors import FieldError
from edgek.projects.compose.project import Password, Passwords
from edgek.projects.compose.reading.keys import Unused

# Variables, port ranges and env files can each multiply a small file, so a project has one budget.
BYTES_MAX = 16 << 20
VALUE_BYTES = 100  # what a value counts, beside its text
_QUOTED = re.compile(r"""(?<!\w)(['"]).*\1""")


@define
class Value:
    """A scalar, or a list or dict of Values. Its path is the one in the file that it came from."""

    data: Any
    spot: FileSpot
    path: str = ""
    replaces: bool = False  # It is not merged with what an earlier file says.
    unused: Unused | None = None  # why edgek does not use its key

    def copy(self, report: Report) -> Value:
        """Return a deep copy, which counts against the project's size budget."""
        data = self.data
        report.spend(self, len(data) if isinstance(data, str) else 0)
        if isinstance(data, dict):
            data = {key: child.copy(report) for key, child in data.items()}
        elif isinstance(data, list):
            data = [child.copy(report) for child in data]
        return Value(data, self.spot, self.path, self.replaces, self.unused)

    def made(self, data: Any) -> Value:
        """Wrap plain data, recursively, in a Value that has this value's place in the file."""
        if isinstance(data, dict):
            data = {key: self.made(child) for key, child in data.items()}
        elif isinstance(data, list):
            data = [self.made(child) for child in data]
        return Value(data, self.spot, self.path)

    def entries(self, key: str) -> dict[str, Value]:
        """Return the mapping under a key, or an empty mapping if there is none."""
        child = self._child(key)
        return child if isinstance(child, dict) else {}

    def items(self, key: str) -> list[Value]:
        """Return the list under a key, or an empty list if there is none."""
        child = self._child(key)
        return child if isinstance(child, list) else []

    def _child(self, key: str) -> Any:
        """Return the data of the value under a key, or None."""
        return self.data[key].data if self._has(key) else None

    def _has(self, key: str) -> bool:
        return isinstance(self.data, dict) and key in self.data

    def get(self, key: str, default: Any = None) -> Any:
        """Return the plain data under a key, or the default."""
        return self.data[key].plain() if self._has(key) else default

    def plain(self) -> Any:
        """Return the data as ordinary dicts, lists and scalars, without places."""
        if isinstance(self.data, dict):
            return {key: child.plain() for key, child in self.data.items()}
        return [child.plain() for child in self.data] if isinstance(self.data, list) else self.data

    def place(self) -> TextPosition:
        """Return the positions in the files of this value and of everything inside it."""
        if isinstance(self.data, dict):
            return TextPosition(
                self.spot, {key: (v.spot, v.place()) for key, v in self.data.items()}
            )
        items = self.data if isinstance(self.data, list) else []
        return TextPosition(self.spot, items=[child.place() for child in items])


def merge(into: dict[str, Value], key: str, later: Value) -> None:
    """Merge a later value into `into[key]`.

    Mappings are merged, lists are joined, and anything else is replaced."""
    first = into.get(key)
    old = None if first is None or later.replaces else first.data
    if isinstance(old, dict) and isinstance(later.data, dict):
        for name, child in later.data.items():
            merge(old, name, child)
    elif isinstance(old, list) and isinstance(later.data, list):
        old += later.data
    else:
        into[key] = later


def _without(password: Password, message: str) -> str:
    """Name a password's variable in a message that quotes its value, or a part of that."""
    variable = f"${{{password.variable}}}"
    message = _QUOTED.sub(lambda _: f"<a value with {variable}>", message)
    return message.replace(password.value, variable)


@define
class Report:
    errors: list[FieldError] = Factory(list)
    warnings: list[FieldError] = Factory(list)
    spent: int = 0
    only_mounts: bool = False  # Nothing else is read, and an unset variable gives a placeholder.
    passwords: Passwords = Factory(dict)
    # The variables that are a Secret's, or that an env file has made from a password, each with
    # whether it certainly has a password.
    secret_variables: dict[str, bool] = Factory(dict)

    def refuse(self, at: Value, message: str, hint: str = "") -> None:
        """Record an error at a value's place. Raises Invalid once there are ERRORS_MAX errors."""
        for password in self.passwords_in(at):  # A source's errors are stored in its status.
            if password.is_certain:
                message = _without(password, message)
        self.errors.append(FieldError(at.path, message, hint, at.spot.file, *at.spot))
        if len(self.errors) >= ERRORS_MAX:
            self.check()

    def fail(self, at: Value, message: str, hint: str = "") -> NoReturn:
        """Record an error after which reading cannot go on, and raise Invalid."""
        self.refuse(at, message, hint)
        raise invalid(self.errors, self.errors[0].file)

    def warn(self, at: Value, message: str, hint: str = "") -> None:
        """Record a warning at a value's place, unless there are ERRORS_MAX already."""
        if len(self.warnings) < ERRORS_MAX:
            self.warnings.append(FieldError(at.path, message, hint, at.spot.file, *at.spot))

    def passwords_in(self, at: Value) -> list[Password]:
        """Return the list of likely passwords substituted into a value. Callers may add to it."""
        return self.passwords.setdefault((at.spot.file, *at.spot), [])

    def spend(self, at: Value, size: int) -> None:
        """Count a value against the project's size budget. Raises Invalid if that is exceeded."""
        self.spent += size + VALUE_BYTES
        if self.spent > BYTES_MAX:
            self.fail(at, f"the project expands to more than {BYTES_MAX} bytes", "split it")

    def check(self) -> None:
        """Raises Invalid if there are errors."""
        if self.errors:
            raise invalid(self.errors, self.errors[0].file)
