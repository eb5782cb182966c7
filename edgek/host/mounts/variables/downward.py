"""Computes the files of the downward API.

Each file holds one field or resource amount. `metadata.labels` and `metadata.annotations` have one
entry on each line, sorted and quoted exactly as in Kubernetes, because programs parse them.

Source: k8s.io/kubernetes/pkg/fieldpath (FormatMap), pkg/volume/downwardapi; Go's strconv.Quote.
"""

from __future__ import annotations

from collections.abc import Mapping

from edgek.api.meta import StrMap
from edgek.api.pod import Pod
from edgek.api.quantity import Quantity
from edgek.api.volume import DownwardAPIVolumeFile, KeyToPath
from edgek.host.mounts.projections import ProjectedFile, project
from edgek.host.mounts.variables.amounts import resolve_amount
from edgek.host.mounts.variables.env import resolve_field

_ESCAPES = {
    "\a": r"\a",
    "\b": r"\b",
    "\f": r"\f",
    "\n": r"\n",
    "\r": r"\r",
    "\t": r"\t",
    "\v": r"\v",
    "\\": r"\\",
    '"': r"\"",
}


def downward_files(
    pod: Pod,
    items: tuple[DownwardAPIVolumeFile, ...],
    default_mode: int | None,
    allocatable: Mapping[str, Quantity],
) -> dict[str, ProjectedFile]:
    """Relative path -> file. `allocatable` is the node's, for limits that are not set.

    Raises ConfigError: a field or a container that is not there, a path that leaves the volume.
    """
    data = {item.path: _text(pod, item, allocatable).encode() for item in items}
    places = tuple(KeyToPath(key=item.path, path=item.path, mode=item.mode) for item in items)
    return project(data, places, default_mode, optional=False, what="downwardAPI")


def format_map(values: StrMap) -> str:
    """`key="value"` a line, sorted by key, no newline at the end."""
    return "\n".join(f"{key}={_quote(value)}" for key, value in sorted(values.items()))


def _text(pod: Pod, item: DownwardAPIVolumeFile, allocatable: Mapping[str, Quantity]) -> str:
    if item.resource_field_ref is not None:
        return resolve_amount(pod, None, item.resource_field_ref, allocatable)
    path = item.field_ref.field_path if item.field_ref is not None else ""
    if path == "metadata.labels":
        return format_map(pod.metadata.labels)
    if path == "metadata.annotations":
        return format_map(pod.metadata.annotations)
    return resolve_field(pod, path)


def _quote(text: str) -> str:
    """Go's %q: what can be printed stays, everything else becomes an escape."""
    return '"' + "".join(map(_escape, text)) + '"'


def _escape(char: str) -> str:
    if char in _ESCAPES:
        return _ESCAPES[char]
    if char.isprintable():
        return char
    code = ord(char)
    if code < 0x80:
        return f"\\x{code:02x}"
    return f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"
