"""Notes which programs list the directories of certain names, anywhere on some file systems.

A walk of a tree, or of any copy of it, lists each of its directories once. So one directory with a
rare name shows every walk, by any program, without a change to that program.

It uses fanotify(7), and needs root and Linux 6.0. Each opening of a directory on those file systems
waits for this process, which gives the exact order, and slows the walks. So watch only a test's own
disks, and measure no time meanwhile.
"""

from __future__ import annotations

import ctypes
import json
import os
import select
import struct
import threading
from collections.abc import Collection, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

_CLOEXEC, _CLASS_CONTENT, _UNLIMITED_QUEUE = 0x1, 0x4, 0x10
_ACCESS, _OPEN_PERM, _ONDIR = 0x1, 0x10000, 0x40000000
_MARK_ADD, _MARK_FILESYSTEM, _MARK_IGNORE_SURV = 0x1, 0x100, 0x440
_ALLOW = 1
_AT_FDCWD = -100
_EVENT = struct.Struct("IBBHQii")
_RESPONSE = struct.Struct("iI")
_LIBC = ctypes.CDLL(None, use_errno=True)


class Listing(NamedTuple):
    directory: str  # its name
    program: str  # the job of edgek's worker, "backup", or else the name of the program


@contextmanager
def listings(places: Iterable[Path], names: Collection[str]) -> Iterator[list[Listing]]:
    """Yield a list that gets each listing of such a directory on the places' file systems."""
    seen = list[Listing]()
    with ExitStack() as stack:
        flags = _CLOEXEC | _CLASS_CONTENT | _UNLIMITED_QUEUE
        group = _checked(_LIBC.fanotify_init(flags, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK))
        ended = threading.Event()
        thread = threading.Thread(target=_answer, args=(group, names, seen, ended))
        thread.start()
        stack.callback(thread.join)
        stack.callback(ended.set)
        for place in places:
            _mark(group, _MARK_IGNORE_SURV, _OPEN_PERM | _ACCESS, place)  # all but directories
            _mark(group, 0, _OPEN_PERM | _ACCESS | _ONDIR, place)
        yield seen


def _mark(group: int, flags: int, mask: int, place: Path) -> None:
    flags |= _MARK_ADD | _MARK_FILESYSTEM
    _checked(_LIBC.fanotify_mark(group, flags, ctypes.c_uint64(mask), _AT_FDCWD, bytes(place)))


def _checked(result: int) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def _answer(
    group: int, names: Collection[str], seen: list[Listing], ended: threading.Event
) -> None:
    """Allow each opening, and note those that are followed by a read."""
    opened = dict[tuple[int, str], str]()  # the program, by its pid and the directory's name
    with open(group, "r+b", buffering=0) as events:  # Closing it lets all programs go on.
        while (is_ready := select.select([events], [], [], 0.1)[0]) or not ended.is_set():
            for *_, mask, fd, pid in _EVENT.iter_unpack(events.read(4096) if is_ready else b""):
                name = os.path.basename(os.readlink(f"/proc/self/fd/{fd}"))
                if mask & _OPEN_PERM:
                    if name in names:
                        opened[pid, name] = _program(pid)
                    events.write(_RESPONSE.pack(fd, _ALLOW))
                elif program := opened.pop((pid, name), None):
                    seen.append(Listing(name, program))
                os.close(fd)


def _program(pid: int) -> str:
    words = Path(f"/proc/{pid}/cmdline").read_text().rstrip("\0").split("\0")
    if words[-1].startswith('{"do": '):
        return json.loads(words[-1])["do"]
    if any("edgek.storage.offsite.worker" in word for word in words):
        return "backup"
    return Path(f"/proc/{pid}/comm").read_text().strip()
