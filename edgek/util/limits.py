"""Limits a document's number of values, depth and size.

Size alone does not bound the cost: a megabyte of `0,0,0` is half a million values, and each is
decoded, checked, stored and compared. So values are counted before a text is parsed (`is_over`) and
before a document is decoded (`excess`).
"""

from __future__ import annotations

from typing import Any

DEPTH_MAX = 64  # a pod template's deepest field is at 14; each level costs a frame later on
# Values in one object. An EndpointSlice of 1,000 endpoints has 13,000, and a Deployment has 50.
# A larger object would block the event loop for longer while it is compared, merged or printed.
VALUES_MAX = 20_000
# Bytes in one object's keys and strings. No request is larger, but patches could add up to more.
TEXT_BYTES_MAX = 8 << 20


def excess(doc: Any, values_max: int = VALUES_MAX) -> str | None:
    """Describes the limit that the document exceeds, or returns None."""
    level, values, depth = [doc], 0, 0
    while level:
        values += len(level)
        if values > values_max:
            return f"more than {values_max} values"
        if depth > DEPTH_MAX:
            return f"nested deeper than {DEPTH_MAX} levels"
        inner: list[Any] = []
        for value in level:
            kind = type(value)
            if kind is str:  # as most are
                continue
            if kind is dict:
                inner += value.values()
            elif kind is list or kind is tuple:
                inner += value
        level, depth = inner, depth + 1
    return None


def text_bytes(doc: Any) -> int:
    """The UTF-8 size of all keys and strings. A shared string counts each time that it occurs."""
    size, pending = 0, [doc]
    while pending:
        value = pending.pop()
        kind = type(value)
        if kind is str:
            size += utf8_bytes(value)
        elif kind is dict:
            pending += value
            pending += value.values()
        elif kind is list or kind is tuple:
            pending += value
    return size


def utf8_bytes(text: str) -> int:
    return len(text) if text.isascii() else len(text.encode(errors="surrogatepass"))


def is_flat(text: bytes) -> bool:
    """True if the JSON text has too few lists and mappings to be nested too deeply.

    `replace` finds a rare byte ten times as fast as `count`."""
    return len(text) - len(text.replace(b"{", b"").replace(b"[", b"")) <= DEPTH_MAX


def is_over(text: bytes, values_max: int) -> bool:
    """True if a JSON text has more than `values_max` values, judged without parsing it.

    Each value follows a comma or an opening bracket. Empty lists and mappings count twice."""
    if len(text) <= 2 * values_max or _counted(text) <= values_max:
        return False
    if _unescaped(text).count(b'"') > 4 * values_max:  # two strings a value, its key and itself
        return True
    return count(text) > values_max


def count(text: bytes) -> int:
    """The values of a JSON text, counted as `is_over` describes."""
    # Some of the commas may stand in strings; those are the odd parts between quotes.
    return _counted(b"".join(_unescaped(text).split(b'"')[::2]))


def _unescaped(text: bytes) -> bytes:
    return text.replace(rb"\\", b"").replace(rb"\"", b"")


def _counted(text: bytes) -> int:
    return 1 + len(text) - len(text.translate(None, b",[{"))
