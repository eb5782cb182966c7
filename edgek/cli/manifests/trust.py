"""Finds which of a command's files pods may have written. For all others, it asks no agent."""

from __future__ import annotations

import os
import stat
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import click

from edgek.client import destination
from edgek.client.failure import Failure, printable
from edgek.projects.compose.names import files_in

if TYPE_CHECKING:
    from edgek.cli.manifests.consent import Consent
    from edgek.procedures.manifests.exposure import Cluster

GRANTS_FILE = "/var/lib/edgek-install/grants.json"  # as the default of `Config.grants_file`


def verb() -> str:
    """Return the verb by whose rules the current command reads its files."""
    context = click.get_current_context()
    return str(context.meta.get("edgek.reads_as", context.command.name))


def read_as(other_verb: str) -> None:
    """Make the current command read its files by the rules of another verb, such as `apply`."""
    click.get_current_context().meta["edgek.reads_as"] = other_verb


def reread_grants() -> None:
    """Make the checks of this command aware of the grants that were given since it began."""
    for consent in _consents().values():
        consent.granted = granted_folders()


def granted_folders() -> list[str]:
    """Return the folders that this host has granted to its pods. Raises Failure."""
    file = os.environ.get("EDGEK_GRANTS_FILE", GRANTS_FILE)
    if not os.path.exists(file):
        return []
    from edgek.host.facts import grant_file

    try:
        return [e.grant.name for e in grant_file.read(Path(file)) if e.grant.type == "folder"]
    except ValueError as error:
        raise Failure(str(error)) from None


def _is_granted(folder: str) -> bool:
    """Return whether the way to a folder leads through a granted one."""
    path = Path(folder).absolute()
    steps = (path, *path.parents) if ".." not in path.parts else (path,)
    return any(
        Path(os.path.realpath(s)).is_relative_to(top) for top in granted_folders() for s in steps
    )


def _is_open(folder: str) -> bool:
    """Return whether a folder's mode or owner may let a pod write there without a grant."""
    try:
        status = os.stat(folder)
    except OSError:
        return False
    is_own = status.st_uid in (0, os.getuid(), int(os.environ.get("SUDO_UID") or 0))
    return not is_own or bool(status.st_mode & stat.S_IWOTH) or _has_acl(folder)


def _has_acl(folder: str) -> bool:
    with suppress(OSError):
        return sys.platform == "linux" and "system.posix_acl_access" in os.listxattr(folder)
    return False


def _has_compose_file(folder: str) -> bool:
    with suppress(OSError):
        return bool(files_in(os.listdir(folder)))
    return False


def _cluster(context: click.Context) -> Cluster | None:
    from edgek.procedures.manifests import exposure

    if "edgek.cluster" not in context.meta:
        try:
            is_elsewhere = destination.remote() and not granted_folders()
            context.meta["edgek.cluster"] = None if is_elsewhere else exposure.cluster()
        except Failure as failure:
            needs_agent = verb() not in ("validate", "render", "convert", "explain", "schema")
            if needs_agent and failure.reason not in ("Forbidden", "NotFound"):
                raise
            context.meta["edgek.cluster"] = None
    found: Cluster | None = context.meta["edgek.cluster"]
    return found


def _consents() -> dict[str, Consent]:
    found: dict[str, Consent] = click.get_current_context().meta.setdefault("edgek.consents", {})
    return found


def _new(folder: str) -> Consent:
    from edgek.cli.manifests.consent import Consent

    cluster = _cluster(click.get_current_context())
    return Consent(folder, cluster, granted_folders(), verb=verb(), is_open=_is_open(folder))


def of_project(folder: str) -> Consent:
    """Return the checks for the folder of a Compose project. Raises Failure."""
    key = str(Path(folder).absolute())
    if key not in _consents():
        _consents()[key] = _new(key)
    return _consents()[key]


def of_file(file: str) -> Consent | None:
    """Return the checks for a file in a project's folder, or in one that a pod can write."""
    if file == "-" or click.get_current_context(silent=True) is None:
        return None
    folder = str(Path(file).absolute().parent)
    seen = click.get_current_context().meta.setdefault("edgek.folders_seen", set())
    if folder in seen or folder in _consents():
        return _consents().get(folder)
    seen.add(folder)
    if _has_compose_file(folder):
        return of_project(folder)
    if _is_granted(folder) or _is_open(folder):
        consent = _new(folder)
        if consent.is_written_by_pod():
            _consents()[folder] = consent
    return _consents().get(folder)


def of_part(file: str) -> Consent | None:
    """Return the checks for a file of a kustomization or an overlay's base, if a pod can write it.

    From then on, `of_file` returns them for all files of that folder."""
    if click.get_current_context(silent=True) is None:
        return None
    folder = str(Path(file).absolute().parent)
    consent = of_file(file)
    if consent is None and (_is_granted(folder) or _is_open(folder)):
        consent = _new(folder)
    if consent is not None:
        consent.guard.note_definition(file)
        if consent.is_written_by_pod():
            return _consents().setdefault(folder, consent)
    real = os.path.realpath(file)
    return of_part(real) if os.path.islink(file) and not os.path.islink(real) else None


def open_file(file: str) -> BinaryIO:
    """Raises OSError, or Failure for a link that the person does not agree to."""
    consent = of_file(file)
    return consent.guard.open(file) if consent else open(file, "rb")


def is_untrusted(file: str) -> bool:
    """Return whether a file lies where Python runs only if the person names it."""
    for path in (file, os.path.realpath(file)):
        folder = os.path.dirname(path) or "."
        if _is_granted(folder) or _has_compose_file(folder) or of_file(path):
            return True
    return False


def remember() -> None:
    """Record what this command agreed to. Without the record, the next one may ask again."""
    context = click.get_current_context(silent=True)
    if context is None or context.params.get("dry_run"):
        return
    for folder, consent in _consents().items():
        try:
            consent.remember()
        except Failure as failure:
            sys.stderr.write(printable(f"Warning: record what {folder} may use: {failure}\n"))
