"""The `edgek compose` group: its global flags, and the table of its verbs."""

from __future__ import annotations

import importlib
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

import click

from edgek.cli import options
from edgek.cli.compose import flags
from edgek.cli.compose.context import ComposeContext
from edgek.cli.root import with_plain_flags
from edgek.client.failure import Failure


class Verb(NamedTuple):
    place: str  # MODULE:COMMAND in this package
    summary: str


VERBS = {
    "up": Verb("starting.up:up", "Create or update services, and start them"),
    "create": Verb("starting.up:create", "Create services without starting them"),
    "down": Verb("stopping.down:down", "Stop and remove services, keeping their data"),
    "rm": Verb("stopping.down:rm", "Remove stopped services"),
    "start": Verb("stopping.lifecycle:start", "Start services"),
    "stop": Verb("stopping.lifecycle:stop", "Stop services"),
    "restart": Verb("stopping.lifecycle:restart", "Restart services"),
    "kill": Verb("stopping.lifecycle:kill", "Stop services at once"),
    "wait": Verb("starting.exits:wait", "Wait until services have ended"),
    "exec": Verb("programs.exec:exec_", "Run a program in a running service"),
    "run": Verb("programs.run:run", "Run a program in a new container of a service"),
    "cp": Verb("programs.cp:cp", "Copy files into or out of a service"),
    "pull": Verb("images.pull:pull", "Fetch the images for the next `up`"),
    "build": Verb("images.build:build", "Build images with your Podman or Docker"),
    "config": Verb("inspect.config:config", "Print the project as it is read"),
    "ps": Verb("inspect.listing:ps", "List the project's containers"),
    "ls": Verb("inspect.listing:ls", "List the Compose projects"),
    "port": Verb("inspect.listing:port", "Print where a port is published"),
    "images": Verb("inspect.listing:images", "List the images of the containers"),
    "logs": Verb("inspect.logs:logs", "Print the output of services"),
    "top": Verb("inspect.usage:top", "List the processes of services"),
    "stats": Verb("inspect.usage:stats", "Show the CPU and memory use of services"),
    "version": Verb("inspect.listing:version", "Show the version"),
}
# Every other verb changes nothing, or follows `ComposeContext.dry_run`.
_WITHOUT_DRY_RUN = ("wait", "exec", "run", "cp")
# A refusal of these keeps its details, which name what the file or the flags may not ask for.
_CREATING = ("up", "create", "run")
# What to use in place of Compose's other verbs
_ELSEWHERE = {
    "attach": "use `edgek attach -n PROJECT deploy/SERVICE`, or `edgek compose logs -f`",
    "bridge": "`edgek convert -f compose.yaml` writes manifests",
    "commit": "put the change in a Dockerfile, and run `edgek compose up -d --build`",
    "convert": "use `edgek compose config`",
    "events": "use `edgek events -n PROJECT --watch`",
    "export": "copy files out with `edgek compose cp SERVICE:PATH .`",
    "pause": "use `edgek compose stop`, or for a consistent copy `edgek project snapshot`",
    "publish": "keep the project in git, and see `edgek help git`",
    "push": "`edgek compose build` serves every host; for a registry, push with Podman or Docker",
    "scale": "use `edgek compose up -d --scale SERVICE=N`",
    "unpause": "use `edgek compose start`",
    "volumes": "use `edgek data -n PROJECT`",
    "watch": "run `edgek compose up -d --build` after each change, or mount the folder",
}


class ComposeVerbs(click.Group):
    """Imports each verb on demand."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if args in ([], ["help"]) and not ctx.resilient_parsing:
            args = ["--help"]
        with _usage_errors_as_in_docker():
            return super().parse_args(ctx, ["version"] if args in (["-v"], ["--version"]) else args)

    def invoke(self, ctx: click.Context) -> object:
        with _usage_errors_as_in_docker(), _refusals(ctx):
            return super().invoke(ctx)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[0] in _ELSEWHERE and not ctx.resilient_parsing:
            raise Failure(f"`compose {args[0]}` is not supported", _ELSEWHERE[args[0]])
        name, command, rest = super().resolve_command(ctx, args)
        if command and name not in ("exec", "run"):  # A program's arguments must stay as they are.
            rest = with_plain_flags(command, rest)
        return name, command, rest

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(VERBS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in VERBS:
            return None
        module, _, name = VERBS[cmd_name].place.partition(":")
        command: click.Command = getattr(importlib.import_module(f"{__package__}.{module}"), name)
        options.add_destination_options(command)
        if all("--dry-run" not in param.opts for param in command.params):
            click.option(
                "--dry-run", is_flag=True, hidden=True, expose_value=False, callback=_note_dry_run
            )(command)
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Verbs"):
            formatter.write_dl([(name, verb.summary) for name, verb in VERBS.items()])


@contextmanager
def _usage_errors_as_in_docker() -> Iterator[None]:
    """Make wrong usage exit with 1 instead of 2."""
    try:
        yield
    except click.UsageError as error:
        hint = f"see `{error.ctx.command_path} --help`" if error.ctx else ""
        raise Failure(error.format_message(), hint) from None


@contextmanager
def _refusals(ctx: click.Context) -> Iterator[None]:
    """Name the command that a role does not allow, instead of the object that it has asked for."""
    try:
        yield
    except Failure as failure:
        from edgek.api.parsed_texts import blames_role

        verb = ctx.invoked_subcommand
        if failure.reason == "Forbidden" and verb not in _CREATING and blames_role(failure.message):
            failure.message = f"your role does not allow `compose {verb}` for these services"
            failure.hint = "ask an administrator to run this command"
        raise


def _note_dry_run(ctx: click.Context, _param: click.Parameter, given: bool) -> None:
    """Accept --dry-run after the verb too, and refuse it for a verb that would ignore it."""
    if ctx.resilient_parsing:
        return
    ctx.obj.dry_run |= given
    if ctx.obj.dry_run and ctx.info_name in _WITHOUT_DRY_RUN:
        hint = "`edgek plan -f FOLDER` shows what the project's files would change"
        raise Failure(f"`{ctx.info_name}` has no --dry-run", hint)


@click.command(
    cls=ComposeVerbs,
    subcommand_metavar="VERB [ARGS]...",
    epilog=options.examples("""
edgek compose up -d
edgek compose logs -f --tail 50 app
edgek compose exec -T db psql -U app < dump.sql
edgek compose -p blog ps            from any folder, and on any host
"""),
)
@click.option("-f", "--file", "files", metavar="FILE", multiple=True, help="A Compose file, or -.")
@click.option("-p", "--project-name", metavar="NAME", help="The project's name.")
@click.option("--profile", "profiles", metavar="NAME", multiple=True, help="Enable a profile.")
@click.option(
    "--env-file", "env_files", metavar="FILE", multiple=True, help="Variables, in place of .env."
)
@click.option("--project-directory", metavar="DIR", help="[default: that of the first file]")
@click.option("--dry-run", is_flag=True, help="Show what would change, but change nothing.")
@click.option(
    "--ansi",
    type=click.Choice(["auto", "never", "always"]),
    envvar="COMPOSE_ANSI",
    help="When to use colours.",
)
@click.option(
    "--progress",
    type=click.Choice(["auto", "tty", "plain", "quiet"]),
    envvar="COMPOSE_PROGRESS",
    help="With quiet, the steps are not reported.",
)
@options.trust_option()
@flags.harmless("--parallel", takes_value=True)
@click.option("--compatibility", is_flag=True, hidden=True)
@flags.harmless("--all-resources")
@flags.harmless("--verbose")
@flags.refused("-n", "--namespace", takes_value=True, hint="name the project with -p")
@click.pass_context
def compose(ctx: click.Context, /, **_flags: object) -> None:
    """Run a Compose project with the commands of `docker compose`.

    The project is that of the nearest Compose file, in this folder or above it.

    Verbs that act on what runs also work when the file is broken. Without a service's name, `stop`,
    `start`, `restart`, `kill` and `rm` include orphans and other profiles. Unlike in Docker,
    `--compatibility` puts no underscores in names.
    """
    ctx.obj = ComposeContext(ctx.params)
