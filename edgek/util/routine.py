"""Marks the lines of `edgek status` and `edgek why` that only -v shows."""

from __future__ import annotations


class Routine(str):
    """A line that reports something healthy, or only counts. Text made from it is plain again."""

    __slots__ = ()


def routine(line: str, *, when: bool) -> str:
    return Routine(line) if when else line
