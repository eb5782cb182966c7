"""`edgek compose run`: reads its flags, and prepares the project for a one-off container."""

from __future__ import annotations

import os
import re
import secrets
import shlex
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.compose import flags
from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.programs.exec import ServiceCommand, program_of, program_options
from edgek.cli.containers.exec import Program, variables
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.projects.compose.names import dns_name

if TYPE_CHECKING:
    from edgek.procedures.up.command import Command
    from edgek.projects.compose.one_off import Mount, OneOffRequest
    from edgek.projects.compose.project import Project

_IN_FILE = "give the service `{}` in an override file"


@click.command(
    cls=ServiceCommand,
    epilog=options.examples("""
edgek compose run --rm web createsuperuser
edgek compose run --rm --no-deps --entrypoint sh web
edgek compose run --rm -T web export > export.json
"""),
)
@click.option("--rm", is_flag=True, help="Remove the container when it has ended.")
@program_options
@click.option("--entrypoint", metavar="COMMAND", help="Replace the entrypoint.")
@click.option("--name", metavar="NAME", help="Name the container.")
@click.option("--no-deps", is_flag=True, help="Start no other services.")
@click.option("-v", "--volume", multiple=True, metavar="SOURCE:PATH", help="Add a mount.")
@click.option("-p", "--publish", multiple=True, metavar="PORT:PORT", help="Publish a port.")
@click.option("-P", "--service-ports", is_flag=True, help="Publish the service's ports.")
@click.option("--build", is_flag=True, help="Build the image first.")
@click.option(
    "--pull",
    type=click.Choice(["always", "missing", "never", "policy"]),
    default="policy",
    metavar="WHEN",
    help="Pull the image: always, missing or never.",
)
@click.option("--remove-orphans", is_flag=True, help="Remove services that left the file.")
@click.option("-q", "--quiet", is_flag=True, help="Print no progress.")
@click.option("--quiet-pull", is_flag=True, hidden=True)
@click.option("--quiet-build", is_flag=True, hidden=True)
@flags.yes
@options.switch_data_option
@flags.trust_files
@flags.harmless("-l", "--label", takes_value=True)
@flags.refused("--cap-add", takes_value=True, hint=_IN_FILE.format("cap_add"))
@flags.refused("--cap-drop", takes_value=True, hint=_IN_FILE.format("cap_drop"))
@flags.refused("--env-from-file", takes_value=True, hint=_IN_FILE.format("env_file"))
@flags.refused("--use-aliases", hint="peers reach only the service itself, so use `exec`")
@click.argument("argv", metavar="[COMMAND]...", nargs=-1)
@click.pass_obj
def run(context: ComposeContext, /, service: str, **given: Any) -> None:
    """Run a command in a new container of a service, and exit with its exit code.

    The container has the service's volumes and networks and the image that `up` would use, but gets
    none of its traffic. It goes on if this command is lost, and never runs twice.

    An image that is new to the data first waits for a restore point. The container ends when the
    project's data is put back or moved, when the project stops for a restore point and the
    container has a volume, and at a reboot. It may then be removed with its log. Otherwise it stays
    until `rm` or `down`, and `edgek logs -n PROJECT NAME` has its output. Without a terminal,
    Ctrl-C sends it SIGINT, and the third one kills it. A restore point that only freezes the
    project freezes the container too, which then goes on.

    Unlike in Docker, it shares the service's anonymous volumes. -v needs a grant for a folder,
    -d prints a name, and --label is ignored.
    """
    from edgek.cli.compose.images import pull
    from edgek.cli.compose.programs import one_off_pod
    from edgek.errors import BadRequest
    from edgek.procedures.manifests import one_project
    from edgek.projects.compose import one_off

    context.is_quiet |= given["quiet"]
    choice = context.choice([service])._replace(no_deps=given["no_deps"])
    project = one_project.load(choice)
    program = program_of(given | {"env": context.with_values(given["env"])})
    request = _request(context, project, service, program, given)
    up = _prepare_project(context, project, service, given)
    try:
        objects = one_off.make(request, [it.doc for it in one_project.stated(choice, project)])
    except BadRequest as error:
        raise Failure(error.message, error.hint) from None
    _require_claims(context, request.mounts)
    _offer_folders(up, request.mounts)
    pull.pin_images(context, request.service, objects.pod)
    sys.exit(one_off_pod.run(context, objects, program, remove=request.remove))


def _prepare_project(
    context: ComposeContext, project: Project, service: str, given: Doc
) -> Command:
    """Start the service's dependencies, and provide its image, volumes and networks."""
    from edgek.cli.compose.starting.applying import ServiceApply
    from edgek.cli.compose.waiting import StartWait
    from edgek.procedures.up.command import Flags

    active = project.doc["services"]
    depends_on = {} if given["no_deps"] else active[service].get("depends_on", {})
    needed = [name for name in depends_on if name in active]
    plan = Flags(
        no_deps=given["no_deps"],
        remove_orphans=given["remove_orphans"],
        pull=None if given["pull"] == "policy" else given["pull"],
        build=given["build"] or None,
        quiet_pull=given["quiet_pull"] or given["quiet"],
        quiet_build=given["quiet_build"] or given["quiet"],
        yes=given["yes"],
        switch_data=given["switch_data"],
    )
    chosen = ServiceApply(context, needed, plan, data_for=[service])
    running = chosen.apply()
    healthy = [name for name in needed if depends_on[name]["condition"] != "service_started"]
    StartWait(context, chosen.names, healthy=healthy, running=running).run()
    return chosen.command


def _request(
    context: ComposeContext, project: Project, service: str, program: Program, given: Doc
) -> OneOffRequest:
    """Return what the flags ask of the one-off. Raises Failure if they cannot be followed."""
    from edgek.projects.compose.one_off import OneOffRequest

    _check(project, service, program, given)
    try:
        entrypoint = None if given["entrypoint"] is None else shlex.split(given["entrypoint"])
    except ValueError as error:
        raise Failure(f"--entrypoint: {error}") from None
    if entrypoint == [] and not program.argv:
        raise Failure("an empty entrypoint needs a command", f"add one after {service}")
    if (
        entrypoint is None
        and program.argv
        and project.doc["services"][service].get("entrypoint") == []
    ):
        entrypoint = []
    mounts = [_mount(project, text) for text in given["volume"]]
    id = secrets.token_hex(4)
    return OneOffRequest(
        service=dns_name(service),
        name=dns_name(given["name"] or f"{context.name}-{service}-run-{id}"),
        id=id,
        argv=program.argv,
        entrypoint=entrypoint,
        user=program.user,
        workdir=program.workdir,
        variables=variables(program.env),
        stdin=program.stdin or (program.detach and given["interactive"]),  # for a waiting shell
        tty=program.tty,
        remove=given["rm"],
        no_deps=given["no_deps"],
        mounts=mounts,
        node=_node_for(mounts),
        service_ports=given["service_ports"],
        ports=[port for text in given["publish"] for port in _ports(text)],
    )


def _check(project: Project, service: str, program: Program, given: Doc) -> None:
    """Raise Failure for a service or flags with which no one-off can run."""
    if re.match("service:|container:", project.doc["services"][service].get("network_mode", "")):
        message = f"a new container cannot join the network that {service} shares"
        raise Failure(message, f"use `edgek compose exec {service} COMMAND`")
    if given["service_ports"] and given["publish"]:
        raise Failure("--service-ports cannot be combined with --publish")
    if program.workdir and not program.workdir.startswith("/"):
        raise Failure(f"--workdir: expected an absolute path, got {program.workdir}")
    if program.user and not re.fullmatch(r"[\w.-]+(:[\w.-]+)?", program.user):
        raise Failure(f"--user: expected USER or USER:GROUP, got {program.user}")


def _mount(project: Project, text: str) -> Mount:
    """Parse the value of --volume. Raises Failure."""
    from edgek.projects.compose.one_off import Mount
    from edgek.projects.compose.reading import forms

    try:
        mount = forms.short_volume(text)
    except ValueError as error:
        raise Failure(f"--volume: {error.args[0]}", *error.args[1:]) from None
    name = mount["source"]
    source: Doc = {"emptyDir": {}}
    if mount["type"] == "bind":
        source = {"hostPath": {"path": os.path.realpath(os.path.expanduser(name))}}
    elif name:
        declared = project.doc.get("volumes", {})
        key = name if name in declared else name.removeprefix(f"{project.name}_")
        claim = dns_name((declared.get(key) or {}).get("name") or key)
        source = {"persistentVolumeClaim": {"claimName": claim}}
    return Mount(source=source, target=mount["target"], read_only=bool(mount.get("read_only")))


def _node_for(mounts: Sequence[Mount]) -> str:
    """Return this node if a mount has a host path, and otherwise "". Raises Failure."""
    from edgek.procedures.manifests.compose import local_node

    if not any("hostPath" in mount.source for mount in mounts):
        return ""
    if not local_node():
        message = "--volume cannot mount a path of this machine on another"
        raise Failure(message, "run the command on the service's host")
    return local_node()


def _require_claims(context: ComposeContext, mounts: Sequence[Mount]) -> None:
    """Raise Failure if --volume names a volume that the project does not have."""
    for claim in filter(None, (mount.source.get("persistentVolumeClaim") for mount in mounts)):
        name = claim["claimName"]
        if not context.client.exists(kinds.find("pvc").path(context.namespace, name)):
            hint = "give it to a service in the file, and run `edgek compose create`"
            raise Failure(f"--volume: the project has no volume {name}", hint)


def _offer_folders(up: Command, mounts: Sequence[Mount]) -> None:
    """Create the missing folders of --volume, as Docker does, and offer the grants they lack."""
    from edgek.procedures.hosts import local_files
    from edgek.procedures.up import grants
    from edgek.projects.compose.host import Ungranted

    ungranted = Ungranted()
    for source in filter(None, (mount.source.get("hostPath") for mount in mounts)):
        path = source["path"]
        if not os.path.exists(path):
            with suppress(OSError):  # The agent will say what it lacks.
                local_files.make_folders(path)
        if os.path.isdir(path) and not up.host.keeps_owners(path):
            ungranted.add_folder(path)
    if ungranted.lacking:
        up.reader.ungranted[up.namespace] = ungranted
        lacking = grants.show(up, [])
        if not up.dry_run:
            grants.provide(up, lacking, agreed=grants.agree(up, lacking, required=True))


def _ports(text: str) -> list[Doc]:
    """Parse the value of --publish into a container's ports. Raises Failure."""
    from edgek.projects.compose.reading import forms

    ports = []
    try:
        for long in forms.short_ports(text):
            if not long["published"]:
                raise ValueError("name the host's port too, as in 8080:80")
            port = {
                "containerPort": long["target"],
                "hostPort": forms.port(long["published"]),
                "protocol": forms.protocol(long["protocol"] or "tcp").upper(),
            }
            if long["host_ip"] not in (None, "0.0.0.0", "::"):
                port["hostIP"] = long["host_ip"]
            ports.append(port)
    except ValueError as error:
        raise Failure(f"--publish: {error.args[0]}", *error.args[1:]) from None
    return ports
