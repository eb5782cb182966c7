"""`edgek compose exec`: runs a program in a running service. `run` shares its options."""

from __future__ import annotations

import os
import sys
from typing import Any

import click

from edgek.cli import options
from edgek.cli.compose import flags, services
from edgek.cli.compose.context import ComposeContext
from edgek.cli.containers.exec import Program, env_option, run_program, user_option, workdir_option

# Docker's flags also take a value, which scripts use for these.
_SPELLINGS = {
    "--interactive=false": "--no-interactive",
    "--interactive=true": "--interactive",
    "-i=false": "--no-interactive",
    "--tty=false": "--no-tty",
    "--tty=true": "--tty",
}

index_option = click.option(
    "--index", type=click.IntRange(0), default=0, metavar="N", help="Choose a replica, from 1."
)


class ServiceCommand(click.Command):
    """A verb whose options end at the service's name. The rest belongs to the program."""

    allow_interspersed_args = False

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        rest = super().parse_args(ctx, [_SPELLINGS.get(word, word) for word in args])
        count = len(ctx.params.get("argv") or ())
        ctx.params["argv"] = tuple(args[len(args) - count :])  # as they were spelled
        return rest


# The options that `program_of` reads, and the argument `service`.
program_options = options.stacked(
    click.option("-t", "--tty", is_flag=True, hidden=True),
    click.option("-i", "--interactive/--no-interactive", default=True, hidden=True),
    click.option("-T", "--no-tty", "--no-TTY", is_flag=True, help="Give it no terminal."),
    click.option("-d", "--detach", is_flag=True, help="Run it in the background."),
    user_option,
    workdir_option,
    env_option,
    click.argument("service", shell_complete=services.complete),
)


def program_of(given: dict[str, Any]) -> Program:
    """Return the program that a command line asks for.

    A terminal changes the bytes that pass it, so there is none if input or output is redirected.
    A detached program uses neither, so -t is enough for it."""
    has_terminal = (given["detach"] and given["tty"]) or (os.isatty(0) and os.isatty(1))
    return Program(
        given["argv"],
        stdin=given["interactive"] and not given["detach"] and sys.stdin is not None,
        tty=not given["no_tty"] and has_terminal,
        user=given["user"],
        workdir=given["workdir"],
        env=given["env"],
        detach=given["detach"],
        keep_running=True,
    )


@click.command(
    "exec",
    cls=ServiceCommand,
    epilog=options.examples("""
edgek compose exec web sh
edgek compose exec -T db psql -U app < dump.sql
edgek compose exec -u www-data app php occ upgrade
"""),
)
@program_options
@index_option
@flags.refused("--privileged", hint="use `-u root`, or give the service `cap_add`")
@click.argument("argv", metavar="PROGRAM [ARGUMENT]...", nargs=-1, required=True)
@click.pass_obj
def exec_(context: ComposeContext, /, service: str, index: int, **given: Any) -> None:
    """Run a program in a running service, and exit with its exit code.

    There is a terminal only if both input and output are one, so a redirected dump is whole even
    without -T. If this command is lost, the program goes on: its input ends, and its output is
    discarded. A shell on a terminal finishes its command and exits.

    A missing program gives the exit code 127, where Docker gives 126.
    """
    target = services.running(context, service, index)
    program = program_of(given | {"env": context.with_values(given["env"])})
    code = run_program(
        context.client, context.namespace, target.pod_name, target.container, program
    )
    sys.exit(code)
