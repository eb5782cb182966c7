"""Long, pure computations, written as generators that yield wherever other tasks may run.

A task runs one with `timeslice.in_turns`, and other code with `at_once`.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from typing import TypeVar, cast

T = TypeVar("T")
Sliced = Generator[None, None, T]


def at_once[T](work: Sliced[T]) -> T:
    while True:
        try:
            next(work)
        except StopIteration as end:
            return cast("T", end.value)


def mapping[V, T](function: Callable[[V], T], items: Iterable[V]) -> Sliced[list[T]]:
    results = []
    for item in items:
        results.append(function(item))
        yield
    return results
