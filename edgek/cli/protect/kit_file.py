"""Decides where the recovery kit goes, and whether it may be written there."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

import click

from edgek.api import project_record
from edgek.cli import person
from edgek.cli.backup import kit as kits
from edgek.cli.backup import site
from edgek.cli.backup.kit import Kit
from edgek.cli.failure import Failure, printable


def path_for(schedule: str, given: str | None) -> Path:
    """Without a file's name, it is named after the schedule, by default in the person's home."""
    path = Path(os.path.abspath(given or person.home()))
    return path / f"edgek-kit-{schedule}.txt" if given is None or path.is_dir() else path


def kit_of(slot: site.Slot, secret: Mapping[str, str]) -> Kit:
    return Kit(slot.address, slot.name, site.native("cluster")["caFingerprint"], secret)


def secret_in(path: Path, address: str) -> dict[str, str]:
    """Return the credentials of the kit that is there already, if it is for this repository."""
    present = _present(path)
    return dict(present.secret) if present and present.repository == address else {}


def check(path: Path, kit: Kit) -> list[str]:
    """Return the warnings about the kit's place. Raises Failure if it cannot be written there."""
    hint = "name another file with --kit"
    present = _present(path)
    if os.path.lexists(path) and not (present and kit.opens_the_same(present)):
        what = "the kit of other backups" if present else "no recovery kit"
        raise Failure(f"{path} exists, and is {what}", hint)
    if not path.parent.is_dir() or not os.access(path.parent, os.W_OK | os.X_OK):
        raise Failure(f"the recovery kit cannot be written into {path.parent}", hint)
    real = Path(os.path.realpath(path))
    return [
        f"the kit is in the folder of the project {project}, where its containers or git may get "
        f"it; {hint}."
        for project, folder in _project_folders()
        if real.is_relative_to(folder)
    ]


def write(path: Path, kit: Kit) -> None:
    """Write the kit and read it back. Raises Failure or OSError."""
    check(path, kit)  # A person may have taken long to agree.
    kits.write(path, kit)
    if not kit.opens_the_same(kits.read(path)):
        raise Failure(f"{path} does not have what was written", "name another file with --kit")
    if stat.S_IMODE(path.stat().st_mode) & 0o077:
        click.echo(printable(f"Warning: the disk of {path} lets other users read it."), err=True)


def _present(path: Path) -> Kit | None:
    with suppress(Failure):
        return kits.read(path) if path.is_file() else None
    return None


def _project_folders() -> Iterator[tuple[str, str]]:
    for secret in site.every("Secret", project_record.NAMESPACE):
        name = site.name_of(secret)
        if name.startswith(project_record.NAME_PREFIX):
            with suppress(ValueError):
                record = project_record.decode(secret.get("data"))
                if record.folder and project_record.key_of(record.project).name == name:
                    yield record.project, record.folder
