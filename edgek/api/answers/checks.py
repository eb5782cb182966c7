"""The items of `edgek protect --check`."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from edgek.api.document import Doc


def checked(
    project: str,
    kind: str,
    name: str,
    findings: Iterable[tuple[str, Sequence[str]]] = (),
    why: str = "",
    files: int = 0,
) -> Doc:
    """Describe one copy, whose `kind` is "points", "replica" or "backup". `why` says why it was not
    checked, and `files` were compared by content."""
    found = [{"text": text, "steps": list(steps)} for text, steps in findings]
    about = {"project": project, "kind": kind, "name": name}
    return {**about, "findings": found, "notChecked": why, "files": files}
