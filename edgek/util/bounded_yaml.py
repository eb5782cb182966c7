"""Loads YAML that is no manifest, in time and memory that are proportional to its size.

PyYAML shares the value behind an alias, so a few lines can load as billions of values that hang
whoever walks them. Its errors are of many classes, and quote the text, which may be a secret.
Manifests and Compose files are read by `api/files/yamltext.py`, which also keeps positions.
"""

from __future__ import annotations

from typing import Any

import yaml

DEPTH_MAX = 100  # libyaml's composer recurses until the process crashes.
ALIASED_MAX = 1 << 20  # what aliases may repeat, as characters plus values
_COLONS_MAX = 1000  # PyYAML reads 1:2:3 as a number to the base 60, in quadratic time.
_TYPED: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_AS_TEXT: Any = getattr(yaml, "CBaseLoader", yaml.BaseLoader)


class Unreadable(ValueError):
    """The text is not YAML, or exceeds a limit. `line` begins at 1, and is 0 if it is unknown."""

    def __init__(self, mark: Any = None) -> None:
        super().__init__("this is not valid YAML")
        self.line: int = mark.line + 1 if mark else 0


def load(text: str | bytes, *, as_text: bool = False) -> Any:
    """Return the only document. With `as_text`, every scalar stays a string. Raises Unreadable."""
    loader = _AS_TEXT if as_text else _TYPED
    try:
        _check_limits(text, loader)
        return yaml.load(text, loader)
    except Unreadable:
        raise
    except Exception as error:  # For `!!bool x` it is a KeyError, and so on.
        raise Unreadable(getattr(error, "problem_mark", None)) from None


def _check_limits(text: str | bytes, loader: Any) -> None:
    """Measure the document as it would be with its aliases expanded, without building it."""
    size = aliased = 0
    anchored = dict[str | None, int]()  # the size of each complete value that has an anchor
    unfinished = list[tuple[str | None, int]]()  # each collection's anchor, and the size before it
    for event in yaml.parse(text, loader):
        is_refused = False
        if isinstance(event, yaml.ScalarEvent):
            anchored[event.anchor] = len(event.value) + 1
            size += len(event.value) + 1
            is_refused = event.value.count(":") > _COLONS_MAX and not event.style
        elif isinstance(event, yaml.CollectionStartEvent):
            unfinished.append((event.anchor, size))
            size += 1
        elif isinstance(event, yaml.CollectionEndEvent):
            anchor, before = unfinished.pop()
            anchored[anchor] = size - before
        elif isinstance(event, yaml.AliasEvent):
            is_refused = event.anchor not in anchored  # It is undefined, or contains itself.
            size += anchored.get(event.anchor, 0)
            aliased += anchored.get(event.anchor, 0)
        if is_refused or aliased > ALIASED_MAX or len(unfinished) > DEPTH_MAX:
            raise Unreadable(event.start_mark)
