"""Maps the user and group ids of containers to those of the host.

Rootless Podman maps id 0 to the agent's user, and ids from 1 to that user's subordinate ids. The
maps are read from the kernel, because /etc/subuid may have changed since they were set up.

Source: user_namespaces(7).
"""

from __future__ import annotations

from pathlib import Path

from edgek.util.classes import frozen


@frozen
class IdMap:
    """Ranges as (first id in the container, first id on the host, count)."""

    ranges: tuple[tuple[int, int, int], ...]

    @classmethod
    def parse(cls, text: str) -> IdMap:
        rows = (line.split() for line in text.splitlines())
        return cls(tuple((int(inside), int(host), int(count)) for inside, host, count in rows))

    @property
    def highest(self) -> int:
        return max((inside + count - 1 for inside, _, count in self.ranges), default=0)

    def on_host(self, id: int) -> int | None:
        """Return the host id for a container id, or None if it is not mapped."""
        for inside, host, count in self.ranges:
            if inside <= id < inside + count:
                return host + id - inside
        return None

    def inside(self, id: int) -> int | None:
        """Return the container id for a host id, or None if it is not mapped."""
        for inside, host, count in self.ranges:
            if host <= id < host + count:
                return inside + id - host
        return None


@frozen
class Ids:
    users: IdMap
    groups: IdMap


def ids_of(pid: int | None) -> Ids | None:
    """Read the maps of a process in Podman's user namespace. Return None if it does not exist."""
    try:
        users, groups = (Path(f"/proc/{pid}/{name}").read_text() for name in ("uid_map", "gid_map"))
    except OSError:
        return None
    return Ids(IdMap.parse(users), IdMap.parse(groups))
