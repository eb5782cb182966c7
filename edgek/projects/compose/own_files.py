"""Collects the record of a loaded project's own files: Compose files, env files and Dockerfiles.

Nothing else in the folder is collected, since the folder may be a home directory.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from edgek.api.stored import project_record
from edgek.api.stored.project_record import ProjectRecord
from edgek.projects.compose.draft import dns_name
from edgek.projects.compose.project import Project, Tree
from edgek.util.classes import Factory, frozen


def collect(project: Project, tree: Tree) -> ProjectRecord:
    """Return the project's record, without its author. Only Dockerfiles are read here."""
    collector = _Collector(os.path.abspath(project.folder), os.path.realpath(project.folder))
    for path in project.inputs:
        if path in project.texts:
            collector.add(path, project.texts[path])
        else:
            collector.left_out[collector.relative(path)] = project_record.IN_OBJECT
    for path in filter(os.path.lexists, project.dockerfiles):
        collector.add(path, collector.read_unlinked(path, tree))
    options = {flag: values for flag, values in project.options.items() if values}
    for flag in options.keys() & {"filename", "env-file"}:
        options[flag] = tuple(map(collector.relative, options[flag]))
    folder = collector.real_folder if os.path.isfile(project.file) else ""
    return ProjectRecord(
        project=dns_name(project.name),
        folder=folder,
        files=collector.files,
        left_out=collector.left_out,
        root_names=tuple(sorted(collector.root_names)),
        options=options,
        variables=project.environment,
        owner=collector.sole_owner() if folder else "",
    )


@frozen
class _Collector:
    """Gathers the files of a project's record, and the reasons why others are left out."""

    folder: str
    real_folder: str  # without links
    files: dict[str, bytes] = Factory(dict)
    left_out: dict[str, str] = Factory(dict)
    root_names: set[str] = Factory(set)

    def relative(self, path: str) -> str:
        """Return a path relative to the project's folder, even if a link leads to that folder."""
        named = os.path.relpath(path, self.folder)
        target = self._target(path)
        return target if _leads_out(named) and not _leads_out(target) else named

    def _target(self, path: str) -> str:
        """Return where a path's links lead, relative to the project's folder."""
        return os.path.relpath(os.path.realpath(path), self.real_folder)

    def sole_owner(self) -> str:
        """Return the login that owns the folder and all its recorded files, or "" for root."""
        with suppress(KeyError, OSError):
            owners = {Path(self.real_folder, name).owner() for name in (".", *self.files)}
            if len(owners) == 1 and owners != {"root"}:
                return owners.pop()
        return ""

    def read_unlinked(self, path: str, tree: Tree) -> bytes | None:
        """Read a regular file in the folder. Return None for any other, or one behind a link."""
        name = os.path.relpath(path, self.folder)
        if not _leads_out(name) and name == self._target(path) and os.path.isfile(path):
            with suppress(OSError):
                return tree.read(path)
        return None

    def add(self, path: str, content: bytes | None) -> None:
        """Record a file, or the reason to leave it out. `content` is None if it was not read."""
        name = self.relative(path)
        target = self._target(path)
        if name in self.files:
            return
        if os.path.isfile(path):
            own = [name] if content is None else [name, target]
            self.root_names.update(own_name for own_name in own if "/" not in own_name)
        room = project_record.FILES_BYTES_MAX - sum(map(len, self.files.values()))
        if _leads_out(target):
            self.left_out[name] = project_record.OUTSIDE
        elif content is None:
            self.left_out[name] = project_record.UNREADABLE
        elif len(content) > room:
            self.left_out[name] = project_record.TOO_LARGE
        else:
            self.files[name] = content


def _leads_out(relative: str) -> bool:
    """Return whether a normalized relative path leaves its folder."""
    return relative.partition("/")[0] == ".."
