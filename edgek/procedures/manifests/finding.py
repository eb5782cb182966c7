"""Finds the files and projects that a command line stands for, and tells their forms apart."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING

from edgek.client.failure import Failure
from edgek.procedures.manifests.reader import Reader

if TYPE_CHECKING:
    from edgek.errors import FieldError

OVERLAY = "overlay.yaml"  # as edgek.api.files.overlay.FILE
COMPOSE, KUSTOMIZATION = "compose", "kustomization"
_SERVICES = re.compile(rb"(?:services|include)[\"']?\s*:")  # which a whole Compose file has


def is_application(file: str) -> bool:
    return file.lower().endswith(".py") and not os.path.isdir(file)


def expand(reader: Reader) -> list[str]:
    """Directories become the manifests in them, sorted; one that is an overlay, a kustomization
    or a Compose project stays. The first Compose file stands for all. Raises Failure."""
    files = reader.files
    if not files:
        raise Failure(
            "specify which files", "give -f FILE, -f DIRECTORY, or -f - for standard input"
        )
    out: list[str] = []
    several = [file for file in dict.fromkeys(files) if len(files) > 1 and not os.path.isdir(file)]
    merged = [file for file in several if form_of(reader, file) == COMPOSE]
    reader.merged_files = merged
    for file in (file for file in files if file not in merged[1:]):
        path = Path(file)
        if file == "-" or not path.is_dir() or (path / OVERLAY).exists():
            out.append(file)
        else:
            out += inside(reader, path, recursive=reader.options.recursive)
    return out


def inside(reader: Reader, folder: Path, *, recursive: bool = False) -> list[str]:
    """The manifests and projects of a folder. Raises Failure when there are none."""
    from edgek.errors import Invalid
    from edgek.sources import find
    from edgek.sources.tree import Tree

    warnings: list[FieldError] = []
    environment = find.Environment(os.environ, reader.options.env_files)
    try:
        found = find.units(
            str(folder),
            Tree(opener=reader.trust.open_file),
            warnings,
            recursive=recursive,
            environment=environment,
        )
    except Invalid as invalid:
        raise Failure(
            "\n".join(map(str, invalid.errors)) or invalid.message, invalid.hint
        ) from None
    except OSError as error:
        raise Failure(f"read {error.filename}: {error.strerror}") from error
    reader.warn(warnings)
    if found:
        return found
    hint = f"looked for {', '.join(find.SUFFIXES)}"
    if recursive:
        raise Failure(f"no manifests in or below {folder}", hint)
    if program := next((p for p in sorted(folder.iterdir()) if is_application(str(p))), None):
        hint = f"a Python file is run only when it is named, as in -f {program}"
        raise Failure(f"no manifests in {folder}", hint)
    raise Failure(f"no manifests in {folder}", f"{hint}; -R also reads subfolders")


def form_of(reader: Reader, file: str) -> str:
    """Whether a result of `expand` is a Compose project or a kustomization, or else ""."""
    name = os.path.basename(file)
    if is_application(file) or os.path.exists(os.path.join(file, OVERLAY)):
        return ""
    if (is_folder := file != "-" and os.path.isdir(file)) or name.lower().startswith("kustomiz"):
        from edgek.sources.tree import KUSTOMIZATIONS, kustomization_in

        if name in KUSTOMIZATIONS or kustomization_in(file):
            return KUSTOMIZATION
    if is_folder:
        return COMPOSE
    if not _SERVICES.search(data := reader.read(file)) and "compose" not in name:
        return ""
    from edgek.sources import objects

    return COMPOSE if objects.is_compose(file, data) else ""
