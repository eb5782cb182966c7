"""Finds linked files that a pod can write. Applying them would make that pod an administrator."""

from __future__ import annotations

import hashlib
import logging
import os
import stat
from collections.abc import Collection, Sequence
from pathlib import Path

import trio

from edgek.cluster.store.api import Store
from edgek.config import Config
from edgek.host.facts import grant_file
from edgek.projects.compose import needs
from edgek.projects.compose.trust import is_within, resolve_trusted
from edgek.util.atomic import draft

log = logging.getLogger(__name__)

# In the state directory. Each file holds the path of a mount through which a pod could write.
ONCE_WRITABLE = "once-writable"

# Pods come last, so that a message names their workload.
_USERS = ("Deployment", "StatefulSet", "DaemonSet", "CronJob", "Job", "Pod")
_STORAGE = ("PersistentVolumeClaim", "PersistentVolume")
_SUBORDINATE_IDS_START = 100_000


async def writer(config: Config, store: Store, paths: Collection[str]) -> str:
    """Say which workload can write one of the paths, or return "" if none can.

    Its mount is remembered, because what a pod has written outlasts the workload."""
    claims = needs.claim_paths([dict(doc) for kind in _STORAGE for doc in store.list(kind).docs])
    mounted: dict[str, str] = {}
    for doc in (dict(doc) for kind in _USERS for doc in store.list(kind).docs):
        if needs.pod_of(doc).get("nodeName", config.node_name) != config.node_name:
            continue
        meta = doc["metadata"]
        for mount in needs.mounts([doc], claims):
            if mount.is_writable and "\0" not in mount.path:
                mounted.setdefault(mount.path, f"{doc['kind']} {meta['namespace']}/{meta['name']}")
    return await trio.to_thread.run_sync(_first_writer, config, mounted, paths)


def _first_writer(config: Config, mounted: dict[str, str], paths: Collection[str]) -> str:
    try:
        entries = grant_file.read(config.grants_file)
        granted = [entry.grant.name for entry in entries if entry.grant.type == "folder"]
    except OSError, ValueError:
        granted = ["/"]  # Any folder may be granted.
    for top, workload in mounted.items():
        if any(_can_write(os.path.realpath(top), path, granted) for path in paths):
            _remember(config.state_dir / ONCE_WRITABLE, os.path.realpath(top))
            return f"{workload} can write {top}"
    return _former_writer(config.state_dir / ONCE_WRITABLE, paths)


def _remember(directory: Path, top: str) -> None:
    """Record a writable mount, unless that is done. A failure is only logged."""
    record = directory / hashlib.sha256(os.fsencode(top)).hexdigest()[:16]
    try:
        if not record.exists():
            directory.mkdir(parents=True, exist_ok=True)
            with draft(record) as file:
                file.write(os.fsencode(top))
    except OSError as error:
        log.warning("filedrop.mount_unrecorded path=%r error=%s", top, error)


def _former_writer(directory: Path, paths: Collection[str]) -> str:
    """Say which remembered mount holds one of the paths, or return "" if none does."""
    for record in sorted(directory.glob("[0-9a-f]" * 16)):
        try:
            top = os.fsdecode(record.read_bytes()).removesuffix("\n")
        except OSError:
            top = ""
        if not top.startswith("/"):
            return f"{record} is damaged, which names a folder that a pod could write (remove it)"
        if any(is_within(resolve_trusted(path, [top]), [top]) for path in paths):
            return f"a former pod could write {top} (remove {record} to forget that)"
    return ""


def _can_write(top: str, path: str, granted: Sequence[str]) -> bool:
    """Return whether a writable mount of `top` can change a file, or a link on the way to it."""
    if not is_within(resolve_trusted(path, [top]), [top]):
        return False
    real = os.path.realpath(path)
    places = (top, os.path.dirname(path), os.path.dirname(real), real)
    inside = (place for place in map(os.path.realpath, places) if is_within(place, [top]))
    return is_within(top, granted) or any(map(_is_open, inside))


def _is_open(path: str) -> bool:
    """Return whether the owner, mode or ACL of a path may let a container write without a grant."""
    try:
        status = os.stat(path)
        if status.st_uid == os.geteuid() or status.st_uid >= _SUBORDINATE_IDS_START:
            return True
        if status.st_mode & stat.S_IWOTH:
            return True
        if not status.st_mode & stat.S_IWGRP:  # With an ACL, these bits are its mask.
            return False
        return status.st_gid == os.getegid() or "system.posix_acl_access" in os.listxattr(path)
    except OSError:
        return False
