"""What one `compose up`, `create` or `run` is asked to do."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from edgek.client.console import Console
from edgek.client.http import Client
from edgek.procedures.manifests.reader import Reader
from edgek.projects.compose.host import Host


class Flags(NamedTuple):
    """The flags that decide what is applied."""

    no_deps: bool = False
    no_start: bool = False
    no_recreate: bool = False
    force_recreate: bool = False
    always_recreate_deps: bool = False
    remove_orphans: bool = False
    scale: Mapping[str, int] = {}
    timeout: int | None = None
    pull: str | None = None
    build: bool | None = None
    quiet_pull: bool = False
    quiet_build: bool = False
    yes: bool = False
    retry: bool = False
    no_retry: bool = False
    switch_data: Sequence[str] = ()


class Command(NamedTuple):
    client: Client
    reader: Reader
    name: str  # of the project, as Compose has it
    namespace: str
    directory: str
    flags: Flags
    dry_run: bool

    @property
    def console(self) -> Console:
        return self.reader.console

    @property
    def host(self) -> Host:
        """What the latest translation has found in the cluster."""
        return self.reader.hosts[self.namespace]

    @property
    def real_directory(self) -> str:
        return os.path.realpath(self.directory)
