"""Finds the project that a command line means: by its name, or by the current folder."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import click

from edgek.api.answers.projects import ListedProject
from edgek.cli.options import F
from edgek.client import destination
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import projects
from edgek.procedures.manifests import locating
from edgek.projects.compose.names import dns_name, project_name

_NAME_IT = "name the project; `edgek project list` lists them"


class Named(NamedTuple):
    project: str
    points: Sequence[str]


def namespace_option(command: F) -> F:
    return click.option(
        "-n",
        "--namespace",
        metavar="NAME",
        default=None,
        shell_complete=complete_projects,
        help="Another way to name the project.",
    )(command)


def project_argument(command: F) -> F:
    argument = click.argument(
        "name", metavar="[PROJECT]", required=False, shell_complete=complete_projects
    )
    return argument(namespace_option(command))


def project(client: Client, name: str | None, namespace: str | None) -> str:
    """Return the project that was named, or else that of the current folder. Raises Failure."""
    given = {word for word in (name, namespace) if word is not None}
    if "" in given or len(given) > 1:  # An unset shell variable must not choose another project.
        raise Failure("expected one name for the project", "give either PROJECT or -n PROJECT")
    if given:
        return given_namespace(given.pop())
    if from_variable := os.environ.get("COMPOSE_PROJECT_NAME"):
        return _namespace_for(from_variable)
    implied = of_folder(Path.cwd(), projects.listed(client))
    implied = implied or os.environ.get("EDGEK_NAMESPACE") or destination.namespace("")
    if not implied:
        raise Failure(f"{Path.cwd()} is not in a project's folder", _NAME_IT)
    return implied


def existing(client: Client, name: str) -> ListedProject:
    """Fetch the project of this name. Raises Failure if the user sees none."""
    for item in projects.listed(client):
        if item["name"] == given_namespace(name):
            return item
    raise missing(name)


def missing(name: str) -> Failure:
    return Failure(f'there is no project "{name}"', "`edgek project list` lists them")


def project_and_points(client: Client, words: Sequence[str], namespace: str | None) -> Named:
    """Split the arguments `[PROJECT] POINT...`. Raises Failure."""
    if not words:
        return Named(project(client, None, namespace), ())
    if given_namespace(words[0]) not in (item["name"] for item in projects.listed(client)):
        with suppress(Failure):  # Without an implied project, the first word must be one.
            return Named(project(client, None, namespace), words)
    return Named(project(client, words[0], namespace), words[1:])


def of_folder(start: Path, listed: Sequence[ListedProject]) -> str:
    """Return the project of the nearest folder from `start` upwards, or "". Raises Failure.

    The folder of a project's last apply counts before any file, which a pod may have written."""
    folders = {item["name"]: item["folder"] for item in listed}
    for folder in (start, *start.parents):
        applied = sorted(name for name in folders if folders[name] == str(folder))
        if len(applied) > 1:
            raise Failure(f"{folder} is the folder of {' and '.join(applied)}", _NAME_IT)
        if applied:
            return applied[0]
        name = _name_in_files(folder)
        if folders.get(name):
            raise Failure(f"{name} was applied from {folders[name]}, not from {folder}", _NAME_IT)
        if name:
            return name
    return ""


def _name_in_files(folder: Path) -> str:
    """Return the name of a folder's Compose project, or "" if the folder has no Compose file."""
    if not locating.usual_files(str(folder)):
        return ""
    if name := locating.usual_name(str(folder)):
        return dns_name(name)
    raise Failure(f"the name of the project in {folder} cannot be read", _NAME_IT)


def given_namespace(word: str) -> str:
    """Return the namespace for a word that is its name, or a Compose project's, as `my_shop`."""
    return dns_name(word) if "_" in word and word == project_name(word) else word


def _namespace_for(compose_name: str) -> str:
    return dns_name(project_name(compose_name))


def complete_projects(_ctx: click.Context, _param: click.Parameter, incomplete: str) -> list[str]:
    with suppress(Failure):
        names = (item["name"] for item in projects.listed(Client()))
        return [name for name in names if name.startswith(incomplete)]
    return []


def complete_points(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Complete the arguments `[PROJECT] POINT...`."""
    typed = ctx.params.get(str(param.name)) or ()
    names = [] if typed else complete_projects(ctx, param, incomplete)
    with suppress(Failure):
        client = Client()
        named = project_and_points(client, typed, ctx.params.get("namespace"))
        names += (point["name"] for point in projects.history(client, named.project)["items"])
    return [name for name in names if name.startswith(incomplete) and name not in typed]
