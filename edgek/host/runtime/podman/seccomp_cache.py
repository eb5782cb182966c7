"""Spares crun from compiling the same seccomp filter again, which is a fifth of a start.

crun has such a cache itself, but Debian builds it without. It leaves the compiled filter in its
state directory, and takes one from an annotation. Podman derives the default filter from the
container's capabilities, so one is reused only for the same image, user and capabilities. A filter
from a container's own profile is never reused. Other runtimes leave no such file.

Source: crun(1), `run.oci.seccomp_bpf_data`; Podman's pkg/specgen/generate/security_linux.go.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import trio

ANNOTATION = "run.oci.seccomp_bpf_data"
LASTS_S = 300.0  # Then an upgrade of the host's default profile takes effect.
ENTRIES_MAX = 16  # A filter has 12 kB.
_DECIDING = ("image", "user", "cap_add", "cap_drop")
_OTHER_PROFILES = ("seccomp_profile_path", "privileged")


class SeccompCache:
    def __init__(self, crun_dir: Path) -> None:
        self._crun_dir = crun_dir
        self._filters: dict[str, tuple[float, str]] = {}  # by key: its expiry, and the filter
        self._compiling: dict[str, str] = {}  # the keys of containers that were given no filter

    def with_filter(self, payload: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return the request for a container, with its compiled filter if that is known."""
        expiry, compiled = self._filters.get(_key(payload), (0.0, ""))
        if not compiled or expiry < trio.current_time():
            return payload
        return {**payload, "annotations": {**payload.get("annotations", {}), ANNOTATION: compiled}}

    def created(self, id: str, payload: Mapping[str, Any]) -> None:
        key = _key(payload)
        if key and ANNOTATION not in payload.get("annotations", {}):
            _put(self._compiling, id, key)

    def started(self, id: str) -> None:
        key = self._compiling.pop(id, "")
        if not key:
            return
        try:
            compiled = (self._crun_dir / id / "seccomp.bpf").read_bytes()
        except OSError:
            return
        expiry = trio.current_time() + LASTS_S
        _put(self._filters, key, (expiry, base64.b64encode(compiled).decode()))


def _key(payload: Mapping[str, Any]) -> str:
    """Return "" for a container that does not get the default profile."""
    if any(payload.get(name) for name in _OTHER_PROFILES):
        return ""
    return json.dumps([payload.get(name) for name in _DECIDING])


def _put[T](entries: dict[str, T], key: str, value: T) -> None:
    """Add an entry, in place of the oldest if there are too many."""
    entries.pop(key, None)
    entries[key] = value
    if len(entries) > ENTRIES_MAX:
        del entries[next(iter(entries))]
