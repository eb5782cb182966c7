"""Builds the objects of a Compose project, a kustomization or an overlay.

The base of an overlay must be local, so that everything can be reviewed before it is applied.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from edgek.client.failure import Failure
from edgek.procedures.manifests.finding import COMPOSE, OVERLAY, form_of, inside, is_application
from edgek.procedures.manifests.reader import Reader
from edgek.util import input_files

if TYPE_CHECKING:
    from edgek.api.files.documents import Written
    from edgek.api.files.overlay import Overlay
    from edgek.api.machinery.places import TextPosition
    from edgek.errors import FieldError

DEPTH_MAX = 8  # of overlays whose base is an overlay


def built(reader: Reader, file: str, form: str, warnings: list[FieldError] | None) -> list[Written]:
    """The objects of a kustomization or a Compose project. Raises Invalid or Failure."""
    from edgek.procedures.manifests import compose

    warnings = [] if warnings is None else warnings
    if form == COMPOSE:
        return compose.read(reader, file, warnings)
    return _kustomized(reader, file, warnings)


def _kustomized(reader: Reader, file: str, warnings: list[FieldError]) -> list[Written]:
    """Build a kustomization, and ask about the parts that pods can write.

    kustomize reads the files again by itself, so its output needs an agreement too."""
    from edgek.sources import objects
    from edgek.sources.tree import KUSTOMIZATIONS, Tree, kustomization_in

    head = kustomization_in(file) or file
    own = reader.trust.of_file(head)
    consents = [own] if own else []

    def open_part(path: str) -> BinaryIO:
        consent = own if own and own.guard.is_exposed() else reader.trust.of_part(path) or own
        if consent is None:
            return open(path, "rb")
        if consent not in consents:
            consents.append(consent)
        if os.path.basename(path) in KUSTOMIZATIONS:
            consent.check_recipe(path, reader.read(path))
        return consent.guard.open(path)

    found = objects.read(file, Tree(opener=open_part), warnings, objects.ComposeOptions())
    for consent in consents:
        consent.check_output(head, json.dumps([it.value for it in found]).encode())
    return found


def read_folder(
    reader: Reader, folder: Path, warnings: list[FieldError] | None, depth: int = 0
) -> list[Written]:
    """Parse a folder's objects, with its overlay applied if it has one. Raises Invalid for what
    cannot be parsed or patched, and Failure for what cannot be read."""
    from edgek.api.files import overlay

    if not (folder / OVERLAY).exists():
        return [
            it for file in inside(reader, folder) for it in _read_placed(reader, file, warnings)
        ]
    file = str(folder / OVERLAY)
    if depth == DEPTH_MAX:
        raise Failure(f"{file}: more than {DEPTH_MAX} nested overlays", "check `base` for a loop")
    data = _read_found(reader, file)
    parsed, place = overlay.parse(data, file)
    _check_program(reader, file, os.path.normpath(folder / (parsed.base or "")))
    if consent := reader.trust.of_file(file):
        consent.check_recipe(file, data)
    others = {file, *(str(folder / name) for name in parsed.values_files)}
    own = [f for f in inside(reader, folder) if f not in others]
    found = _base(reader, folder, parsed, place, warnings, depth)
    found += [it for other in own for it in _read_placed(reader, other, warnings)]
    if not found:
        raise Failure(f"{file}: no manifests", "set base: FOLDER, or add manifests to its folder")
    return overlay.apply(parsed, place, found)


def _check_program(reader: Reader, overlay: str, base: str) -> None:
    """Raises Failure if an overlay's base is Python, and a pod may have written either."""
    if is_application(base) and any(map(reader.trust.is_untrusted, (overlay, base))):
        raise Failure(
            f"{overlay}: its base {base} is not run, because pods may write in a granted folder "
            "or a Compose project's",
            "If you did not write both files, remove them. If you did, move them to another "
            "folder, or name the Python file with -f.",
        )


def _base(
    reader: Reader,
    folder: Path,
    parsed: Overlay,
    place: TextPosition,
    warnings: list[FieldError] | None,
    depth: int,
) -> list[Written]:
    base = parsed.base
    if (parsed.values or parsed.values_files) and not is_application(str(folder / (base or ""))):
        hint = "only a base such as ../app.py has parameters; change other bases with `patches`"
        raise Failure(f"{folder / OVERLAY}: it has values, but its base is not a Python file", hint)
    if base is None:
        return []
    if "://" in base:
        raise Failure(f"{folder / OVERLAY}: base: {base} is a URL", "a base must be a local folder")
    path = Path(os.path.normpath(folder / base))
    if is_application(str(path)):
        from edgek.procedures.manifests import applications

        named = [str(folder / name) for name in parsed.values_files]
        values = [(file, _read_found(reader, file)) for file in named]
        if parsed.values:
            values.append((str(folder / OVERLAY), json.dumps(dict(parsed.values)).encode()))
        return list(applications.run(reader, str(path), values, place).objects)
    if not path.is_dir():
        raise Failure(f"{folder / OVERLAY}: base: {path} is not a folder")
    reader.trust.of_part(str(path / OVERLAY))  # A pod that can write the base could add this file.
    return read_folder(reader, path, warnings, depth + 1)


def _read_placed(reader: Reader, file: str, warnings: list[FieldError] | None) -> list[Written]:
    from edgek.api.files.documents import Written, read_all
    from edgek.api.machinery.places import in_file

    if form := form_of(reader, file):
        return built(reader, file, form, warnings)
    data = reader.read(file)
    if consent := reader.trust.of_part(file) or reader.trust.of_file(file):
        consent.check_manifest(file, data, None)
    found = read_all(data, file, warnings=warnings)
    return [Written(it.value, in_file(it.place, file)) for it in found]


def _read_found(reader: Reader, file: str) -> bytes:
    """Read a file that the command line does not name, and that therefore is no stream."""
    try:
        input_files.require_regular(file)
    except OSError as error:
        raise Failure(f"read {file}: {error.strerror}") from error
    return reader.read(file)
