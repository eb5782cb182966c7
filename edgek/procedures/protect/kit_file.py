"""Decides where the recovery kit goes, and whether it may be written there.

The kit of a repository that is about to be made is a *pending* one, in NAME.pending. It gets its
name once the repository opens. No kit of either kind is replaced by one with another password.
"""

from __future__ import annotations

import itertools
import os
import stat
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from edgek.api.stored import project_record
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.procedures.hosts import person
from edgek.procedures.kit import kits, site
from edgek.procedures.kit.kits import PASSWORD, Kit

_PREFIX = "edgek-kit-"
_PENDING = ".pending"


def path_for(schedule: str, given: str | None) -> Path:
    """Without a file's name, it is named after the schedule, by default in the person's home."""
    path = Path(os.path.abspath(given or person.home()))
    return path / f"{_PREFIX}{schedule}.txt" if given is None or path.is_dir() else path


def kit_of(client: Client, slot: site.Slot, secret: Mapping[str, str]) -> Kit:
    return Kit(slot.address, slot.name, cluster.get(client, "cluster")["caFingerprint"], secret)


def secrets_for(path: Path, address: str) -> list[Mapping[str, str]]:
    """Return the repository's credentials in the kit at `path`, and then in pending kits."""
    found = [kit_at(path), *_pending_beside(path).values()]
    return [kit.secret for kit in found if kit and kit.repository == address]


def other_passwords(path: Path, address: str) -> set[str]:
    """Return the passwords in the folder's kits for other addresses. A repository keeps its
    password when it is moved, or reached in another way."""
    found = [kit_at(path), *_kits_beside(path).values()]
    return {kit.secret[PASSWORD] for kit in found if kit and kit.repository != address}


def check(client: Client, path: Path, kit: Kit) -> list[str]:
    """Return the warnings about the kit's place. Raises Failure if it cannot be written there."""
    hint = "name another file with --kit"
    present = kit_at(path)
    if present and not kit.opens_the_same(present):
        raise Failure(
            f"{path} is the kit of other backups, at {present.repository}, and is never replaced",
            f"rename that file, or {hint}",
        )
    if os.path.lexists(path) and not present:
        raise Failure(f"{path} exists, and is no recovery kit", hint)
    if not path.parent.is_dir() or not os.access(path.parent, os.W_OK | os.X_OK):
        raise Failure(f"the recovery kit cannot be written into {path.parent}", hint)
    real = Path(os.path.realpath(path))
    return [
        f"the kit is in the folder of the project {project}, where its containers or git may get "
        f"it; {hint}."
        for project, folder in _project_folders(client)
        if real.is_relative_to(folder)
    ]


def pending_with(path: Path, kit: Kit) -> Path | None:
    """Return the pending kit with this one's password, if an earlier run has left one."""
    others = _pending_beside(path).items()
    return next((pending for pending, other in others if _has_password_of(other, kit)), None)


def write_pending(path: Path, kit: Kit) -> Path:
    """Write the kit to the first free name for a pending one. Raises Failure or OSError."""
    numbers = itertools.chain([""], (f".{number}" for number in itertools.count(2)))
    names = (path.with_name(f"{path.name}{number}{_PENDING}") for number in numbers)
    pending = next(name for name in names if not os.path.lexists(name))
    _write_and_compare(pending, kit)
    return pending


def write(client: Client, path: Path, kit: Kit, console: Console) -> None:
    """Write the kit under its name, in place of its pending one. Raises Failure or OSError."""
    check(client, path, kit)  # A person may have taken long to agree.
    _write_and_compare(path, kit)
    if stat.S_IMODE(path.stat().st_mode) & 0o077:
        console.note(f"Warning: the disk of {path} lets other users read it.")
    while pending := pending_with(path, kit):
        pending.unlink()


def unused_beside(client: Client, path: Path) -> list[str]:
    """Warn of each kit of this site in the same folder that could be mistaken for one in use."""
    used = {each["spec"]["repository"] for each in site.every(client, "BackupSchedule")}
    this_site = cluster.get(client, "cluster")["caFingerprint"]
    return [
        f"Warning: {other} does not open these backups. Keep it only for what is at "
        f"{kit.repository}, where no backups go."
        for other, kit in _kits_beside(path).items()
        if kit.site == this_site and kit.repository not in used
    ]


def reminder(path: Path) -> list[str]:
    keep = "Copy it to a safe place away from these hosts: no backup opens without it."
    return [f"The recovery kit is {path}.", keep]


def kit_at(path: Path) -> Kit | None:
    with suppress(Failure, OSError):
        return kits.read(path) if path.is_file() else None
    return None


def _write_and_compare(path: Path, kit: Kit) -> None:
    kits.write(path, kit)
    if not kit.opens_the_same(kits.read(path)):
        raise Failure(f"{path} does not have what was written", "name another file with --kit")


def _has_password_of(kit: Kit, other: Kit) -> bool:
    return (kit.repository, kit.secret[PASSWORD]) == (other.repository, other.secret[PASSWORD])


def _kits_beside(path: Path) -> dict[Path, Kit]:
    """Return the other kits in the folder whose names begin like this one's, or like a default."""
    try:
        names = sorted(os.listdir(path.parent))
    except OSError:
        return {}
    others = (path.with_name(name) for name in names if name.startswith((_PREFIX, path.name)))
    real = os.path.realpath(path)
    return {p: kit for p in others if os.path.realpath(p) != real and (kit := kit_at(p))}


def _pending_beside(path: Path) -> dict[Path, Kit]:
    return {other: kit for other, kit in _kits_beside(path).items() if other.suffix == _PENDING}


def _project_folders(client: Client) -> Iterator[tuple[str, str]]:
    for secret in site.every(client, "Secret", project_record.NAMESPACE):
        name = site.name_of(secret)
        if name.startswith(project_record.NAME_PREFIX):
            with suppress(ValueError):
                record = project_record.decode(secret.get("data"))
                if record.folder and project_record.key_of(record.project).name == name:
                    yield record.project, record.folder
