"""`edgek compose ps`, `ls`, `port`, `images` and `version`."""

from __future__ import annotations

import re
import sys
import time
from collections import Counter
from collections.abc import Iterable, Sequence
from functools import cache
from urllib.parse import urlencode

import click

from edgek import __version__
from edgek.api.document import Doc
from edgek.cli.compose import services
from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.inspect import describing, tables
from edgek.cli.compose.services import Container
from edgek.cli.output.formats import warn
from edgek.client.failure import Failure
from edgek.procedures.manifests import origin
from edgek.projects.compose.names import dns_name
from edgek.util.humanize import binary_size

_STATES = ("paused", "restarting", "removing", "running", "dead", "created", "exited", "unknown")
ALIVE = ("running", "restarting", "unknown")
_PS_COLUMNS = {
    "Name": "NAME",
    "Image": "IMAGE",
    "Command": "COMMAND",
    "Service": "SERVICE",
    "RunningFor": "CREATED",
    "Status": "STATUS",
    "Ports": "PORTS",
}
_LS_COLUMNS = {"Name": "NAME", "Status": "STATUS", "ConfigFiles": "CONFIG FILES"}
_IMAGE_COLUMNS = {
    "ContainerName": "CONTAINER",
    "Repository": "REPOSITORY",
    "Tag": "TAG",
    "Platform": "PLATFORM",
    "ID": "IMAGE ID",
    "Size": "SIZE",
}
_table_or_json = click.option(
    "--format", "form", type=click.Choice(["table", "json"]), default="table", help="The format."
)


@click.command()
@services.arguments
@click.option("-a", "--all", "everything", is_flag=True, help="Also those that do not run.")
@click.option("-q", "--quiet", is_flag=True, help="Print only the IDs.")
@click.option("--services", "only_services", is_flag=True, help="Print only the services.")
@click.option(
    "--status",
    "states",
    metavar="STATE",
    type=click.Choice(_STATES),
    multiple=True,
    help="Only running, restarting, created, exited or unknown ones.",
)
@click.option("--filter", "filters", metavar="status=STATE", multiple=True, help="As --status.")
@click.option("--format", "form", metavar="FORM", default="table", help=tables.HELP)
@click.option("--no-trunc", is_flag=True, help="Do not shorten IDs and commands.")
@click.option("--orphans/--no-orphans", default=True, help="Also services that left the file.")
@click.pass_obj
def ps(
    context: ComposeContext,
    names: tuple[str, ...],
    everything: bool,
    quiet: bool,
    only_services: bool,
    states: tuple[str, ...],
    filters: tuple[str, ...],
    form: str,
    no_trunc: bool,
    orphans: bool,
) -> None:
    """List the project's containers.

    An ID is not Podman's. It changes when the container is replaced, but commands still take the
    earlier one. A container on an unreachable host has the state unknown.

    A stopped service is one line. The command, the ports and the health check are only those of the
    file. A service's containers are numbered by age.
    """
    wanted = [*states, *_filter_values(filters, "status")]
    if not (names or orphans):
        names = tuple(context.load().doc["services"])
    containers = _containers(context, names, with_one_offs=everything or bool(wanted))
    containers = _mark_unreachable(context, containers)
    if wanted or not everything:
        containers = [it for it in containers if it.state in (wanted or ALIVE)]
    if quiet:
        _print_distinct(map(describing.identity, containers))
    elif only_services:
        _print_distinct(container.service for container in containers)
    else:
        containers = _mark_image_checks(context, containers)
        rows = [describing.row(it, context.name, time.time(), whole=no_trunc) for it in containers]
        for container, row in zip(containers, rows, strict=True):
            if form == "table" and not describing.command_of(container):
                row["Command"] = "(the image's)"
        sys.stdout.write(tables.formatted(rows, form, _PS_COLUMNS))


@click.command()
@click.option("-a", "--all", "everything", is_flag=True, help="Also stopped projects.")
@click.option("-q", "--quiet", is_flag=True, help="Print only the names.")
@click.option("--filter", "filters", metavar="name=PATTERN", multiple=True, help="Only these.")
@_table_or_json
@click.pass_obj
def ls(
    context: ComposeContext, everything: bool, quiet: bool, filters: tuple[str, ...], form: str
) -> None:
    """List the Compose projects of all hosts.

    Only an administrator sees their files. A project that `-p my_shop` named is shown as my-shop,
    and both names work.
    """
    try:
        pattern = re.compile("|".join(_filter_values(filters, "name")))
    except re.error as error:
        raise Failure(f"the filter is not a regular expression: {error}") from None
    projects = context.client.get("/apis/edgek.dev/v1/projects")["items"]
    rows = [_project_row(context, project["name"], everything) for project in projects]
    rows = [row for row in rows if row["Status"] and pattern.search(row["Name"])]
    if quiet:
        _print_distinct(row["Name"] for row in rows)
    elif form == "json":
        click.echo(tables.json_text(rows))
    else:
        sys.stdout.write(tables.formatted(rows, form, _LS_COLUMNS))


def _project_row(context: ComposeContext, namespace: str, everything: bool) -> Doc:
    """Describe a project for `ls`. The status is empty if it has no container to count."""
    project = ComposeContext({"project_name": namespace})
    project.client = context.client
    containers = _containers(project, ())
    if containers:
        containers = _mark_unreachable(project, containers)
    states = Counter(container.state for container in containers)
    counted = [state for state in sorted(states) if everything or state in ALIVE]
    record = origin.recorded(context.client, namespace)
    return {
        "Name": record.name,
        "Status": ", ".join(f"{state}({states[state]})" for state in counted),
        "ConfigFiles": ",".join(record.files),
    }


@click.command()
@click.argument("name", metavar="SERVICE", shell_complete=services.complete)
@click.argument("private_port", type=click.IntRange(0, 65535))
@click.option("--protocol", default="tcp", metavar="tcp|udp", help="[default: tcp]")
@click.option("--index", type=click.IntRange(0), default=0, metavar="N", help="Of replica N.")
@click.pass_obj
def port(context: ComposeContext, name: str, private_port: int, protocol: str, index: int) -> None:
    """Print the address at which a port is published, on the host that runs the service."""
    container = services.running(context, name, index)
    ports = reversed(describing.publishers(container))  # Of several for one port, the first counts.
    published = {f"{it['TargetPort']}/{it['Protocol']}": it for it in ports}
    wanted = f"{private_port}/{protocol.lower()}"
    if wanted not in published:
        others = ", ".join(sorted(published)) or "it publishes none"
        raise Failure(f"no port {wanted} for container {container.name}: {others}")
    click.echo(describing.address(published[wanted]))


@click.command()
@services.arguments
@click.option("-q", "--quiet", is_flag=True, help="Print only the IDs.")
@_table_or_json
@click.pass_obj
def images(context: ComposeContext, names: tuple[str, ...], quiet: bool, form: str) -> None:
    """List the images of the project's containers.

    For a service on another host, the ID is the one that its tag has at this moment.
    """
    containers = _containers(context, names)
    try:
        stored = context.client.get("/apis/edgek.dev/v1/images")["items"]
    except Failure as failure:
        if quiet or failure.reason != "Forbidden":
            raise
        warn("IDs and sizes are missing, because you may not list the hosts' images")
        stored = []
    rows = [_image_row(container, stored) for container in containers]
    if quiet:
        _print_distinct(row["ID"].removeprefix("sha256:") for row in rows if row["ID"])
    elif form == "json":
        click.echo(tables.json_text(rows))
    else:
        for row in rows:
            row["ID"] = row["ID"].removeprefix("sha256:")[: describing.SHORT_ID]
            row["Size"] = binary_size(row["Size"]) if row["ID"] else ""
        sys.stdout.write(tables.formatted(rows, form, _IMAGE_COLUMNS))


def _image_row(container: Container, stored: Sequence[Doc]) -> Doc:
    """Describe a container's image, with the ID and the size that `edgek image ls` has for it."""
    name = describing.image_name(container)
    has_tag = ":" in name.rpartition("/")[2]
    repository, _, tag = (name if has_tag else f"{name}:latest").rpartition(":")
    pod = f"{container.pod['metadata']['namespace']}/{container.pod_name}"
    used = [image for image in stored if pod in image["pods"]]
    named = [it for it in used or stored if f"/{it['name']}".endswith(f"/{repository}:{tag}")]
    image: Doc = next(iter(named or used), {})
    return {
        "ID": image.get("id", ""),
        "ContainerName": container.name,
        "Repository": repository,
        "Tag": tag,
        "Platform": f"linux/{image['architecture']}" if image.get("architecture") else "",
        "Size": image.get("sizeBytes", 0),
    }


@click.command()
@click.option("--short", is_flag=True, help="Print only the number.")
@click.option("-f", "--format", "form", type=click.Choice(["pretty", "json"]), help="The format.")
def version(short: bool, form: str | None) -> None:
    """Show the version, which is edgek's."""
    if short:
        click.echo(__version__)
    elif form == "json":
        click.echo(tables.json_text({"version": __version__}))
    else:
        click.echo(f"edgek compose version {__version__}")


def every_container(context: ComposeContext) -> list[Container]:
    """Fetch the containers that `ps --all` lists."""
    containers = _containers(context, (), with_one_offs=True)
    containers = _mark_image_checks(context, containers)
    return _mark_unreachable(context, containers) if containers else []


def _containers(
    context: ComposeContext, names: Sequence[str], *, with_one_offs: bool = False
) -> list[Container]:
    """Fetch the containers of the named services or of all, ordered by name."""
    containers = [it for service in services.chosen(context, names) for it in service.shown]
    if with_one_offs:
        wanted = {dns_name(name) for name in names}
        one_offs = services.one_offs(context)
        containers += [it for it in one_offs if not wanted or dns_name(it.service) in wanted]
    return sorted(containers, key=lambda container: container.name)


def _mark_unreachable(context: ComposeContext, containers: Sequence[Container]) -> list[Container]:
    """Return the containers, with the state unknown for those last seen alive on a lost host."""
    away = services.warn_of_unreachable(context)
    return [
        it._replace(is_out_of_date=it.state in ALIVE and it.pod["spec"].get("nodeName") in away)
        for it in containers
    ]


def _mark_image_checks(context: ComposeContext, containers: Sequence[Container]) -> list[Container]:
    """Return the containers, with a mark on those that pass their image's own health check."""

    @cache
    def has_check(image: str) -> bool:
        try:
            answer = context.client.get(
                f"/apis/edgek.dev/v1/images?{urlencode({'hasCheck': image})}"
            )
        except Failure:
            return False
        return bool(answer.get("hasCheck"))

    return [
        it._replace(
            has_image_check=describing.may_pass_image_check(it) and has_check(it.spec["image"])
        )
        for it in containers
    ]


def _filter_values(filters: Sequence[str], key: str) -> list[str]:
    """Return the values of the filters KEY=VALUE. Raises Failure for another key."""
    for text in filters:
        if not text.startswith(f"{key}="):
            raise Failure(f"unknown filter {text}", f"write --filter {key}=VALUE")
    return [text.partition("=")[2] for text in filters]


def _print_distinct(lines: Iterable[str]) -> None:
    sys.stdout.writelines(f"{line}\n" for line in dict.fromkeys(lines))
