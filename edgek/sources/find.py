"""Chooses what is read of a folder or a tree. The parts of a project are never chosen."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from edgek.api.files.documents import plain, tolerate_duplicates
from edgek.errors import FieldError, Invalid
from edgek.projects.compose.names import VARIABLE_PREFIX, files_in, is_compose, is_compose_name
from edgek.sources.tree import Tree, kustomization_in

SUFFIXES = (".yaml", ".yml", ".json")
OVERLAY = "overlay.yaml"  # as edgek.api.files.overlay.FILE


class Environment(NamedTuple):
    """What decides whether COMPOSE_FILE makes a folder a project. See `objects.Options`."""

    variables: Mapping[str, str] = {}
    env_files: Sequence[str] = ()


def compose_files_in(folder: str) -> list[str]:
    return [os.path.normpath(os.path.join(folder, name)) for name in files_in(os.listdir(folder))]


def units(
    folder: str,
    tree: Tree,
    warnings: list[FieldError],
    *,
    recursive: bool,
    environment: Environment | None = None,
) -> list[str]:
    """The files to read, and the folders that are a kustomization or a Compose project.

    Raises Invalid or OSError."""
    environment = environment or Environment()
    found = list(_walk(Path(folder), tree, warnings, environment, recursive=recursive))
    used = set()
    for unit in found if len(found) > 1 else ():
        used |= parts(unit, tree)
        if recursive:
            used |= _included(unit, tree, environment)
    return [unit for unit in found if os.path.realpath(unit) not in used]


def parts(unit: str, tree: Tree) -> set[str]:
    """The real paths of the files and bases that the unit uses, if it is a kustomization."""
    if not kustomization_in(unit):
        return set()
    from edgek.sources import kustomize

    return kustomize.parts(unit, tree)


def _included(unit: str, tree: Tree, environment: Environment) -> set[str]:
    """Return the real paths of the files and projects that a Compose project includes."""
    is_folder = os.path.isdir(unit)
    if kustomization_in(unit) or not (is_folder or is_compose_name(os.path.basename(unit))):
        return set()
    from edgek.projects.compose.reading import loading, selection

    files = compose_files_in(unit) if is_folder else [unit]
    request = selection.ReadRequest(files, environment.env_files, unit if is_folder else "")
    included = loading.included_files(request, tree, environment.variables)
    folders = [os.path.dirname(file) for file in included if files_in([os.path.basename(file)])]
    return set(map(os.path.realpath, included + folders)) - {os.path.realpath(unit)}


def _walk(
    folder: Path,
    tree: Tree,
    warnings: list[FieldError],
    environment: Environment,
    *,
    recursive: bool,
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
    usual = [f for f in compose_files_in(str(folder))[:1] if _holds(f, tree) != "manifests"]
    project = bool(usual) or _names_files(folder, tree, warnings, environment, recursive=recursive)
    if project:
        yield str(folder)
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
    for path in sorted(folder.iterdir()) if recursive and not usual else ():
        if path.is_dir() and not path.name.startswith("."):
            if path.is_symlink():
                tree.check(str(path))
                ignore(path, "it is a link to a folder, so name it with -f")
            else:
                yield from _walk(path, tree, warnings, environment, recursive=True)


def _names_files(
    folder: Path,
    tree: Tree,
    warnings: list[FieldError],
    environment: Environment,
    *,
    recursive: bool,
) -> bool:
    """Return whether COMPOSE_FILE makes a project of a folder without a usual Compose file."""
    variables, env_files = environment
    is_given = any(name.startswith(VARIABLE_PREFIX) for name in variables)
    if not (is_given or env_files or os.path.isfile(folder / ".env")):
        return False
    from edgek.projects.compose.reading import selection

    files = selection.files_for(selection.ReadRequest((), env_files, str(folder)), tree, variables)
    if not any(map(os.path.isfile, files)):
        return False
    top, home = Path(os.path.abspath(folder)), Path(os.path.abspath(files[0])).parent
    if selection.FILE in variables and not home.is_relative_to(top):
        return False  # The shell's variable is about another folder.
    if recursive and home != top:  # The walk comes to that folder by itself.
        message = f"is not used for {folder}, because its first file is in another folder"
        warnings.append(FieldError(selection.FILE, message, f"set it in a .env beside {files[0]}"))
        return False
    return True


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
