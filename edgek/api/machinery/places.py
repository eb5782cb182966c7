"""The position of each key and value of a document, and the limits that both readers share.

`yamltext` and `jsontext` build a tree of positions beside the document, so no path is computed
until there is an error to show. Lines and columns start at 1.
"""

from __future__ import annotations

from edgek.errors import FieldError
from edgek.util.classes import field, frozen

DOCUMENTS_MAX = 20_000  # of one file
NODES_MAX = 500_000  # values of one file: 8 MB of Deployments have 400,000; each costs 300 bytes
# Values of one document or List item at which reading stops, rather than seconds later. Admission
# has the exact limit (`limits.VALUES_MAX`), which it applies after dropping status and bookkeeping.
OBJECT_NODES_MAX = 100_000
ERRORS_MAX = 1000  # of one file; reading stops there
KEY_CHARS_MAX = 400  # of a key that `find` looks for; the longest valid one has 317
TWO_OBJECTS = 'put a line "---" between two objects'
Spot = tuple[int, int]  # (line, column), 1-based
BOOLEAN_WORDS = {  # of YAML 1.1; see `booleans`
    spelling: meaning
    for meaning, words in ((True, ("y", "yes", "on")), (False, ("n", "no", "off")))
    for word in words
    for spelling in (word, word.capitalize(), word.upper())
}


_NO_KEYS: dict[str, tuple[Spot, TextPosition]] = {}
_NO_ITEMS: list[TextPosition] = []


@frozen
class TextPosition:
    """The position of one value.

    `keys` has the position of each key of a mapping and of its value. `items` has the positions of
    a list's entries. All scalars share one empty `keys` and one empty `items`."""

    spot: Spot
    keys: dict[str, tuple[Spot, TextPosition]] = field(default=_NO_KEYS, repr=False)
    items: list[TextPosition] = field(default=_NO_ITEMS, repr=False)

    def find(self, path: str) -> Spot:
        """Returns the position of the last key or list entry of a path.

        For a missing field, it returns the last step of the path that is in the text."""
        return self._walk(path)[0]

    def value(self, path: str) -> Spot:
        """As `find`, but the spot of the value."""
        return self._walk(path)[1].spot

    def _walk(self, path: str) -> tuple[Spot, TextPosition]:
        spot, place = self.spot, self
        while path and (step := place._step(path)):
            spot, place, path = step
        return spot, place

    def _step(self, path: str) -> tuple[Spot, TextPosition, str] | None:
        path = path.removeprefix(".")
        if self.items and path.startswith("["):
            index, _, rest = path[1:].partition("]")
            if index.isdigit() and int(index) < len(self.items):
                place = self.items[int(index)]
                return place.spot, place, rest
            return None
        # keys may hold dots and brackets of their own: the longest that fits is meant
        for end in range(min(len(path), KEY_CHARS_MAX), 0, -1):
            if path[end : end + 1] in ("", ".", "["):
                key = path[:end]
                if key not in self.keys and key[0] == "[" and key[-1] == "]":
                    key = key[1:-1]
                if key in self.keys:
                    return *self.keys[key], path[end:]
        return None


class FileSpot(tuple[int, int]):
    """A line and column with their file, because an object may come from several files."""

    file: str

    def __new__(cls, spot: Spot, file: str) -> FileSpot:
        made = super().__new__(cls, spot)
        made.file = file
        return made

    def __getnewargs__(self) -> tuple[Spot, str]:
        return (self[0], self[1]), self.file


def in_file(place: TextPosition, file: str) -> TextPosition:
    """The same tree, whose spots know their file."""
    keys: dict[str, tuple[Spot, TextPosition]] = {
        k: (FileSpot(spot, file), in_file(v, file)) for k, (spot, v) in place.keys.items()
    }
    items = [in_file(item, file) for item in place.items]
    return type(place)(FileSpot(place.spot, file), keys, items)


class WordPlace(TextPosition):
    """The place of one of the BOOLEAN_WORDS, written in YAML without quotes."""

    __slots__ = ()


class TextError(Exception):
    """The text cannot be read past this point. Carries one FieldError with line and column."""

    def __init__(self, message: str, spot: Spot, hint: str = "") -> None:
        super().__init__(message)
        self.error = FieldError("", message, hint, line=spot[0], column=spot[1])


def object_too_large(spot: Spot) -> TextError:
    return TextError("too many values in one object", spot, "split it into several objects")


def note_duplicate(
    errors: list[FieldError], key: str, spot: Spot, first: Spot, *, top: bool
) -> None:
    """Record a key that is written twice. `top` means that it is a key of the document itself.

    Raises TextError when there are too many errors."""
    if len(errors) >= ERRORS_MAX:
        raise TextError(f"more than {ERRORS_MAX} errors", spot)
    message = f"key {key[:60]!r} is written twice, first at {first[0]}:{first[1]}"
    code = "TwoObjects" if top and key == "kind" else ""
    hint = TWO_OBJECTS if code else ""
    errors.append(
        FieldError(
            "", message, hint, line=spot[0], column=spot[1], reason="FieldValueDuplicate", code=code
        )
    )
