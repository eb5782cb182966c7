"""Chooses what is read of a folder or a tree. The parts of a project are never chosen."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

from edgek.api.files.documents import plain, tolerate_duplicates
from edgek.compose.names import files_in, is_compose, is_compose_name
from edgek.errors import FieldError, Invalid
from edgek.sources.tree import Tree, kustomization_in

SUFFIXES = (".yaml", ".yml", ".json")
OVERLAY = "overlay.yaml"  # as edgek.api.files.overlay.FILE


def compose_files_in(folder: str) -> list[str]:
    return [os.path.normpath(os.path.join(folder, name)) for name in files_in(os.listdir(folder))]


def units(folder: str, tree: Tree, warnings: list[FieldError], *, recursive: bool) -> list[str]:
    """The files to read, and the folders that are a kustomization or a Compose project.

    Raises Invalid or OSError."""
    found = list(_walk(Path(folder), tree, warnings, recursive=recursive))
    used = {part for unit in found for part in parts(unit, tree)} if found[1:] else set()
    return [unit for unit in found if os.path.realpath(unit) not in used]


def parts(unit: str, tree: Tree) -> set[str]:
    """The real paths of the files and bases that the unit uses, if it is a kustomization."""
    if not kustomization_in(unit):
        return set()
    from edgek.sources import kustomize

    return kustomize.parts(unit, tree)


def _walk(
    folder: Path, tree: Tree, warnings: list[FieldError], *, recursive: bool
) -> Iterator[str]:
    def ignore(path: Path, why: str) -> None:
        warnings.append(FieldError("", f"{path} is ignored: {why}"))

    if kustomization_in(str(folder)):
        yield str(folder)
        return
    if recursive and (folder / "Chart.yaml").exists():
        ignore(folder, "it is a Helm chart, so install it with helm")
        return
    if recursive and (folder / OVERLAY).exists():  # It repeats its base, and may run Python.
        hint = f"name the overlays that you want, as in -k {folder}, and other folders with -f"
        if tree.root:
            raise Invalid(f"the agent does not read the overlay {folder}", hint="use kustomize")
        raise Invalid(f"-R does not choose between the overlay {folder} and its base", hint=hint)
    project = [f for f in compose_files_in(str(folder))[:1] if _holds(f, tree) != "manifests"]
    yield from [str(folder)] * len(project)
    for path in sorted(p for p in folder.iterdir() if not p.is_dir()):
        if path.suffix.lower() == ".txt" and Path(path.stem).suffix.lower() in SUFFIXES:
            ignore(path, f"rename it to {path.stem} if it is a manifest")
        elif path.suffix.lower() not in SUFFIXES or not (tree.root or path.is_file()):
            continue
        elif not (recursive or project):
            yield str(path)
        elif not path.name.startswith("."):
            holds = _holds(str(path), tree)
            if holds == "manifests" or (holds and not project):
                yield str(path)
            elif not project:
                ignore(path, "it has no apiVersion and no kind")
    # The folders of a Compose project hold its configuration and its data.
    for path in sorted(folder.iterdir()) if recursive and not project else ():
        if path.is_dir() and not path.name.startswith("."):
            if path.is_symlink():
                tree.check(str(path))
                ignore(path, "it is a link to a folder, so name it with -f")
            else:
                yield from _walk(path, tree, warnings, recursive=True)


def _holds(file: str, tree: Tree) -> str:
    """ "manifests", "unsure" for what is read unless it lies beside a Compose file, or "".

    A repository also has values, playbooks and dashboards. What cannot be parsed is an error."""
    errors: list[FieldError] = []
    data = tree.needed(file)
    docs = [doc for doc, _ in plain(data, file, errors) if isinstance(doc, dict)]
    tolerate_duplicates(errors, [], file)
    keys = {key for doc in docs for key in doc} & {"apiVersion", "kind"}
    if len(keys) == 2 or (errors and b"apiVersion" in data and b"kind" in data):
        return "manifests"
    # Helm values may have `services` too, so in a tree the name must say that it is Compose.
    compose = is_compose_name(os.path.basename(file)) and any(map(is_compose, docs))
    return "unsure" if keys or errors or compose or not data.strip() else ""
