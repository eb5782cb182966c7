"""Reads the files of one Compose project, and lists those that were read."""

from __future__ import annotations

from collections.abc import Callable

from edgek.api.files import documents
from edgek.api.machinery.places import FileSpot
from edgek.errors import FieldError
from edgek.projects.compose.project import Tree
from edgek.projects.compose.reading.values import Report, Value
from edgek.util.classes import Factory, evolve, frozen


@frozen
class Inputs:
    """All that loads a project reads through this. Errors go to the report."""

    tree: Tree
    report: Report
    on_definition: Callable[[str], None] | None = None  # It is told each file of `definition`.
    needs_values: bool = True  # If not, the files of `env_file` and secrets may be missing.
    paths: list[str] = Factory(list)
    texts: dict[str, bytes] = Factory(dict)  # the Compose files and env files, as they were read

    def read(self, file: str, at: Value | None, *, required: bool = True) -> bytes:
        """Return a file's bytes, and add its path to `paths`.

        If it cannot be read, report an error at `at` and return empty bytes. A missing file that is
        not `required` gives empty bytes without an error."""
        at = at or Value(None, FileSpot((1, 1), file))
        try:
            data = self.tree.read(file) if required or self.tree.names(file) is None else None
        except OSError as error:
            self.report.refuse(at, f"read {file}: {error.strerror}")
            return b""
        if data is None and required:
            self.report.refuse(at, f"read {file}: there is no such file", "create it")
        if data is not None and file not in self.paths:
            self.paths.append(file)
        self.report.spend(at, len(data or b""))
        return data or b""

    def text(self, file: str, at: Value | None = None, *, required: bool = True) -> str:
        """Read and decode a Compose file or an env file, and keep its bytes for the record."""
        errors: list[FieldError] = []
        data = self.read(file, at, required=required)
        if file in self.paths:
            self.texts[file] = data
        text = documents.decode(data, documents.FILE_BYTES_MAX, errors)
        self.report.errors += [evolve(error, file=file) for error in errors]
        return text or ""

    def definition(self, file: str, at: Value | None = None, *, required: bool = True) -> str:
        """Read a file that decides what else is read and mounted: a Compose file, or `.env`."""
        text = self.text(file, at, required=required)
        if self.on_definition and "\0" not in file:
            self.on_definition(file)
        return text
