"""The question before a project starts without the data that Docker has for it."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from edgek.client import caller, destination
from edgek.client.console import Choice, Console, Question, Undecided, decide
from edgek.client.failure import Failure
from edgek.host.facts import docker_volumes
from edgek.procedures.docker import docker
from edgek.projects.compose.data import in_docker
from edgek.projects.compose.host import Host
from edgek.projects.compose.project import Project

ROOTLESS_ROOT = "~/.local/share/docker"
PID_FILES = ("/run/docker.pid", "/var/snap/docker/current/run/docker.pid")
NO_CLAIM = "none"  # for a container's volume that the files do not name
_KEEP = "k"


def ask(
    project: Project,
    services: Iterable[str],
    host_of: Callable[[], Host],
    stated: Collection[str],
    console: Console,
    *,
    yes: bool = False,
    dry_run: bool = False,
) -> None:
    """Return if these services may start. `stated` has the values of --switch-data.

    If a person chooses to keep Docker's data, take the steps for that, and then start this command
    again, because all that it has read is outdated. Raises Undecided."""
    if destination.remote():  # This machine's Docker says nothing about that host.
        return
    asked = question(project, services, host_of, stated, unattended=yes or not console.can_ask)
    if asked is None:
        return
    choice = decide(console, asked, yes=yes, dry_run=dry_run)
    if choice.key == _KEEP:
        steps = choice.command.removesuffix(f" && {caller.current.again()}")
        if subprocess.run(["bash", "-o", "pipefail", "-c", steps]).returncode:
            raise Undecided("Docker's data was not taken over")
        sys.stdout.flush()
        os.execv(sys.executable, sys.orig_argv)


def question(
    project: Project,
    services: Iterable[str],
    host_of: Callable[[], Host],
    stated: Collection[str],
    *,
    unattended: bool,
) -> Question | None:
    """Return what is left to ask. With `unattended`, no step of a choice asks to go on."""
    system, rootless = _of_system(), _of_rootless()
    if system == {} and not rootless:
        return None
    host = host_of()
    flags = ["--yes"] if unattended else []
    if host.half_adopted:
        fact, remedy = in_docker.half_adopted(project, host)
        steps = _adopt_steps(project, docker.in_folder(project.folder, project.name), flags)
        return Question([f"{fact}."], [_keep("finish the take-over", steps)], remedy)
    claims = in_docker.new_claims(project, services, host)
    containers = docker.in_folder(project.folder, project.name) if in_docker.is_new(host) else []
    mounted = sorted({name for each in containers for name in each.volume_names})
    wanted = dict.fromkeys(mounted, NO_CLAIM) | claims
    wanted = {name: to for name, to in wanted.items() if in_docker.switch(name, to) not in stated}
    if not wanted:
        return None
    if system is None:
        return _about_unseen(wanted)
    left = {name: wanted[name] for name in wanted if name in (*mounted, *system, *rootless)}
    if not left:
        return None
    fact = f"Docker has {_named(left)}, and {project.name} would start without that data."
    if not left.keys().isdisjoint(rootless):
        otherwise = "move it from the rootless Docker by hand, as `edgek help adopt` describes"
        return Question([fact], [_start_empty(left)], otherwise)
    if containers or (in_docker.can_adopt(project, host) and shutil.which("docker")):
        text = "take the project over with its data"
        steps = _adopt_steps(project, containers, flags)
    else:
        text = "copy that data, while no container of Docker's uses it"
        steps = [in_docker.import_command(system[name], left[name], project) for name in left]
    return Question([fact], [_keep(text, steps), _start_empty(left)])


def _of_system() -> dict[str, str] | None:
    """Return the directories of the system's Docker's volumes by name, or None if this user has no
    way to find out."""
    if docker.may_ask():
        with suppress(Failure, OSError):  # It is stopped.
            return docker.volume_directories()
    try:
        return docker_volumes.read()
    except OSError:
        return docker_volumes.listed()


def _of_rootless() -> dict[str, str]:
    """Return the same for the rootless Docker of the user who has typed the command."""
    root = ROOTLESS_ROOT.replace("~", f"~{os.environ.get('SUDO_USER', '')}")
    with suppress(OSError):
        return docker_volumes.in_root(os.path.expanduser(root))
    return {}


def _about_unseen(claims: Mapping[str, str]) -> Question:
    fact = f"Docker may have {_named(claims)}, and this user cannot read Docker's directory."
    as_root = "sudo " + caller.current.again().removeprefix("sudo ")
    return Question([fact], [_start_empty(claims)], f"look as root, with `{as_root}`")


def _adopt_steps(
    project: Project, containers: Sequence[docker.Container], flags: list[str]
) -> list[str]:
    """Return the commands that adopt a project, which may have these containers in Docker."""
    sudo = in_docker.as_root()
    if containers:
        return [shlex.join([*sudo, "edgek", "adopt", *flags, containers[0].project])]
    is_running = any(Path(file).exists() for file in PID_FILES)
    start = [] if is_running else [shlex.join([*sudo, "systemctl", "start", "docker"])]
    return [*start, in_docker.adopt_command(project, flags)]


def _keep(text: str, steps: Sequence[str]) -> Choice:
    return Choice(_KEEP, text, " && ".join([*steps, caller.current.again()]))


def _start_empty(claims: Mapping[str, str]) -> Choice:
    command = caller.current.again(*in_docker.switch_words(claims))
    return Choice("e", "start empty, and leave Docker's data where it is", command)


def _named(volumes: Collection[str]) -> str:
    return f"the volume{'s' if len(volumes) > 1 else ''} {', '.join(volumes)}"
