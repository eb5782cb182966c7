"""Reads which volumes a project's recorded files call external. Its folder may be gone."""

from __future__ import annotations

from typing import Any

from edgek.api.stored.project_record import ProjectRecord
from edgek.projects.compose.names import dns_name
from edgek.util import bounded_yaml


def claims_of(record: ProjectRecord) -> tuple[set[str], bool]:
    """Return the names that the external volumes' claims may have, and whether those are all.

    A volume that the file has made, and later calls external, still has the project's label."""
    main = record.options.get("filename", ())
    is_complete = bool(main) and set(main) <= record.files.keys()
    names: dict[str, set[str]] = {}
    external = set()
    for path, content in record.files.items():
        if path not in main and not path.endswith((".yaml", ".yml")):
            continue
        try:
            root = bounded_yaml.load(content, as_text=True)
        except bounded_yaml.Unreadable:
            is_complete = False
            continue
        for key, volume in _fields(_fields(root).get("volumes")).items():
            fields = _fields(volume)
            mark = fields.get("external")
            name = _fields(mark).get("name") or fields.get("name")
            names.setdefault(key, set()).update([str(name)] if name else ())
            if mark and str(mark).lower() not in ("false", "no", "off"):
                external.add(key)
    written = {name for key in external for name in (key, *names[key])}
    found = set(map(dns_name, written))
    found |= {name.removeprefix(f"{record.project}-") for name in found}
    return found, is_complete and not any("$" in name for name in written)


def _fields(value: Any) -> dict[str, Any]:
    """Return the entries of a mapping, with those that it merges. A scalar has none."""
    fields = dict[str, Any]()
    left = [value]
    while left:
        merged = left.pop()
        if isinstance(merged, dict):
            fields = merged | fields
            left.append(fields.pop("<<", None))
        elif isinstance(merged, list):
            left += reversed(merged)
    return fields
