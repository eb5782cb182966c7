"""Tunes the garbage collector and glibc's allocator to keep the agent small.

It is loaded first, so it imports nothing heavy. Functions that the C library lacks are skipped.
Sources: mallopt(3), malloc_trim(3), madvise(2).
"""

from __future__ import annotations

import ctypes
import gc
import linecache
import mmap
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from edgek.util import lazy_import

# Default 2,000, 10, 10; each costs a little memory between walks. A walk of the young keeps every
# thread waiting: 20,000 of them for 2 to 4 ms, 5,000 for less than one, and no more in all.
# The last is the default, because only a full walk frees a pod that has lived for a while.
GC_THRESHOLDS = (5_000, 20, 10)
# Young objects before a walk, during bulk work: more than an apply of 10,000 holds. It bounds the
# garbage that waits meanwhile, also if such work never ends.
GC_YOUNG_IN_BULK = 500_000
GC_NEVER = 1_000_000  # walks of the young before one of the older objects, during the imports
# pyroute2 imports `unittest.mock`, and requests asks charset_normalizer only for its version.
SHALLOW = ("podman", "podman.api", "pyroute2", "unittest", "charset_normalizer", "idna")
_M_ARENA_MAX = -8
_LIBC = ctypes.CDLL(None)


def prepare() -> None:
    """Before the agent's modules are imported, and before there is a second thread.

    The collector comes rarely: modules are no garbage, nor is an apply of thousands of objects.
    Threads share one heap: they take turns in the interpreter anyway, and a heap of its own keeps
    for each as much as it ever needed at once."""
    gc.set_threshold(GC_THRESHOLDS[0], GC_NEVER)
    _libc("mallopt", _M_ARENA_MAX, 1)
    for package in SHALLOW:
        lazy_import.defer(package)


def imported() -> None:
    """After the agent's modules are imported. They live for ever, and one walk of them would take
    a tenth of the time of their import."""
    gc.collect(0)
    gc.freeze()
    gc.set_threshold(*GC_THRESHOLDS)


def settle() -> None:
    """Once everything has started. What is there now lives for ever: the collector need not walk
    it again. What only the start needed goes back to the kernel."""
    linecache.clearcache()  # the source of every method that attrs has made: 1.7 MB
    gc.collect()
    gc.freeze()
    # A full walk waits until the old objects have grown by a quarter since the last one. This
    # walk finds none, so the frozen ones no longer count.
    gc.collect()
    trim()


def trim() -> None:
    """Return the heap's free pages to the kernel: glibc itself returns only those at its end.
    After a burst of work they are megabytes. It takes 0.05 ms when nothing was freed."""
    _libc("malloc_trim", 0)


def release_mapped(path: os.PathLike[str]) -> None:
    """Take the pages of a mapped file out of this process's resident memory. They stay in the page
    cache, and the next read maps them again. No other thread may unmap the file meanwhile."""
    ending = b" " + os.fsencode(os.path.realpath(path)) + b"\n"
    with suppress(OSError), open("/proc/self/maps", "rb") as maps:
        for line in maps:
            if line.endswith(ending):
                start, end = (int(address, 16) for address in line.split()[0].split(b"-"))
                _LIBC.madvise(
                    ctypes.c_void_p(start), ctypes.c_size_t(end - start), mmap.MADV_DONTNEED
                )


class _Bulk:
    """`with bulk():` goes around work that makes many objects, holds them until its end and then
    lets go of most. The collector would walk them over and over, and find nothing. Pieces may
    overlap in any order, and in any thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._count = 0
        self._usual = GC_THRESHOLDS

    @contextmanager
    def __call__(self) -> Iterator[None]:
        with self._lock:
            self._count += 1
            if self._count == 1:
                self._usual = gc.get_threshold()
                gc.set_threshold(GC_YOUNG_IN_BULK)
        try:
            yield
        finally:
            with self._lock:
                self._count -= 1
                if not self._count:
                    gc.set_threshold(*self._usual)


bulk = _Bulk()


def _libc(function: str, *arguments: int) -> None:
    if (call := getattr(_LIBC, function, None)) is not None:
        call(*arguments)
