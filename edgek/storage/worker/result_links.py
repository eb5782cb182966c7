"""Which links of a pod's results stay inside them, and how they are written in the claim."""

from __future__ import annotations

import itertools
import os
from collections.abc import Mapping

from edgek.storage.files.lookup import LINKS_MAX, parts_of


def is_inside(path: str, target: str) -> bool:
    """Return whether a link's text alone proves that it stays in its tree. Receivers take no other
    link. A ".." after a name could follow another link."""
    names = list(itertools.dropwhile("..".__eq__, target.split("/")))
    climbs = target.count("/") + 1 - len(names)
    return not target.startswith("/") and ".." not in names and climbs <= path.count("/")


def inner_target(top: int, path: str, target: str, mounts: Mapping[str, str]) -> str | None:
    """Return a target that `is_inside` and names the same file, or None if the link leads outside.

    `mounts` has each path at which a container saw the tree `top`, with its subPath."""
    if is_inside(path, target):
        return target
    folder = os.path.dirname(path)
    # No link can name the folder ".", so the first view holds wherever the tree is mounted.
    views = [(["."], list[str]()), *((parts_of(at), parts_of(sub)) for at, sub in mounts.items())]
    for mount, sub_path in views:
        names = _resolved(top, parts_of(folder), target, mount, sub_path)
        if names is not None:
            return os.path.relpath("/" + "/".join(names), f"/{folder}")
    return None


def _resolved(
    top: int, folder: list[str], target: str, mount: list[str], sub_path: list[str]
) -> list[str] | None:
    """Return the names from `top` to the target of a link in `folder`, for a container that has the
    tree's `sub_path` at `mount`. Other links are followed only as far as a ".." depends on them."""
    start = _rebased(folder, sub_path, mount)
    if start is None:
        return None
    names = [] if target.startswith("/") else start
    parts, links = parts_of(target), 0
    while ".." in parts:
        part = parts.pop(0)
        if part == "..":
            del names[-1:]
            continue
        next_target = _link_at(top, _rebased([*names, part], mount, sub_path))
        if not next_target:
            names.append(part)
            continue
        links += 1
        if links > LINKS_MAX:
            return None
        if next_target.startswith("/"):
            names = []
        parts[:0] = parts_of(next_target)
    return _rebased(names + parts, mount, sub_path)


def _rebased(names: list[str], old: list[str], new: list[str]) -> list[str] | None:
    """Replace the first names `old` by `new`. Return None if the names begin otherwise."""
    return new + names[len(old) :] if names[: len(old)] == old else None


def _link_at(top: int, names: list[str] | None) -> str:
    """Return the target of the link with these names, or "" if there is none."""
    try:
        return os.readlink("/".join(names), dir_fd=top) if names else ""
    except OSError:
        return ""
