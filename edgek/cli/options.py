"""Options and helpers that several verbs share."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterable
from typing import Any, TypeVar

import click

from edgek.cli import complete
from edgek.client import destination
from edgek.client.durations import seconds
from edgek.client.failure import Failure

F = TypeVar("F", bound=Callable[..., Any])


namespace_option = click.option(
    "-n",
    "--namespace",
    metavar="NAME",
    envvar="EDGEK_NAMESPACE",
    default=destination.namespace,
    help="The namespace.  [env: EDGEK_NAMESPACE; default: the context's, or default]",
    shell_complete=complete.namespaces,
)


def is_typed(parameter: str) -> bool:
    """Return whether the running command got this parameter on its command line."""
    source = click.get_current_context().get_parameter_source(parameter)
    return source is click.core.ParameterSource.COMMANDLINE


def _project(_ctx: click.Context, _param: click.Parameter, name: str | None) -> str:
    if name == "":  # An unset shell variable must not choose all projects.
        raise click.BadParameter("the value is empty")
    return name or ""


project_option = click.option(
    "-n",
    "--namespace",
    metavar="PROJECT",
    envvar="EDGEK_NAMESPACE",
    callback=_project,
    help="Only in this project.  [env: EDGEK_NAMESPACE]",
    shell_complete=complete.namespaces,
)


all_namespaces_option = click.option(
    "-A", "--all-namespaces", "everywhere", is_flag=True, help="In all namespaces."
)


selector_option = click.option(
    "-l",
    "--selector",
    metavar="LABELS",
    default="",
    help="Only objects with these labels: app=web,tier in (a,b),!old",
)


def trust_option(**how: Any) -> Callable[[F], F]:
    text = "Agree to what the files ask of the host, although pods can write them."
    return click.option("--trust-files", is_flag=True, help=text, **how)


switch_data_option = click.option(
    "--switch-data",
    multiple=True,
    metavar="OLD=NEW",
    help="Let Compose services leave the volume or folder OLD for NEW. May be repeated.",
)


all_option = click.option(
    "--all", "everything", is_flag=True, help="All objects of the kind in the namespace."
)


def objects_argument(metavar: str, *, required: bool = False) -> Callable[[F], F]:
    """The argument `args`, which names objects as `client/targets.py` reads them."""
    return click.argument(
        "args", metavar=metavar, nargs=-1, required=required, shell_complete=complete.objects
    )


def stacked(*decorators: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Return one decorator that does what these do when they stand above each other."""

    def decorate(command: Any) -> Any:
        for decorator in reversed(decorators):
            command = decorator(command)
        return command

    return decorate


bandwidth_option = click.option(
    "--bandwidth", metavar="RATE", default="", help="Copy at most so many bytes a second, as 10Mi."
)
output_option = click.option(
    "-o", "--output", "form", default="", metavar="FORM", help="yaml, json, name"
)
change_options = stacked(
    click.option("--dry-run", is_flag=True, help="Check the change, but do not make it."),
    output_option,
)


def timeout_option(default: str) -> Callable[[F], F]:
    return click.option(
        "--timeout",
        "timeout_s",
        callback=duration,
        default=default,
        show_default=True,
        metavar="TIME",
        help="Give up after this time: 90s, 5m, 1h30m; 0 means never.",
    )


def duration(_ctx: click.Context, _param: click.Parameter, value: str) -> float:
    try:
        return seconds(value)
    except Failure as failure:
        raise click.BadParameter(failure.message) from failure


def bytes_per_s(_ctx: click.Context, _param: click.Parameter, text: str) -> int:
    from edgek.network.bandwidth import bandwidth

    try:
        return bandwidth(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


def on_terminal(stream: Any = None) -> bool:
    return bool((stream or sys.stdout).isatty())


def colours() -> bool:
    return on_terminal() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"


def examples(text: str) -> str:
    """An epilog that click does not re-wrap."""
    return "\b\nExamples:\n" + "\n".join(f"  {line}" for line in text.strip().splitlines())


def add_destination_options(command: click.Command) -> None:
    """Accept the flags of `destination` on this command and those below it, as kubectl does."""
    taken = {name for param in command.params for name in param.opts}
    command.params += [
        click.Option(
            [name], hidden=True, is_eager=True, expose_value=False, callback=_choose_destination
        )
        for name in destination.FLAGS
        if name not in taken
    ]
    for below in getattr(command, "commands", {}).values():
        add_destination_options(below)


def _choose_destination(ctx: click.Context, param: click.Parameter, value: str | None) -> None:
    flag = param.opts[0]
    if value is None or (flag, value) == ("--socket", ""):
        return
    if not value:  # An unset shell variable must not send the command to another cluster.
        raise click.BadParameter("the value is empty")
    given: set[str] = ctx.find_root().ensure_object(set)  # before the verb, and after it
    given.add(flag)
    if "--socket" in given and (others := given - {"--socket"}):
        raise click.UsageError(f"--socket and {min(others)} cannot be used together")
    os.environ.pop(destination.SOCKET, None)
    os.environ[destination.FLAGS[flag]] = value


ACCEPTED_DAMAGE = "edgek.accepted-damage"  # the key of that option's values in click's `meta`


def _note_damage(context: click.Context, _option: click.Parameter, names: tuple[str, ...]) -> None:
    context.meta[ACCEPTED_DAMAGE] = names


accept_damage_option = click.option(
    "--accept-damage",
    metavar="ID",
    multiple=True,
    expose_value=False,
    callback=_note_damage,
    help="Go on with the damaged copy for which a refusal has printed this.",
)


def points_by_project(
    _context: click.Context, _option: click.Parameter, words: Iterable[str]
) -> dict[str, str]:
    """Parse the values of an option that is repeated as PROJECT=POINT."""
    points = dict[str, str]()
    for word in words:
        project, _, point = word.partition("=")
        if not (project and point) or project in points:
            raise click.BadParameter(f"expected PROJECT=POINT, once for each project, got {word!r}")
        points[project] = point
    return points
