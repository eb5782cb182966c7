"""The scheduler's reason to reject a node, with a code that selects the remedy."""

from __future__ import annotations

from collections.abc import Iterable


class Refusal(str):
    """A reason's text with its code. A reason without a remedy of its own is a plain string."""

    code: str


def coded(code: str, text: str) -> Refusal:
    refusal = Refusal(text)
    refusal.code = code
    return refusal


def codes_of(reasons: Iterable[str]) -> list[str]:
    return sorted({reason.code for reason in reasons if isinstance(reason, Refusal)})
