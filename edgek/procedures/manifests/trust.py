"""Finds which of a command's files pods may have written. For all others, it asks no agent."""

from __future__ import annotations

import os
import stat
import sys
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from edgek.client import destination
from edgek.client.failure import Failure
from edgek.projects.compose.names import files_in

if TYPE_CHECKING:
    from edgek.client.console import Console
    from edgek.procedures.manifests.consent import Consent
    from edgek.procedures.manifests.exposure import FolderUsers
    from edgek.procedures.manifests.read_options import ReadOptions

GRANTS_FILE = "/var/lib/edgek-install/grants.json"  # as the default of `Config.grants_file`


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


class Trust:
    """The checks of one command, for each folder that it reads from."""

    def __init__(self, options: ReadOptions, console: Console) -> None:
        self.verb = options.verb  # `edgek compose` sets the one by whose rules it reads next.
        self._options = options
        self._console = console
        self._consents: dict[str, Consent] = {}
        self._seen: set[str] = set()  # folders

    @cached_property
    def _cluster(self) -> FolderUsers | None:
        from edgek.procedures.manifests import exposure

        try:
            is_elsewhere = destination.remote() and not granted_folders()
            return None if is_elsewhere else exposure.cluster()
        except Failure as failure:
            needs_agent = self.verb not in ("validate", "render", "convert", "explain", "schema")
            if needs_agent and failure.reason not in ("Forbidden", "NotFound"):
                raise
            return None

    def _new(self, folder: str) -> Consent:
        from edgek.procedures.manifests.consent import Consent

        options = self._options._replace(verb=self.verb)
        is_open = _is_open(folder)
        return Consent(
            folder, self._cluster, granted_folders(), options, self._console, is_open=is_open
        )

    def reread_grants(self) -> None:
        """Make the checks aware of the grants that were given since the command began."""
        for consent in self._consents.values():
            consent.granted = granted_folders()

    def of_project(self, folder: str) -> Consent:
        """Return the checks for the folder of a Compose project. Raises Failure."""
        key = str(Path(folder).absolute())
        if key not in self._consents:
            self._consents[key] = self._new(key)
        return self._consents[key]

    def of_file(self, file: str) -> Consent | None:
        """Return the checks for a file in a project's folder, or in one that a pod can write."""
        if file == "-":
            return None
        folder = str(Path(file).absolute().parent)
        if folder in self._seen or folder in self._consents:
            return self._consents.get(folder)
        self._seen.add(folder)
        if _has_compose_file(folder):
            return self.of_project(folder)
        if _is_granted(folder) or _is_open(folder):
            consent = self._new(folder)
            if consent.is_written_by_pod():
                self._consents[folder] = consent
        return self._consents.get(folder)

    def of_part(self, file: str) -> Consent | None:
        """Return the checks for a part of a kustomization or an overlay, if a pod can write it.

        From then on, `of_file` returns them for all files of that folder."""
        folder = str(Path(file).absolute().parent)
        consent = self.of_file(file)
        if consent is None and (_is_granted(folder) or _is_open(folder)):
            consent = self._new(folder)
        if consent is not None:
            consent.guard.note_definition(file)
            if consent.is_written_by_pod():
                return self._consents.setdefault(folder, consent)
        real = os.path.realpath(file)
        return self.of_part(real) if os.path.islink(file) and not os.path.islink(real) else None

    def open_file(self, file: str) -> BinaryIO:
        """Raises OSError, or Failure for a link that the person does not agree to."""
        consent = self.of_file(file)
        return consent.guard.open(file) if consent else open(file, "rb")

    def is_untrusted(self, file: str) -> bool:
        """Return whether a file lies where Python runs only if the person names it."""
        for path in (file, os.path.realpath(file)):
            folder = os.path.dirname(path) or "."
            if _is_granted(folder) or _has_compose_file(folder) or self.of_file(path):
                return True
        return False

    def remember(self) -> None:
        """Record what this command agreed to. Without the record, the next one may ask again."""
        if self._options.dry_run:
            return
        for folder, consent in self._consents.items():
            try:
                consent.remember()
            except Failure as failure:
                self._console.note(f"Warning: record what {folder} may use: {failure}")
