"""The arithmetic of majorities. `cache/hosts.py` says which hosts count for which decision."""

from __future__ import annotations


def is_majority(count: int, total: int) -> bool:
    """Return whether it is more than half, so that two such groups always share a member."""
    return 2 * count > total


def is_minority(count: int, total: int) -> bool:
    """Return whether it is less than half, so that the others are a majority."""
    return 2 * count < total


def is_half(count: int, total: int) -> bool:
    return 2 * count == total
