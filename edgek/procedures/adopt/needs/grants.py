"""Finds the grants that a project needs, and the paths that none can open. Gives the grants."""

from __future__ import annotations

import os
import pwd
import shlex
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from attrs import evolve

from edgek.api.document import Doc
from edgek.api.grant import host_command
from edgek.api.podspec.options import ON_EVERY_HOST
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.errors import FieldError
from edgek.host.install.system import TEST, USER, InstallError
from edgek.host.mounts import folders
from edgek.procedures.adopt.common import cluster, messages
from edgek.procedures.adopt.needs import volumes
from edgek.procedures.adopt.project.plan import ProjectPlan
from edgek.procedures.docker.docker import Container
from edgek.procedures.manifests import closed_mounts
from edgek.procedures.manifests.survey import folder_arguments
from edgek.projects.compose.draft import dns_name
from edgek.projects.compose.host import FILE, SPECIAL, Host, Ungranted

MEASURE_S = 10.0  # for one folder, which may be a media library
GRANT_S = 30.0  # for the agent to publish a grant


def find(plan: ProjectPlan) -> list[Doc]:
    """Add the grants that the project needs to the plan.

    Return the objects as they will be once the grants are given."""
    from edgek.host.install.grants import ledger
    from edgek.procedures.adopt.needs import firewall  # These load only on Linux.
    from edgek.procedures.doctor import platform

    host = cluster.host(plan.record.namespace)
    warnings = [it for it in plan.source.project.warnings if not _is_about_build(it)]
    ungranted = Ungranted()
    lacks = cluster.apply(plan.objects(host, ungranted=ungranted), dryRun=True, plan=True)["lacks"]
    needed = list(ungranted.lacking)
    services = plan.source.project.doc["services"]
    for path, writes in sorted({bind for each in services for bind in plan.binds(each).items()}):
        with plan.checking():
            _check_bind(plan, host, ungranted, path, writes=writes)
    for top in ungranted.lacking:
        with plan.checking():
            _add_folder_grant(plan, Path(top), is_needed=top in needed)
    plan.doubts += map(str, platform.check_labels(plan.folders))
    if ledger.lacks_docker():
        plan.grants.append(host_command("docker"))
    with plan.checking():
        firewall.add_to(plan)
    for lack in (lack for lack in lacks if lack["command"] not in plan.grants):
        if _had_in_docker(shlex.split(lack["command"]), plan.source.containers):
            plan.grants.append(lack["command"])
        elif lack["blocks"] and not folder_arguments(lack):
            hint = f"run this first: {lack['command']}"
            plan.problems.append(Failure(f"it needs {lack['what']}", hint))
    host = evolve(
        host, claims={*host.claims, *_external(plan)}, granted=(*host.granted, *ungranted.lacking)
    )
    docs = plan.objects(host, warnings)
    plan.notes += dict.fromkeys(map(str, warnings))
    return docs


def _is_about_build(warning: FieldError) -> bool:
    """Return whether a warning is the one for a service's `build`, whose image is copied."""
    return warning.path.startswith("services") and warning.path.endswith(".build")


def _check_bind(
    plan: ProjectPlan, host: Host, ungranted: Ungranted, path: str, *, writes: bool
) -> None:
    """Note the grant that a mounted path needs. Raises Failure if pods could not use the path."""
    if host.kind(path) == SPECIAL or not os.path.exists(path):
        return
    top = os.path.dirname(path) if host.kind(path) == FILE else path
    closed = closed_mounts.check(Path(path), "A service", writes=False)
    if (writes or closed) and not host.keeps_owners(path):
        ungranted.add_folder(top)
    is_grantable = folders.is_personal(Path(top))
    if is_grantable or (writes and top == path):
        plan.folders[path] = volumes.size(path, MEASURE_S)
    if is_grantable or host.keeps_owners(path) or ON_EVERY_HOST.match(path):
        return
    hint = "stop the project, move that into the project's folder, and start it with the new path"
    if not _edgek_may("-r", path):
        hint += "; or leave its service out with --without"
        raise Failure(f"{path} cannot be granted, and edgek may not read it", hint)
    if writes and is_data(path) and not _edgek_may("-w", path):
        hint = f"if no service writes there, add `:ro` to the mount; otherwise {hint}"
        raise Failure(f"{path} cannot be granted, and edgek may not write there", hint)
    if closed:
        plan.notes.append(closed.without_grant())


def is_data(path: str) -> bool:
    """Return whether a service that may write to a mounted path is expected to.

    The system's files, and folders of sockets, are often mounted without `:ro`."""
    if os.path.isfile(path):
        return folders.is_personal(Path(path).parent)
    is_running_system = path.startswith("/run/") and not folders.is_personal(Path(path))
    return os.path.isdir(path) and not is_running_system and not ON_EVERY_HOST.match(path)


def _edgek_may(test: str, path: str) -> bool:
    """Return whether `test` succeeds for a path as the user edgek, who is root in containers."""
    gid = pwd.getpwnam(USER).pw_gid
    groups = os.getgrouplist(USER, gid)
    done = subprocess.run([*TEST, test, path], user=USER, group=gid, extra_groups=groups)
    return done.returncode == 0


def _external(plan: ProjectPlan) -> Iterator[str]:
    """Yield the claim name of each external volume. Only copying the volume creates that claim."""
    for key, volume in plan.source.project.doc["volumes"].items():
        if volume.get("external"):
            yield dns_name(volume.get("name") or key)


def _add_folder_grant(plan: ProjectPlan, path: Path, *, is_needed: bool) -> None:
    """Add the command that grants a folder to the plan, with any doubt about that grant.

    A folder outside the project's is shared with the host, so it must keep its hard links. That
    takes --trust-edgek, which leaves it as it is under Docker, also after --undo."""
    from edgek.host.install.grants import bindfs, folder, ledger

    granted = [entry.grant for entry in ledger.recorded() if not entry.pending]
    command = folders.command(path, keep_owners=True)
    is_shared = not path.is_relative_to(os.path.realpath(plan.record.folder))
    try:
        wanted = folder.describe_keeping(path, granted)
        if places := ", ".join(map(str, folder.needing_bindfs(wanted))):
            installs = "" if bindfs.is_installed() else " The grant installs that package."
            plan.notes.append(f"The ids in {places} are mapped by bindfs.{installs}")
        folder.TYPE.check(wanted.grant(), granted)
    except folder.Exposed as risk:
        if plan.source.stack and plan.source.stack.closes(path):
            plan.grants.append(command)
            return
        text = str(risk)
        if risk.closable:
            closable = shlex.quote(str(risk.closable))
            text += f" To prevent that, first run `sudo chmod o= {closable}`."
        (plan.notes if is_shared and not risk.closable else plan.doubts).append(text)
        command += " --trust-edgek"
    except InstallError as error:
        if is_needed:
            raise Failure(f"{path} cannot be granted: {error}") from None
        plan.doubts.append(f"Its services may be unable to use {path}. {error}")
        return
    else:
        if is_shared:
            plan.notes.append(f"As under Docker, hard links and setuid files work in {path}.")
            command += " --trust-edgek"
    plan.grants.append(command)


def _had_in_docker(words: Sequence[str], kept: Sequence[Container]) -> bool:
    """Return whether one of Docker's containers already had what the command `words` grants.

    Only the grants host-network, host-pid, privileged and device count. Any other command gives
    False, since root does not give a grant merely because the agent asks for it."""
    for config in (each.doc["HostConfig"] for each in kept):
        match words:
            case ["sudo", "edgek", "host", "host-network", *_] if config["NetworkMode"] == "host":
                return True
            case ["sudo", "edgek", "host", "host-pid"] if config["PidMode"] == "host":
                return True
            case ["sudo", "edgek", "host", "privileged"] if config["Privileged"]:
                return True
            case ["sudo", "edgek", "host", "device", path]:
                if any(device["PathOnHost"] == path for device in config["Devices"] or ()):
                    return True
    return False


def give(plan: ProjectPlan, given: set[str], said: set[str], console: Console) -> None:
    """Run the plan's grant commands that are not among those `given`, and add them there. Wait
    until the agent has taken up the granted folders. `said` has the lines printed so far."""
    granted = []
    for command in plan.grants:
        words = shlex.split(command)[2:]
        if command not in given:
            messages.say(console, plan.record.project, command)
            if _run([sys.executable, "-I", "-m", "edgek.cli.main", *words], said, console):
                raise Failure("it lacks a grant", f"when `{command}` has worked, adopt it again")
            given.add(command)
        if words[1] == "folder":
            granted += words[2:3]
    cluster.wait(
        lambda: all(map(cluster.host(plan.record.namespace).keeps_owners, granted)),
        GRANT_S,
        Failure("the agent has not taken up the grants", "see `sudo edgek doctor`"),
    )


def _run(argv: Sequence[str], said: set[str], console: Console) -> int:
    """Run a grant's command, print what is new in its output, and return its exit code."""
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True, errors="replace") as process:
        for line in process.stdout or ():
            if line not in said and not line.startswith("Granted: "):  # That repeats the command.
                console.say(f"  {line.rstrip()}")
            said.add(line)
    return process.returncode
