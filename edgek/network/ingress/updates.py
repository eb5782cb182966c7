"""Turns a change of the proxy's files into commands of HAProxy's runtime API, if it can. Pure.

A reload costs a new worker, and the old one stays for as long as its WebSockets. It is not needed
if two configurations differ only in the content of one map and of the list of certificates.
HAProxy replaces a map at once, but not two: between them a restricted path could be in neither.
More names or paths for a known backend thus need no reload if they are in one map.

Source: HAProxy 2.6 management guide, §9.3.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

from edgek.util.classes import field, frozen

FILE = re.compile(r"\b[0-9a-f]{16}\.[a-z]+\b")  # Its name is a digest of its content.
VERSION = "@VERSION"  # stands for the number that `prepare map` answers
PAYLOAD_CHARS_MAX = 12_000  # A command must fit into one of HAProxy's buffers.
# Lines that mean the same in a file and in a payload, and that can end no command.
_PLAIN = re.compile(r"(?!.*[#;<\\])[!-~][ -~]{0,2000}")


@frozen
class Command:
    """It has succeeded if the whole answer matches the pattern `success`."""

    line: str
    success: str = ""
    payload: str = field(default="", repr=False)


class _NeedsReload(Exception):
    pass


def commands(
    loaded: str, running: str, wanted: str, directory: str, read: Callable[[str], str]
) -> list[Command] | None:
    """Return what takes a worker from the configuration `running` to `wanted`; None if only a
    reload does. The worker knows its maps and lists by their names in `loaded`, with which it
    started. `read` gives the content of a file by its name."""
    (shape, names), *others = map(_shape, (loaded, running, wanted))
    if any(other != shape for other, _ in others):
        return None
    files = zip(names, *(names for _, names in others), strict=True)
    changed = [(f"{directory}/{name}", old, new) for name, old, new in files if old != new]
    found: list[Command] = []
    try:
        if sum(not name.endswith(".certs") for name, _, _ in changed) > 1:
            return None
        for name, old, new in changed:
            if name.endswith(".certs"):
                found[:0] = _certificates(name, _lines(read(old)), _lines(read(new)), read)
            elif name.endswith((".exact", ".prefix")):
                found += replace_map(name, _lines(read(new)))
            else:
                return None
    except _NeedsReload:
        return None
    return found


def _shape(config: str) -> tuple[str, list[str]]:
    """Return the configuration with numbers in place of its files' digests, and those files."""
    numbers: dict[str, int] = {}
    shape = FILE.sub(lambda m: f"{numbers.setdefault(m[0], len(numbers))}{m[0][16:]}", config)
    return shape, list(numbers)


def _lines(text: str) -> list[str]:
    return [line for line in text.replace("\r\n", "\n").split("\n") if line]


def _payload(lines: list[str]) -> str:
    text = "".join(f"{line}\n" for line in lines)
    if not 0 < len(text) <= PAYLOAD_CHARS_MAX or not all(map(_PLAIN.fullmatch, lines)):
        raise _NeedsReload
    return text


def replace_map(name: str, lines: list[str]) -> Iterator[Command]:
    yield Command(f"prepare map {name}", r"New version created: (\d+)")
    step = max(1, PAYLOAD_CHARS_MAX // (1 + max(map(len, lines), default=0)))
    for start in range(0, len(lines), step):
        yield Command(f"add map {VERSION} {name}", payload=_payload(lines[start : start + step]))
    yield Command(f"commit map {VERSION} {name}")


def _certificates(
    name: str, old: list[str], new: list[str], read: Callable[[str], str]
) -> Iterator[Command]:
    """New certificates come before the old ones go, so that a host name always has one."""
    before, after = ({line.split()[0]: line for line in lines} for lines in (old, new))
    # The default certificate cannot be taken off the list, and a file on two lines is ambiguous.
    if old[:1] != new[:1] or len(before) != len(old) or len(after) != len(new):
        raise _NeedsReload
    for path, line in after.items():
        if path not in before:
            pem = _payload(_lines(read(path.rpartition("/")[2])))
            yield Command(f"new ssl cert {path}", "New empty certificate store .*")
            yield Command(f"set ssl cert {path}", "Transaction created .*", pem)
            yield Command(f"commit ssl cert {path}", ".*Success!")
            yield Command(f"add ssl crt-list {name}", ".*Success!", _payload([line]))
        elif before[path] != line:
            raise _NeedsReload
    for path in sorted(before.keys() - after.keys()):
        yield Command(f"del ssl crt-list {name} {path}", "Entry .* deleted in crtlist .*")
        yield Command(f"del ssl cert {path}", "Certificate .* deleted!")
