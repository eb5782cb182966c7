"""Reads a project's files as `docker compose up` did, going by what its containers say."""

from __future__ import annotations

import os
import pwd
import shlex
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial

from edgek.api.stored.project_record import NO_PROFILE
from edgek.client.failure import Failure
from edgek.procedures.adopt.project import compare, images
from edgek.procedures.adopt.project.portainer import Stack
from edgek.procedures.docker.docker import Container
from edgek.projects.compose.names import files_in
from edgek.projects.compose.project import Project
from edgek.projects.compose.reading import loading, selection
from edgek.sources.tree import Tree
from edgek.util.classes import frozen

_OF_LOGIN = ("HOME", "USER", "LOGNAME", "PWD")
_SHOWN = (
    *_OF_LOGIN,
    "COMPOSE_PROJECT_NAME",
    "COMPOSE_FILE",
    "COMPOSE_PROFILES",
    "COMPOSE_ENV_FILES",
)


@frozen
class ProjectSource:
    project: Project
    containers: list[Container]  # of the services that edgek is to run
    left_out: list[str]
    differences: list[str]
    command: str  # applies the project in the same way
    stack: Stack | None  # It has yet to write the files, if they are Portainer's.


def read(
    newest: Container,
    found: Sequence[Container],
    running: Collection[str],
    stack: Stack | None,
    name: str,
    without: Collection[str],
) -> ProjectSource:
    """Load a project with the variables of the login that best explains its containers.

    Raises Invalid or Failure."""
    files = newest.paths("project.config_files")
    missing = [file for file in files if not os.path.isfile(file)]
    if stack is None and (missing or not files):
        what = f"its file {missing[0]} is gone" if files else "Docker does not know its files"
        raise Failure(what, "run `docker compose up -d --force-recreate` in its folder first")
    # A stack's own USER or HOME wins, since Portainer has no login.
    own = {key: stack.known[key] for key in stack.known.keys() & {"HOME", "USER"}} if stack else {}
    tries = [
        _read(
            newest, found, running, stack, name, without, variables_of(login, newest.folder) | own
        )
        for login in logins(0 if stack else os.stat(newest.folder).st_uid)
    ]
    return min(tries, key=lambda source: len(source.differences))


def logins(owner: int) -> list[pwd.struct_passwd]:
    """Return who may have started the project, which decides what `~` means."""
    found = []
    for uid in dict.fromkeys((int(os.environ.get("SUDO_UID", 0)), owner, 0)):
        with suppress(KeyError):
            found.append(pwd.getpwuid(uid))
    return found


def variables_of(login: pwd.struct_passwd, folder: str) -> dict[str, str]:
    """Return this process's environment, with HOME, USER and LOGNAME set for the login, and PWD set
    to the project's folder."""
    values = login.pw_dir, login.pw_name, login.pw_name, folder
    return {**os.environ, **dict(zip(_OF_LOGIN, values, strict=True))}


def _read(
    newest: Container,
    found: Sequence[Container],
    running: Collection[str],
    stack: Stack | None,
    name: str,
    without: Collection[str],
    variables: Mapping[str, str],
) -> ProjectSource:
    """Load a project with one set of variables, and compare it with its containers."""
    files = newest.paths("project.config_files")
    env_files = newest.paths("project.environment_file")
    tree = stack.tree() if stack else Tree()
    usual, defined = loading.outline(files, tree, variables, env_files)
    load = partial(loading.load, files, tree, variables, name=name, env_files=env_files)
    # A service that has ended runs again only if another waits for that, as with `up`.
    awaited = {each for service in defined.keys() & running for each in defined[service].awaits}
    chosen = defined.keys() & {c.service for c in found} & {*running, *awaited} - {*without}
    profile_lists = (defined[service].profiles for service in chosen)
    profiles = sorted({min(names) for names in profile_lists if names})
    left_out = sorted(
        service
        for service, (its, _) in defined.items()
        if service not in chosen and (not its or {*its} & {*profiles} or service in running)
    )
    project = load(profiles=profiles or [NO_PROFILE], without=left_out)
    kept = [container for container in found if container.service in chosen]
    configs = {id: about["Config"] or {} for id, about in images.describe(kept).items()}
    differences = [
        f"{container.service}: {text}"
        for container in kept
        for text in compare.differences(project, container, configs[container.doc["Image"]])
    ]
    differences += (f"{each}: it is not in the files" for each in {*running} - {*defined, *without})
    again = command(project, usual, profiles, variables, tree)
    return ProjectSource(project, kept, left_out, list(dict.fromkeys(differences)), again, stack)


def command(
    project: Project,
    usual_name: str,
    profiles: Sequence[str],
    variables: Mapping[str, str],
    tree: Tree,
) -> str:
    """Return the command that applies a project as it was loaded."""
    files = list(project.options["filename"])
    env_files = list(project.options["env-file"])
    left_out = list(project.options["without"])
    folder = os.path.dirname(files[0])
    present = [os.path.join(folder, each) for each in files_in(tree.names(folder) or ())]
    request = selection.ReadRequest(present, env_files, folder)
    has_usual_files = files == selection.files_for(request, tree, variables)
    folder_flag = "-f" if left_out else "--project-directory"
    flags = {folder_flag: [folder]} if has_usual_files else {"-f": files}
    flags |= {
        "-p": [] if project.name == usual_name else [project.name],
        "--profile": list(profiles),
        "--without": left_out,
        "--env-file": [file for file in env_files if env_files != [f"{folder}/.env"]],
    }
    words = (word for flag, values in flags.items() for value in values for word in (flag, value))
    given = (  # Another variable may hold a password.
        f"{key}={shlex.quote(variables[key])}" if key in _SHOWN else f'{key}="${key}"'
        for key in sorted(project.variables)
    )
    # Only `apply` has --without.
    arguments = ["apply", *words] if left_out else ["compose", *words, "up", "-d"]
    return " ".join(("sudo", *given, "edgek", shlex.join(arguments)))
