"""Formats label selectors without the typed classes, which the CLI is slow to import."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


def selector_text(selector: Mapping[str, Any]) -> str:
    """A LabelSelector in the form that `-l` takes."""
    terms = [f"{k}={v}" for k, v in (selector.get("matchLabels") or {}).items()]
    for rule in selector.get("matchExpressions") or ():
        key, values = rule["key"], ",".join(rule.get("values") or ())
        terms.append(
            {
                "In": f"{key} in ({values})",
                "NotIn": f"{key} notin ({values})",
                "DoesNotExist": f"!{key}",
            }.get(rule["operator"], key)
        )
    return ",".join(terms)
