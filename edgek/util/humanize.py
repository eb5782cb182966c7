"""Formats numbers for people: "1 pod", "2.5", "1.5 GiB". Pure, standard library only."""

from __future__ import annotations

from collections.abc import Sequence

_STEP = 1024
_UNITS = ("B", "KiB", "MiB", "GiB", "TiB", "PiB")


def counted(count: int, noun: str) -> str:
    """ "1 pod", "0 pods", "3 more pods"."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


def first_few(names: Sequence[str], count: int) -> str:
    """ "a, b and 1,200 more", of the first names and the count of all."""
    more = count - len(names)
    return ", ".join(names) + (f" and {more:,} more" if more else "")


def abridged(message: str, chars_max: int) -> str:
    """Leave out the middle of a long error message, because its cause often stands last."""
    half = (chars_max - len("...")) // 2
    return message if len(message) <= chars_max else f"{message[:half]}...{message[-half:]}"


def binary_size(size_bytes: float) -> str:
    """ "512 B", "64 MiB", "7.6 GiB": one digit after the point where there is one."""
    amount, unit = float(size_bytes), 0
    while round(amount, 1) >= _STEP and unit < len(_UNITS) - 1:
        amount, unit = amount / _STEP, unit + 1
    return f"{_short(amount)} {_UNITS[unit]}"


def cores(millicores: int) -> str:
    """ "0.25" of 250, "4" of 4000."""
    return f"{millicores / 1000:.3f}".rstrip("0").rstrip(".")


def _short(amount: float) -> str:
    return f"{amount:.1f}".removesuffix(".0")


def ago(seconds: float) -> str:
    """ "12s", "3m", "2h5m"."""
    s = int(seconds)
    if s < 120:
        return f"{s}s"
    if s < 7200:
        return f"{s // 60}m"
    return f"{s // 3600}h{s % 3600 // 60}m"


def table(rows: Sequence[Sequence[str]]) -> str:
    """Columns of equal width; the first row is the head."""
    widths = [max(len(row[n]) for row in rows) for n in range(len(rows[0]))]
    return "".join(padded_line(row, widths) for row in rows)


def padded_line(cells: Sequence[str], widths: Sequence[int], gap: str = "   ") -> str:
    """One line of a table, with each cell filled up to the width of its column."""
    padded = (cell.ljust(width) for cell, width in zip(cells, widths, strict=True))
    return gap.join(padded).rstrip() + "\n"
