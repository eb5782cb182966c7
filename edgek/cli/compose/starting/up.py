"""`edgek compose up` and `create`: their flags. `procedures/up` plans, and `applying.py` runs.

`up` changes nothing if the image of a service that is down cannot be pulled. If the file names an
undone tag, it asks whether to retry that. It only warns if a tag's newest image was undone.

An awaited one-shot service is not run again while an update is on probation or undone, or with
--no-recreate.
"""

from __future__ import annotations

import re
import time
from collections.abc import Sequence
from itertools import product
from typing import TYPE_CHECKING, Any

import click

from edgek.cli import options
from edgek.cli.compose import flags, services
from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.inspect import logs
from edgek.cli.compose.waiting import StartWait
from edgek.client.failure import Failure

if TYPE_CHECKING:
    from edgek.cli.compose.starting.applying import ServiceApply

_ABORTS = ("abort_on_container_exit", "abort_on_container_failure")
_INCOMPATIBLE = (
    ("build", "no_build"),
    ("retry", "no_retry"),
    ("force_recreate", "no_recreate"),
    ("always_recreate_deps", "no_recreate"),
    ("attach", "attach_dependencies"),
    _ABORTS,
    *product(("detach", "wait"), (*_ABORTS, "exit_code_from", "attach", "attach_dependencies")),
)


def _read_scale(_ctx: click.Context, _param: click.Parameter, given: list[str]) -> dict[str, int]:
    """Return the number of replicas for each service in --scale."""
    scale = {}
    for text in given:
        match = re.fullmatch("(.+)=([0-9]{1,6})", text)
        if match is None:
            raise Failure(f"invalid --scale option {text!r}", "write SERVICE=NUMBER")
        scale[match[1]] = int(match[2])
    return scale


# The arguments and flags that `up` and `create` share.
_create_options = options.stacked(
    services.arguments,
    click.option("--force-recreate", is_flag=True, help="Replace unchanged containers too."),
    click.option("--no-recreate", is_flag=True, help="Leave existing services unchanged."),
    click.option("--retry", is_flag=True, help="Try images and settings again that were undone."),
    click.option("--no-retry", is_flag=True, help="Run the earlier version of an undone image."),
    click.option("--remove-orphans", is_flag=True, help="Remove services that left the file."),
    click.option(
        "--scale",
        multiple=True,
        metavar="SERVICE=N",
        callback=_read_scale,
        help="Run this many containers of a service.",
    ),
    click.option("--build", is_flag=True, help="Build the images first."),
    click.option("--no-build", is_flag=True, help="Do not build, even a missing image."),
    click.option(
        "--pull",
        type=click.Choice(["always", "missing", "never", "build", "policy"]),
        metavar="WHEN",
        help="Pull images: always, missing or never.",
    ),
    click.option("--quiet-pull", is_flag=True, help="Pull without printing the progress."),
    flags.yes,
    options.switch_data_option,
    flags.trust_files,
)


@click.command(
    epilog=options.examples("""
edgek compose up -d
edgek compose up -d --build app
edgek compose up --wait --wait-timeout 120
edgek compose up --exit-code-from tests
""")
)
@click.option("-d", "--detach", is_flag=True, help="Return once the services have started.")
@click.option("--wait", is_flag=True, help="Return once the services are healthy.")
@click.option("--wait-timeout", type=click.IntRange(0), metavar="SECONDS", help="Limit --wait.")
@click.option("--no-deps", is_flag=True, help="Leave the dependencies alone.")
@click.option("--no-start", is_flag=True, help="Create the services, but start none.")
@_create_options
@click.option("--always-recreate-deps", is_flag=True, help="Replace the dependencies' containers.")
@click.option("--quiet-build", is_flag=True, help="Build without printing the output.")
@click.option(
    "-t", "--timeout", type=click.IntRange(0), metavar="SECONDS", help="The time to stop."
)
@click.option("--abort-on-container-exit", is_flag=True, help="Stop all when one exits.")
@click.option("--abort-on-container-failure", is_flag=True, help="Stop all when one fails.")
@click.option(
    "--exit-code-from",
    metavar="SERVICE",
    shell_complete=services.complete,
    help="Stop all when one exits, and return this one's code.",
)
@click.option("--attach", multiple=True, metavar="SERVICE", help="Print only this one's output.")
@click.option("--no-attach", multiple=True, metavar="SERVICE", help="Hide this one's output.")
@click.option("--attach-dependencies", is_flag=True, help="Print the dependencies' output too.")
@click.option("--no-color", is_flag=True, help="Print no colours.")
@click.option("--no-log-prefix", is_flag=True, help="Print no names before the lines.")
@click.option("--timestamps", is_flag=True, help="Print the time of each line.")
@flags.harmless("--menu")
@flags.refused("-w", "--watch", hint="after a change, run `edgek compose up -d --build`")
@flags.refused(
    "-V", "--renew-anon-volumes", hint="first run `edgek compose rm --stop --volumes SERVICE`"
)
@click.pass_obj
def up(context: ComposeContext, /, names: tuple[str, ...], **given: Any) -> None:
    """Create or update services and their dependencies, and start them.

    A new image is an update: a restore point is taken first, and the command waits until the new
    version is ready. If it is undone, the exit code is 1. Without -d, the command prints the
    services' output, and Ctrl-C stops them.

    It asks before it starts on a missing folder, rewinds data or leaves data behind. Without a
    terminal or with --yes, it then changes nothing, and prints the command for each choice.

    A service that cannot start makes the exit code 1, but stays applied and starts once the cause
    is gone. With -d, Ctrl-C and --wait-timeout end only the wait. Without it, what services log
    while they stop is not printed.
    """
    chosen = _read(context, names, given)
    shown = _attached_services(chosen, given)
    began = time.time()
    running = chosen.apply()
    if given["no_start"] or context.dry_run:
        return
    healthy = chosen.names if given["wait"] else ()
    wait = StartWait(
        context,
        chosen.names,
        healthy=healthy,
        running=running,
        earlier=chosen.kept_earlier,
        no_deps=given["no_deps"],
    )
    if given["wait"]:
        wait.run(given["wait_timeout"] or 0)
    elif given["detach"] or not shown:
        wait.run()
    else:
        from edgek.cli.compose.starting.attached import Attachment, Ending

        ending = Ending(*(given[flag] for flag in Ending._fields))
        style = logs.Style(
            prefix=not given["no_log_prefix"],
            colour=not given["no_color"],
            timestamps=given["timestamps"],
        )
        attachment = Attachment(context, chosen.names, wait, ending)
        raise click.exceptions.Exit(attachment.run(shown, names or shown, style, began))
    if chosen.follows_rollback and not given["retry"]:
        wait.show_rewind()


@click.command(epilog=options.examples("edgek compose create && edgek compose start db"))
@_create_options
@click.pass_obj
def create(context: ComposeContext, /, names: tuple[str, ...], **given: Any) -> None:
    """Create or update services and their dependencies, but start none that does not run.

    A running service that has changed is restarted, where Docker would leave it stopped.
    """
    _read(context, names, given | {"no_start": True}).apply()


def _read(context: ComposeContext, names: Sequence[str], given: dict[str, Any]) -> ServiceApply:
    """Check the flags, and read the project. Raises Failure."""
    from edgek.cli.compose.starting.applying import ServiceApply
    from edgek.procedures.up.command import Flags
    from edgek.projects.compose.services.differences import underscore_warnings

    for one, other in _INCOMPATIBLE:
        if given.get(one) and given.get(other):
            raise Failure(f"--{one} cannot be combined with --{other}".replace("_", "-"))
    plan = Flags(**{flag: given[flag] for flag in Flags._fields if flag in given})
    plan = plan._replace(build=None)
    if given["no_build"]:
        plan = plan._replace(build=False)
    elif given["build"] or plan.pull == "build":
        plan = plan._replace(build=True)
    if plan.pull in ("policy", "build"):
        plan = plan._replace(pull=None)
    chosen = ServiceApply(context, names, plan)
    if context.compatibility or context.is_on("COMPOSE_COMPATIBILITY"):
        context.reader.warn(underscore_warnings(chosen.project, chosen.names))
    return chosen


def _attached_services(chosen: ServiceApply, given: dict[str, Any]) -> list[str]:
    """Return the services whose output is printed. Raises Failure if a flag names another."""
    for name in filter(None, (*given["attach"], given["exit_code_from"])):
        if name not in chosen.names:
            raise Failure(f"no such service: {name}", "name one that this command starts")
    default = chosen.names if given["attach_dependencies"] else chosen.named
    return [name for name in given["attach"] or default if name not in given["no_attach"]]
