"""Relates a project to the volumes that Docker has or would have for it."""

from __future__ import annotations

import os
import shlex
from collections.abc import Collection, Iterable, Mapping

from edgek.api.document import Doc
from edgek.api.files.documents import invalid
from edgek.api.stored import data_switch
from edgek.errors import Invalid
from edgek.projects.compose.host import Host
from edgek.projects.compose.names import dns_name, files_in
from edgek.projects.compose.project import Project
from edgek.util.classes import evolve

SWITCH_FLAG = "--switch-data"
_OF_LOGIN = ("HOME", "USER", "LOGNAME", "PWD")  # `edgek adopt` finds these by itself.


def volume_name(project: str, key: str, volume: Doc) -> str:
    """Return Docker's name for an entry of a project's `volumes`."""
    return str(volume.get("name") or (key if volume.get("external") else f"{project}_{key}"))


def new_claims(project: Project, services: Iterable[str], host: Host) -> dict[str, str]:
    """Return the claims for named volumes that these services need and the project does not have
    yet, each by the name that its volume has in Docker."""
    mounts = (m for key in services for m in project.doc["services"][key].get("volumes", ()))
    keys = (mount.get("source") for mount in mounts if mount["type"] == "volume")
    found = {}
    for key in filter(None, keys):
        volume = project.doc["volumes"][key]
        name = volume_name(project.name, key, volume)
        claim = dns_name(volume.get("name") or key)
        is_default = name == f"{project.name}_{key}"
        exists = claim in host.claims or (is_default and dns_name(key) in host.claims)
        if is_directory(volume) and not exists:
            found[name] = claim
    return found


def is_directory(volume: Doc) -> bool:
    """Return whether an entry of `volumes` has its data in a directory of Docker's own."""
    return "device" not in (volume.get("driver_opts") or ())


def is_new(host: Host) -> bool:
    """Return whether edgek has nothing of a project."""
    return not (host.claims or host.runs or host.services)


def can_adopt(project: Project, host: Host) -> bool:
    """Return whether `edgek adopt` can take a project by its folder alone."""
    folder = os.path.abspath(project.folder)
    is_in_folder = os.path.dirname(os.path.abspath(project.file)) == folder
    return is_new(host) and is_in_folder and os.path.isfile(project.file)


def half_adopted(project: Project, host: Host) -> tuple[str, str]:
    """Say that a take-over has left claims with a part of the data, and how to discard those."""
    delete = ["edgek", "delete", "pvc", "-n", dns_name(project.name), *host.half_adopted]
    fact = f"`edgek adopt` has not finished copying Docker's data to {', '.join(host.half_adopted)}"
    return fact, f"discard that copy with `{shlex.join(delete)}`"


def refuse_empty_start(project: Project, host: Host, volumes: Mapping[str, str]) -> None:
    """Raise Invalid if a source would start a project without one of these volumes of Docker's.

    `volumes` has their directories by name."""
    if volumes and host.half_adopted:
        fact, remedy = half_adopted(project, host)
        hint = f"run `sudo edgek adopt` for it again, or {remedy}; then touch or sync the file"
        raise _waiting(project, fact, hint)
    needed = new_claims(project, project.doc["services"], host)
    left = {name: claim for name, claim in needed.items() if name in volumes}
    if not left:
        return
    keep = f"sudo COMPOSE_PROJECT_NAME={project.name} edgek adopt ."
    if not is_new(host):
        keep = " && ".join(import_command(volumes[name], left[name], project) for name in left)
    empty = shlex.join(
        ["sudo", "edgek", "apply", "-f", ".", "-p", project.name, *switch_words(left)]
    )
    message = f"the project would start without the data in Docker's {', '.join(left)}"
    hint = (
        f"in the folder from which Docker ran it, run `{keep}` to keep that data, "
        f"or `{empty}` to start empty; then touch or sync the file"
    )
    raise _waiting(project, message, hint)


def _waiting(project: Project, message: str, hint: str) -> Invalid:
    """Return an error whose code tells `edgek status` that nothing is wrong with the file."""
    error = evolve(project.error("volumes", message, hint), code=data_switch.IN_DOCKER)
    return invalid([error], project.file)


def switch(volume: str, claim: str) -> str:
    """Return the value of SWITCH_FLAG that accepts to start a claim without Docker's volume."""
    return f"docker:{volume}={claim}"


def switch_words(claims: Mapping[str, str]) -> list[str]:
    """Return the options that accept to start without these volumes."""
    return [word for pair in claims.items() for word in (SWITCH_FLAG, switch(*pair))]


def adopt_command(project: Project, flags: Collection[str] = ()) -> str:
    """Return the `edgek adopt` that reads the same files as the project was read from.

    Without containers, Docker's own variables are all that tells it which those are."""
    folder = os.path.abspath(project.folder)
    files = [os.path.relpath(file, folder) for file in project.options["filename"]]
    is_usual = files == files_in(os.listdir(folder))
    is_usual = is_usual and project.name == os.path.basename(folder)
    chosen = {
        "COMPOSE_PROJECT_NAME": "" if is_usual else project.name,
        "COMPOSE_FILE": "" if is_usual else ":".join(files),
        "COMPOSE_PROFILES": ",".join(project.options["profile"]),
        "COMPOSE_ENV_FILES": ",".join(map(os.path.abspath, project.options["env-file"])),
    }
    settings = [f"{key}={shlex.quote(value)}" for key, value in chosen.items() if value]
    passed = sorted(project.variables.difference(_OF_LOGIN, chosen))  # They may be passwords.
    words = [*as_root(passed), *settings, "edgek", "adopt", *flags, shlex.quote(folder)]
    return " ".join(words)


def import_command(directory: str, claim: str, project: Project) -> str:
    """Return the command that fills a new claim from the directory of Docker's volume."""
    pack = [*as_root(), "tar", "--numeric-owner", "-cC", directory, "."]
    fill = [*as_root(), "edgek", "volume", "import", claim, "-", "-n", dns_name(project.name)]
    return f"{shlex.join(pack)} | {shlex.join(fill)}"


def as_root(variables: Collection[str] = ()) -> list[str]:
    """Return the words with which this user begins a command of root's that gets the variables."""
    if os.geteuid() == 0 and "SUDO_USER" not in os.environ:
        return []
    return ["sudo", f"--preserve-env={','.join(variables)}"] if variables else ["sudo"]
