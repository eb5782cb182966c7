"""Makes Podman's build cache notice a changed build argument. Pure.

Except for RUN, Podman compares an instruction as it is written, so `ENV VERSION=$VERSION` keeps its
first value (Buildah's issue 5501). A label before it, with a hash of the values, ends the match.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Mapping

LABEL = "dev.edgek.build-arguments"
_EXPANDING = ("ADD", "COPY", "ENV", "EXPOSE", "LABEL", "STOPSIGNAL", "USER", "VOLUME", "WORKDIR")
_REFERENCE = re.compile(r"\$\{?(\w+)")
_DECLARATION = re.compile(r"\s(\w+)(=?)")
_HEREDOC = re.compile(r"""\s\d*<<-?["']?([A-Za-z_][\w.-]*)""")
_OTHER_ESCAPE = re.compile(r"(?im)^#\s*escape\s*=\s*`")


def add(dockerfile: str, arguments: Mapping[str, str]) -> str:
    """Return a Dockerfile with a label before each instruction that expands an argument."""
    if _OTHER_ESCAPE.search(dockerfile):
        return dockerfile
    hashes: dict[str, str] = {}  # by argument, of all that decides its value
    parts = []
    for text in _instructions(dockerfile):
        verb = "".join(text.split()[:1]).upper()
        used = [hashes[name] for name in _REFERENCE.findall(text) if name in hashes]
        if verb == "ARG":
            for name, has_default in _DECLARATION.findall(text):
                if name in arguments:
                    hashes[name] = _hash(name, arguments[name])
                elif has_default:
                    hashes[name] = _hash(text, hashes.get(name, ""), *used)
        elif verb in _EXPANDING and used:
            parts.append(f"LABEL {LABEL}={_hash(*used)}")
        parts.append(text)
    return "\n".join(parts)


def _instructions(dockerfile: str) -> Iterator[str]:
    """Yield each instruction with its continued lines and here-documents, and each other line."""
    lines: list[str] = []
    delimiters: list[str] = []
    is_continued = False
    for line in dockerfile.split("\n"):
        lines.append(line)
        text = line.strip()
        if delimiters and not is_continued:
            if text == delimiters[0]:
                del delimiters[0]
        elif text and not text.startswith("#"):
            delimiters += _HEREDOC.findall(line)
            is_continued = text.endswith("\\")
        if not (is_continued or delimiters):
            yield "\n".join(lines)
            lines = []
    if lines:
        yield "\n".join(lines)


def _hash(*texts: str) -> str:
    return hashlib.sha256(ascii(texts).encode()).hexdigest()[:12]
