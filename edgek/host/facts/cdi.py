"""Reads the Container Device Interface (CDI) specs that vendors' tools write, such as NVIDIA's.

The `kind` of a spec is a device class, unless the setting `devices` or an unshared grant defines
that class. Podman gets a device's qualified name, such as `nvidia.com/gpu=0`, and applies its
nodes, libraries, variables and hooks.

Source: SPEC.md and pkg/cdi/cache.go of github.com/cncf-tags/container-device-interface.
"""

from __future__ import annotations

import logging
import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from edgek.api.files.documents import read_one
from edgek.errors import Invalid, Unavailable
from edgek.util.classes import frozen

log = logging.getLogger(__name__)

_QUALIFIED = re.compile(r"[A-Za-z][\w.-]*/[A-Za-z][\w.-]*=[\w.:-]+", re.ASCII)


@frozen
class Device:
    kind: str
    name: str  # qualified
    spec: str  # the file
    nodes: frozenset[str]  # on the host, with those that all devices of the spec share
    files: frozenset[str]  # what is mounted from the host
    identity: object  # equal for all names of one device


class Specs:
    """The devices of all specs. A file is parsed again only when it has changed."""

    def __init__(self) -> None:
        self._parsed: dict[tuple[str, int, int, int], list[Device]] = {}
        self.named: dict[str, Device] = {}

    def read(self, files: Iterable[str]) -> None:
        """Of two devices with one name, that of the earlier file counts."""
        before, self._parsed, self.named = self._parsed, {}, {}
        for path in files:
            try:
                found = os.stat(path)
            except OSError:
                continue  # removed meanwhile
            key = (path, found.st_ino, found.st_size, found.st_ctime_ns)
            self._parsed[key] = before[key] if key in before else _parse(path)
            for device in self._parsed[key]:
                self.named.setdefault(device.name, device)

    def present(self) -> dict[str, tuple[str, ...]]:
        """Return, for each kind, one name for each device whose nodes exist.

        NVIDIA lists a GPU by index and by UUID, and `all` stands for the others together. So
        names with the same nodes count as one device, and `all` only if it is the only name."""
        kinds: dict[str, dict[object, Device]] = {}
        for device in sorted(self.named.values(), key=_is_all):
            known = kinds.setdefault(device.kind, {})
            if not (known and _is_all(device)):
                known.setdefault(device.identity, device)
        return {
            kind: tuple(d.name for d in known.values() if all(map(os.path.exists, d.nodes)))
            for kind, known in kinds.items()
        }

    def nodes(self) -> set[str]:
        return {node for device in self.named.values() for node in device.nodes}

    def verify(self, names: Iterable[str]) -> None:
        """Raises Unavailable if a device is unknown, or its spec is older than the driver."""
        for name in names:
            if (device := self.named.get(name)) is None:
                raise Unavailable(f"no CDI spec on this node has the device {name}").with_facts(
                    cause="CdiSpec"
                )
            for path in sorted(device.nodes | device.files):
                try:
                    os.stat(path)
                except OSError as error:
                    raise Unavailable(
                        f"the CDI spec {device.spec} names {path}: {error.strerror}"
                    ).with_facts(cause="CdiSpec") from None


def _is_all(device: Device) -> bool:
    return device.name.endswith("=all")


def _parse(path: str) -> list[Device]:
    try:
        return list(_devices(read_one(Path(path).read_bytes())[0], path))
    except (OSError, Invalid, ValueError, KeyError, TypeError, AttributeError) as error:
        log.warning("devices.bad_cdi_spec path=%s error=%r hint=generate it again", path, error)
        return []


def _devices(spec: Any, path: str) -> Iterator[Device]:
    common = spec.get("containerEdits") or {}
    for device in spec["devices"]:
        name, own = f"{spec['kind']}={device['name']}", device["containerEdits"]
        if not _QUALIFIED.fullmatch(name):
            raise ValueError(f"{name} is not of the form vendor/class=name")
        mounts = (m for edits in (common, own) for m in edits.get("mounts") or ())
        files = frozenset(_paths(m["hostPath"] for m in mounts))
        nodes = _nodes(own)
        yield Device(spec["kind"], name, path, nodes | _nodes(common), files, nodes or repr(own))


def _nodes(edits: Any) -> frozenset[str]:
    return frozenset(_paths(n.get("hostPath") or n["path"] for n in edits.get("deviceNodes") or ()))


def _paths(sources: Iterable[str]) -> Iterator[str]:
    """Leave out a source that is no path, such as `tmpfs`."""
    return (source for source in sources if source.startswith("/") and "\0" not in source)
