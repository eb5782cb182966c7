"""Holds what one command has read, so that it reads, runs and asks about each file only once.

Every verb with -f imports this module, so it imports the rest on demand.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from functools import cached_property
from typing import TYPE_CHECKING

from edgek.client.failure import Failure

if TYPE_CHECKING:
    from edgek.client.console import Console
    from edgek.errors import FieldError
    from edgek.procedures.manifests.cached_tree import CachedTree
    from edgek.procedures.manifests.loaded import Rendered
    from edgek.procedures.manifests.read_options import ReadOptions
    from edgek.procedures.manifests.trust import Trust
    from edgek.projects.compose.host import Host, Ungranted
    from edgek.projects.compose.project import Project


class Reader:
    def __init__(self, options: ReadOptions, console: Console) -> None:
        self.options = options
        self.console = console
        self.files = options.files
        self._streams: dict[str, bytes] = {}
        self._warned: set[str] = set()
        self.runs: dict[tuple[object, ...], Rendered] = {}  # by the application and its values
        self.last_run: Rendered | None = None
        # About the Compose projects. The last four have an entry for each project's namespace.
        self.merged_files: list[str] = []  # those on the command line, which are one project
        self.first_project: str | None = None  # its file or folder
        self.namespaces: list[str] = []  # of all projects in the files
        self.trees: dict[tuple[str, ...], CachedTree] = {}  # by the folder and the named files
        self.unneeded_images: set[str] = set()  # of services that are read, but not applied
        self.unpulled_images: set[str] | None = None  # If set, the caller warns of them.
        self.projects: dict[str, Project] = {}
        self.hosts: dict[str, Host] = {}
        self.ungranted: dict[str, Ungranted] = {}
        self.volumes_read: dict[tuple[str, str], str] = {}  # as in `objects.Options`
        self.records: dict[str, dict[str, str]] = {}  # of a project's own files, encoded

    @cached_property
    def trust(self) -> Trust:
        from edgek.procedures.manifests.trust import Trust

        return Trust(self.options, self.console)

    def read(self, file: str) -> bytes:
        """Read a file, but stop just past the size limit, because it may be an endless pipe.

        What a stream gave is kept, because it is parsed a second time to report errors."""
        from edgek.api.files.documents import FILE_BYTES_MAX

        if file in self._streams:
            return self._streams[file]
        is_stream = file == "-" or not os.path.isfile(file)
        try:
            if file == "-":
                data = sys.stdin.buffer.read(FILE_BYTES_MAX + 1)
            else:
                with self.trust.open_file(file) as opened:
                    data = opened.read(FILE_BYTES_MAX + 1)
        except OSError as error:
            raise Failure(f"read {file}: {error.strerror}") from error
        if is_stream:
            self._streams[file] = data
        return data

    @cached_property
    def values(self) -> list[tuple[str, bytes]]:
        """The name and the content of each file of --values."""
        return [(shown(file), self.read(file)) for file in self.options.values_files]

    def warn(self, warnings: Sequence[FieldError]) -> None:
        """Print each warning once. A folder is read a second time when something in it is wrong."""
        for warning in map(str, warnings):
            if warning not in self._warned:
                self._warned.add(warning)
                self.console.note(f"Warning: {warning}")

    def forget_host(self) -> None:
        """Make the next translation look at the host again, as it must after a grant or a pull."""
        self.hosts.clear()
        self.trust.reread_grants()


def shown(file: str) -> str:
    return "<stdin>" if file == "-" else file
