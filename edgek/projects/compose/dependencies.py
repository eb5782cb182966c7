"""Follows the `depends_on` of a project's services. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.document import Doc


def with_dependencies(services: Doc, names: Iterable[str]) -> list[str]:
    """Return the named services and all that they depend on, each after its dependencies."""
    seen = set[str]()
    ordered = []

    def add_after_dependencies(wanted: Iterable[str]) -> None:
        for name in wanted:
            if name in services and name not in seen:
                seen.add(name)
                add_after_dependencies(services[name].get("depends_on", ()))
                ordered.append(name)

    add_after_dependencies(names)
    return ordered
