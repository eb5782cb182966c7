"""What a command line says about the files to read."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple


class ReadOptions(NamedTuple):
    verb: str  # It decides what the files may do without the person's agreement.
    files: Sequence[str] = ()
    recursive: bool = False
    trust_files: bool = False
    prune: bool = False
    dry_run: bool = False
    # For applications
    sets: Sequence[str] = ()
    values_files: Sequence[str] = ()
    # For Compose projects
    project_name: str | None = None
    given_namespace: str | None = None  # -n, if the command line itself has it
    profiles: Sequence[str] = ()
    without: Sequence[str] = ()
    env_files: Sequence[str] = ()
    switch_data: Sequence[str] = ()
