"""Finds a project that has no containers in Docker, as after `docker compose down`.

Its files then say which images and volumes are its own, as they do for `docker compose up`.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator

from edgek.api.document import Doc
from edgek.client.failure import Failure
from edgek.errors import Invalid
from edgek.procedures.adopt.project import images, source
from edgek.procedures.adopt.project.plan import VolumeMount
from edgek.procedures.docker import docker
from edgek.projects.compose.data import in_docker
from edgek.projects.compose.names import files_in, project_name
from edgek.projects.compose.project import Project
from edgek.projects.compose.reading import loading, selection
from edgek.sources.tree import Tree


def project_in(folder: str) -> str:
    """Return Docker's name for the project in a folder, or "" if that has no Compose files."""
    if not os.path.isdir(folder):
        return ""
    try:
        return _load(folder, "", ()).name
    except Invalid:  # The project's plan says what is wrong, and other projects go on.
        has_files = _usual_files(folder) or selection.FILE in os.environ
        return project_name(os.path.basename(folder)) if has_files else ""


def read(folder: str, name: str, without: Collection[str]) -> source.ProjectSource:
    """Load the project in a folder, which gets this name in edgek. Raises Invalid."""
    usual = _load(folder, "", (), follows_name=False)
    left_out = sorted(usual.defined.intersection(without))
    project = _load(folder, name, left_out)
    command = source.command(
        project, usual.name, project.options["profile"], _variables(folder), Tree()
    )
    return source.ProjectSource(project, [], left_out, [], command, None)


def _load(
    folder: str, name: str, without: Collection[str], *, follows_name: bool = True
) -> Project:
    variables = _variables(folder)
    if not follows_name:
        variables.pop("COMPOSE_PROJECT_NAME", None)
    files = _usual_files(folder)
    return loading.load(files, Tree(), variables, name=name, without=without, folder=folder)


def _usual_files(folder: str) -> list[str]:
    return [os.path.join(folder, name) for name in files_in(os.listdir(folder))]


def _variables(folder: str) -> dict[str, str]:
    """Return the variables of the user who has typed the command."""
    return source.variables_of(source.logins(os.stat(folder).st_uid)[0], folder)


def images_of(project: Project, docker_name: str) -> dict[str, Doc]:
    """Return what Docker says about each service's image. Raises Failure if it lacks one."""
    found = {}
    for key, service in project.doc["services"].items():
        name = service["image"]
        if key in project.built and name == f"{project.name}-{key}".lower():
            name = f"{docker_name}-{key}".lower()
        about = images.find(name)
        if about is None:
            verb = "build" if key in project.built else "pull"
            hint = f"run `docker compose {verb} {key}` in its folder, or add `--without {key}`"
            raise Failure(f"Docker lacks the image {name}", hint)
        found[key] = about
    return found


def volume_mounts(project: Project, docker_name: str) -> Iterator[VolumeMount]:
    """Yield the mounts of volumes that Docker has. Raises Failure if it lacks an external one."""
    present = docker.volume_directories()
    for key, service in project.doc["services"].items():
        for mount in service.get("volumes", ()):
            if mount["type"] != "volume" or not mount.get("source"):
                continue
            volume = project.doc["volumes"][mount["source"]]
            name = in_docker.volume_name(docker_name, mount["source"], volume)
            if name in present:
                yield VolumeMount(key, os.path.normpath(mount["target"]), name)
            elif volume.get("external"):
                hint = "correct its name, or remove `external` to start it empty"
                raise Failure(f"Docker lacks the external volume {name}", hint)


def networks(project: Project) -> set[str]:
    """Return the networks that the project's files share with others by name."""
    declared = project.doc["networks"].items()
    return {it.get("name") or key for key, it in declared if it.get("name") or it.get("external")}
