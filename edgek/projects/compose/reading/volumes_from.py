"""Gives a service the mounts of those in its `volumes_from`. `image_volumes.py` adds VOLUMEs."""

from __future__ import annotations

from edgek.projects.compose.reading.values import Report, Value


def name_services(service: Value, services: dict[str, Value], report: Report) -> None:
    """Replace each `container:NAME` with the service that has this container name."""
    for entry in service.items("volumes_from"):
        if not entry.data.startswith("container:"):
            continue
        name, colon, mode = entry.data.removeprefix("container:").partition(":")
        owners = [key for key, other in services.items() if other.get("container_name") == name]
        if owners:
            entry.data = owners[0] + colon + mode
        else:
            message = f"no service of this project has the container name {name[:80]!r}"
            report.refuse(entry, message, "mount the same folder in both projects")


def add_mounts(service: Value, services: dict[str, Value], report: Report) -> None:
    """Add the lenders' volumes and bind mounts to a service's `volumes`, whose own entries win.

    An anonymous volume gets the key `owner`, which names the service that it was made for."""
    mounts = {}
    for entry in service.items("volumes_from"):
        lender, _, mode = entry.data.partition(":")
        if lender not in services:
            report.fail(entry, f"the service {lender[:80]!r} is not active", "choose its profile")
        for original in services[lender].items("volumes"):
            mount = original.copy(report)
            if mode == "ro":
                mount.data["read_only"] = entry.made(True)
            if mount.get("type") == "volume":  # Only the lender's image fills it.
                mount.data["volume"] = entry.made(mount.get("volume", {}) | {"nocopy": True})
                mount.data.setdefault("owner", entry.made(lender))
            if mount.get("type") != "tmpfs":
                mounts[mount.get("target")] = mount
    for tmpfs in service.items("tmpfs"):
        mounts.pop(tmpfs.data.partition(":")[0], None)
    if mounts:
        mounts |= {own.get("target"): own for own in service.items("volumes")}
        service.data.setdefault("volumes", service.made([])).data = list(mounts.values())
