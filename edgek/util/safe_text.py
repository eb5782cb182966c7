"""Reads text files, and writes text and YAML with visible escapes for control characters."""

from __future__ import annotations

import codecs
import os
import re
from typing import Any

# C0 except tab and newline, DEL, C1, bidirectional marks and overrides, line and paragraph
# separators, and the surrogates that stand for undecodable bytes in file names.
UNSAFE = re.compile(
    r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]"
)
ZERO_BYTES = "zero bytes, as in UTF-32 or in UTF-16 without a byte order mark"


def decoded(data: bytes, errors: str = "strict", *, verbatim: bool = False) -> str:
    """Return the text of a file in UTF-8, or in UTF-16 with a byte order mark.

    Unless it is wanted `verbatim`, each line ends in a newline, and the marks of files that were
    joined are dropped. If `errors` is strict, raises UnicodeDecodeError, also for a zero byte.
    """
    is_utf_16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = data.decode("utf-16" if is_utf_16 else "utf-8-sig", errors)
    if errors == "strict" and "\0" in text:
        at = len(text.partition("\0")[0].encode())
        raise UnicodeDecodeError("utf-8", text.encode(), at, at + 1, ZERO_BYTES)
    if verbatim:
        return text
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    return re.sub("(?m)^\ufeff+", "", text) if "\ufeff" in text else text


def undecodable(error: UnicodeDecodeError) -> str:
    """Say why `decoded` refused a file, without quoting it."""
    line = error.object.count(b"\n", 0, error.start) + 1
    if error.encoding == "utf-8" and error.object[error.start] == 0:
        return f"line {line} has {ZERO_BYTES}"
    return f"line {line} is not {error.encoding.upper()} text"


def shown(name: str) -> str:
    """A file name with the bytes escaped that could break a log line, a terminal or JSON."""
    text = os.fsencode(name).decode(errors="backslashreplace")
    return "".join(c if c.isprintable() else repr(c)[1:-1] for c in text)


def escape_unsafe(text: str) -> str:
    return UNSAFE.sub(_escape_match, text)


def _escape_match(match: re.Match[str]) -> str:
    character = match[0]
    return repr(character)[1:-1] if character < " " else f"\\u{ord(character):04x}"


def yaml_text(document: Any) -> str:
    """Multi-line strings use block style, because a ConfigMap holds whole files."""
    import yaml

    class Dumper(getattr(yaml, "CSafeDumper", yaml.SafeDumper)):  # type: ignore[misc]
        def ignore_aliases(self, data: Any) -> bool:
            return True

    def text_of(dumper: Any, text: str) -> Any:
        # Escapes keep their meaning only between double quotes.
        style = '"' if UNSAFE.search(text) else "|" if "\n" in text else None
        return dumper.represent_scalar("tag:yaml.org,2002:str", text, style=style)

    Dumper.add_representer(str, text_of)
    # YAML 1.2 has more numbers than PyYAML knows: text that looks like one stands in quotes.
    numbers = re.compile(r"(?:[-+]?(?:\.\d+|\d+(?:\.\d*)?)(?:[eE][-+]?\d+)?|0o[0-7]+)\Z")
    Dumper.add_implicit_resolver("tag:yaml.org,2002:float", numbers, [*"-+.0123456789"])
    # So do the booleans of YAML 1.1 that PyYAML leaves out, and that kubectl knows.
    Dumper.add_implicit_resolver("tag:yaml.org,2002:bool", re.compile(r"[yYnN]\Z"), [*"yYnN"])
    text: str = yaml.dump(document, Dumper=Dumper, sort_keys=False, allow_unicode=True, width=100)
    return escape_unsafe(text)
