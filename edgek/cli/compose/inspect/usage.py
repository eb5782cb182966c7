"""`edgek compose top` and `stats`: the processes of services, and their CPU and memory use."""

from __future__ import annotations

import sys
from collections.abc import Sequence

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.compose import services
from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.inspect import describing, tables
from edgek.cli.compose.services import Container
from edgek.cli.inspect.top import ROOT, quantity
from edgek.cli.output.formats import table, warn
from edgek.cli.terminal import Verbatim
from edgek.client.failure import Failure
from edgek.client.following import poll

PAUSE_S = 1.0  # between two measurements, each of which takes another second
_UNKNOWN = "--"
_TOP_TITLES = ("SERVICE", "#", "UID", "PID", "PPID", "TIME", "CMD")
_STATS_COLUMNS = {
    "ID": "CONTAINER ID",
    "Name": "NAME",
    "CPUPerc": "CPU %",
    "MemUsage": "MEM USAGE / LIMIT",
    "MemPerc": "MEM %",
}


@click.command()
@services.arguments
@click.pass_obj
def top(context: ComposeContext, names: tuple[str, ...]) -> None:
    """List the processes of services, with the IDs that they have on their hosts.

    This needs no program in the image. It needs the permission for `exec`, because command lines
    can hold passwords.
    """
    rows = [
        [service.name, str(number), *_process_cells(process)]
        for service in services.chosen(context, names)
        for number, container in enumerate(service.containers, 1)
        if container.state == "running"
        for process in _processes(context, container)
    ]
    if rows:
        sys.stdout.write(table([_TOP_TITLES, *rows]))


def _processes(context: ComposeContext, container: Container) -> list[Doc]:
    place = f"{context.namespace}/{container.pod_name}/{container.container}"
    try:
        return list(context.client.get(f"/apis/edgek.dev/v1/processes/{place}")["items"])
    except Failure as failure:
        message = f"list the processes of {container.service}: {failure.message}"
        raise Failure(message, failure.hint) from None


def _process_cells(process: Doc) -> list[str]:
    minutes, seconds = divmod(int(process["cpuSeconds"]), 60)
    cpu_time = f"{minutes // 60:02}:{minutes % 60:02}:{seconds:02}"
    ids = [str(process[key]) for key in ("uid", "pid", "parent")]
    return [*ids, cpu_time, " ".join(process["command"].split())]


@click.command()
@services.arguments
@click.option("-a", "--all", "everything", is_flag=True, help="Also those that do not run.")
@click.option("--no-stream", is_flag=True, help="Measure only once.")
@click.option("--no-trunc", is_flag=True, help="Do not shorten IDs.")
@click.option("--format", "form", metavar="FORM", default="table", help=tables.HELP)
@click.pass_obj
def stats(
    context: ComposeContext,
    names: tuple[str, ...],
    everything: bool,
    no_stream: bool,
    no_trunc: bool,
    form: str,
) -> None:
    """Show the CPU and memory use of services, until you press Ctrl-C."""

    def read() -> tuple[list[Container], Doc]:
        containers = [it for service in services.chosen(context, names) for it in service.shown]
        return containers, context.client.get(f"{ROOT}/namespaces/{context.namespace}/pods")

    for containers, answer in poll(read, every_s=PAUSE_S, first=read()):
        rows = [
            _stats_row(container, _usage_of(container, answer["items"]), whole=no_trunc)
            for container in containers
            if everything or container.state == "running"
        ]
        if options.on_terminal() and not no_stream:
            sys.stdout.write(Verbatim("\033[H\033[J"))
        click.echo(tables.formatted(rows, form, _STATS_COLUMNS), nl=False)
        for node in answer.get("silent", ()):
            warn(f"node {node['node']} is missing: {node['message']}")
        if no_stream:
            return


def _usage_of(container: Container, metrics: Sequence[Doc]) -> Doc:
    """Return a container's usage from the metrics of pods, or {} if it was not measured."""
    for pod in metrics:
        if pod["metadata"]["name"] == container.pod_name:
            return Doc(services.entry(pod["containers"], container.container).get("usage", {}))
    return {}


def _stats_row(container: Container, usage: Doc, *, whole: bool) -> Doc:
    identity = describing.identity(container)
    row = dict.fromkeys(("BlockIO", "CPUPerc", "MemPerc", "MemUsage", "NetIO", "PIDs"), _UNKNOWN)
    row["Container"] = identity
    row["ID"] = identity if whole else identity[: describing.SHORT_ID]
    row["Name"] = container.name
    if not usage:
        return row
    memory = quantity(usage["memory"])
    limit = quantity(container.spec.get("resources", {}).get("limits", {}).get("memory", "0"))
    row["CPUPerc"] = f"{quantity(usage['cpu']):.2%}"
    row["MemUsage"] = f"{_mebibytes(memory)} / {_mebibytes(limit) if limit else _UNKNOWN}"
    if limit:
        row["MemPerc"] = f"{memory / limit:.2%}"
    return row


def _mebibytes(size: float) -> str:
    return f"{size / (1 << 20):.1f}MiB"
