"""Mounts `subPath` and `subPathExpr` parts of volumes.

Each part is bind-mounted on `<run_dir>/pods/<uid>/sub-path/<container>/<n>` in Podman's mount
namespace (see `as_root.bind`), and the container is created with that path. Other containers
therefore cannot redirect the mount by changing links in the volume. As in Kubernetes, a subPath of
a ConfigMap is not updated while the container runs.

A host path that a pod could replace by a link is pinned in the same way, after it has been checked
against the protected places (see `protected`).

Outside that namespace the mount points are empty, so removing the pod's directory removes the
mounts.

A container whose subPathExpr lacks a value waits for it. Unlike in Kubernetes, an empty variable
counts as a value, unless it makes the path absolute.
"""

from __future__ import annotations

import errno
import itertools
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import PurePosixPath
from typing import TYPE_CHECKING

import trio
from attrs import evolve

from edgek.config import Config
from edgek.errors import ConfigError
from edgek.host.mounts.model import Mount, PathRefused
from edgek.host.mounts.prepare import run_pod_dir
from edgek.host.mounts.rootwork import Request, RootWork
from edgek.host.mounts.variables.expansion import expand, missing

if TYPE_CHECKING:
    from edgek.host.mounts.protected import Protected

Share = Callable[[Mount, str], Mount]  # `Folders.share` for one container


async def bind_sub_paths(
    mounts: Sequence[Mount],
    env: Mapping[str, str],
    config: Config,
    uid: str,
    container: str,
    root: RootWork | None,
    protected: Protected | None = None,
    share: Share | None = None,
) -> tuple[Mount, ...]:
    """Bind each subPath, and return the mounts with the bound paths as their sources. `env` is for
    subPathExpr. With `protected`, mounts of the host are checked, pinned and masked, and
    `share` takes those in granted folders from their views.

    Raises PathRefused, ConfigError for an invalid path, or Unavailable."""
    place = run_pod_dir(config, uid) / "sub-path" / container
    # A container that is started again after a reboot expects the same names.
    numbers = itertools.count()
    names = [str(next(numbers)) if m.part else f"host-{n}" for n, m in enumerate(mounts)]
    pins, masks = [False] * len(mounts), list[Mount]()
    if protected is not None:
        mounts, pins, masks = await trio.to_thread.run_sync(_guarded, mounts, env, protected, share)
    out, asked = list[Mount](), list[Request]()
    for mount, name, pin in zip(mounts, names, pins, strict=True):
        if mount.part is not None or pin:
            makes = mount.part is not None and mount.part.makes
            # The second mount replaces the first, which only creates the subPath as the owner.
            volumes = dict.fromkeys((mount.maker if makes else None, mount.source))
            for volume in filter(None, volumes):
                asked.append(
                    {
                        "do": "bind",
                        "volume": str(volume),
                        "target": str(place / name),
                        "path": _part(mount, env),
                        "make": makes,
                        **({"exact": True} if pin else {}),
                        **({"mode": mount.part.mode} if mount.part and mount.part.mode else {}),
                    }
                )
            out.append(evolve(mount, source=place / name, part=None))
        else:
            out.append(mount)
    if asked:
        await _ask(asked, root)
    covered = {PurePosixPath(mask.destination) for mask in masks}  # as a mount of /proc is
    return (*(m for m in out if PurePosixPath(m.destination) not in covered), *masks)


def _guarded(
    mounts: Sequence[Mount], env: Mapping[str, str], protected: Protected, share: Share | None
) -> tuple[list[Mount], list[bool], list[Mount]]:
    """Return the mounts with their real sources, whether each must be pinned, and the masks."""
    try:
        found = [_guard(m, env, protected) if m.host_path or m.own else m for m in mounts]
        pins = [
            (m.host_path or m.provisioned) and protected.needs_pin(m, given.source)
            for m, given in zip(found, mounts, strict=True)
        ]
        masks = list(protected.masks(found))
        if share is not None:
            found = [share(m, _part(m, env)) for m in found]
            found = [protected.guard_replicas(m, _part(m, env)) for m in found]
            masks = protected.with_replica_masks(masks, found)
        return found, [pin or bool(m.maker) for pin, m in zip(pins, found, strict=True)], masks
    except OSError as error:
        raise PathRefused(f"prepare host paths: {error}") from error


def _guard(mount: Mount, env: Mapping[str, str], protected: Protected) -> Mount:
    mount = protected.guard(mount)
    if mount.part is None or mount.own or not protected.is_parent(mount.source):
        return mount  # A subPath cannot leave its volume, and nothing in this one is protected.
    path = _path(mount, env)
    inner = protected.guard(evolve(mount, source=mount.source / path, part=None))
    if not inner.source.is_relative_to(mount.source):
        raise PathRefused(f"failed to prepare subPath {path}: {path} leads out of the volume")
    if not inner.remote and not inner.source.exists():
        inner.source.mkdir(mode=0o755, parents=True)
    return inner


async def _ask(asked: list[Request], root: RootWork | None) -> None:
    if root is None:
        raise ConfigError(
            "mount volume: this agent runs without the helper process that mounts volumes"
        )
    for request, answer in zip(asked, await root.ask(asked), strict=True):
        if "error" in answer:
            what = f"subPath {request['path']}" if request["path"] else "a host path"
            refusal = PathRefused(f"failed to prepare {what}: {answer['error']}")
            is_link = answer["errno"] == errno.ELOOP and not request["path"]
            raise refusal.with_facts(cause="Folder") if is_link else refusal


def _part(mount: Mount, env: Mapping[str, str]) -> str:
    return _path(mount, env) if mount.part else ""


def _path(mount: Mount, env: Mapping[str, str]) -> str:
    """Return the normalised relative path. Raises ConfigError with Kubernetes' message."""
    assert mount.part is not None
    path = mount.part.path
    if mount.part.expands:
        # An empty variable counts as missing only where it would make the path absolute.
        is_absolute = expand(path, env).startswith("/")
        unknown = missing(path, {k: v for k, v in env.items() if v or not is_absolute})
        if unknown:
            message = f'failed to expand subPath: missing value for "{unknown[0]}"'
            raise ConfigError(message).with_facts(cause="EmptyVariable", name=unknown[0])
        path = expand(path, env)
    if path.startswith("/"):
        raise ConfigError(f"error SubPath `{path}` must not be an absolute path")
    parts = re.split("/+", path.rstrip("/"))
    if ".." in parts or "\0" in path:
        raise ConfigError(f"error SubPath `{path}` must not contain '..'")
    return "/".join(part for part in parts if part != ".") or "."
