"""The click group that imports each verb on demand and prints errors.

The exit code is 0 for success, 1 for a failure, 2 for wrong usage and 130 after Ctrl-C. `exec`
returns the program's exit code.
"""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Collection
from contextlib import suppress

import click

from edgek import __version__
from edgek.cli import options, terminal
from edgek.cli.verbs import VERBS, overview
from edgek.client import caller, destination
from edgek.client.failure import INTERRUPTED, Failure, from_os_error, printable

NEAREST_MAX = 3
# The verbs of kubectl and Docker that have another name here
ELSEWHERE = {
    "api-versions": "api-resources",
    "cluster-info": "status",
    "up": "compose up or apply",
    "down": "compose down or delete",
}
_TAKE_CONTAINERS = ("exec", "logs", "cp", "start", "stop")  # See `plain/reading.py`.
_DIFFER_IN_DOCKER = ("image", "run", "top", "volume")  # See `plain/elsewhere.py`.
# These ignore -n, as in kubectl. Other verbs without it refuse it, lest it seem to confine them.
_IGNORE_NAMESPACE = frozenset(
    {
        "api-resources",
        "completion",
        "cordon",
        "drain",
        "explain",
        "help",
        "members",
        "taint",
        "uncordon",
        "version",
        "whoami",
    }
)
_OF_THE_VERB = ("-n", "--namespace", "--as", "--as-group")  # They may also stand before it.
_TYPED = "edgek.typed"  # the key of the command's words in click's `meta`
_TRUE = frozenset({"true", "client", "server"})  # the latter two of --dry-run
_FALSE = frozenset({"false", "none"})


class Verbs(click.Group):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Move global flags such as -n behind the last word of the verb, which is what has them."""
        ctx.meta[_TYPED] = list(args)
        command: click.Command | None = self
        head, moved, rest = list[str](), list[str](), list(args)
        verb = ""
        while rest and isinstance(command, click.Group):
            flag = rest[0].partition("=")[0] if rest[0].startswith("--") else rest[0][:2]
            size = 2 if flag == rest[0] else 1
            if not flag.startswith("-"):
                verb = verb or rest[0]
                head.append(rest.pop(0))
                command = command.get_command(ctx, head[-1])
                if command is not None and command.name == "compose":  # It has Docker's flags.
                    return super().parse_args(ctx, head + moved + rest)
            elif flag in (*_OF_THE_VERB, *destination.FLAGS) and len(rest) >= size:
                (moved if flag in _OF_THE_VERB else head).extend(rest[:size])
                del rest[:size]
            else:
                break
        if isinstance(command, click.Group) and rest in ([], ["-h"], ["--help"], ["--version"]):
            moved = []
        if command is self and rest[:1] != ["--"]:
            moved = []  # The error should name the flag that may not stand before the verb.
        if command is None or command is self or verb in _TAKE_CONTAINERS:
            return super().parse_args(ctx, head + moved + rest)
        if command.name in _IGNORE_NAMESPACE and all("-n" not in p.opts for p in command.params):
            command.params += [click.Option(["-n", "--namespace"], hidden=True, expose_value=False)]
        return super().parse_args(ctx, head + with_plain_flags(command, moved + rest))

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(VERBS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        row = VERBS.get(cmd_name)
        if row is None:
            return None
        module, _, name = row[0].partition(":")
        command: click.Command = getattr(importlib.import_module(f"edgek.cli.{module}"), name)
        options.add_destination_options(command)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        verb = args[0] if args else ""
        if verb in _TAKE_CONTAINERS:
            from edgek.cli.plain.reading import as_docker

            if not ctx.resilient_parsing and (command := as_docker(ctx, verb, args[1:])):
                return verb, command, []
            name, command, rest = super().resolve_command(ctx, args)
            return name, command, with_plain_flags(command, rest) if command else rest
        if verb and (verb in _DIFFER_IN_DOCKER or verb not in VERBS) and not ctx.resilient_parsing:
            from edgek.cli.plain import elsewhere

            elsewhere.refuse(args)
        if verb and not verb.startswith("-") and verb not in VERBS:
            import difflib

            known = ELSEWHERE.get(verb)
            near = [known] if known else difflib.get_close_matches(verb, VERBS, NEAREST_MAX)
            hint = f" Did you mean {' or '.join(near)}?" if near else " See edgek --help."
            ctx.fail(f"No such verb: {verb}.{hint}")
        return super().resolve_command(ctx, args)

    def get_help(self, ctx: click.Context) -> str:
        return overview()


def with_plain_flags(command: click.Command, args: list[str]) -> list[str]:
    """Translate kubectl's `--wait=true`, `--wait=false` and `-o=json` to click's forms."""
    short = {name for param in command.params for name in param.opts if len(name) == 2}
    flags = {
        option: param
        for param in command.params
        if isinstance(param, click.Option) and param.is_flag
        for option in param.opts
    }
    end = args.index("--") if "--" in args else len(args)
    out: list[str] = []
    for arg in args[:end]:
        option, equals, value = arg.partition("=")
        if equals and option in short and option not in flags:
            out += [option, value]
        elif option not in flags or value not in _TRUE | _FALSE:
            out.append(arg)
        elif value in _TRUE:
            out.append(option)
        else:
            out += flags[option].secondary_opts[:1]
    return out + args[end:]


@click.command(cls=Verbs, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__, message="edgek %(version)s")
def edgek() -> None:
    pass


class _CommandLine(caller.Caller):
    def name(self) -> str:
        context = click.get_current_context(silent=True)
        return " ".join(("edgek", *(context.command_path.split()[1:] if context else ())))

    def again(self, *added: str, without: Collection[str] = ()) -> str:
        from edgek.cli import retyping

        context = click.get_current_context(silent=True)
        if context is None:
            return super().again(*added)
        return retyping.line(context, context.meta[_TYPED], added, without)

    def other(self, *words: str) -> str:
        from edgek.cli import retyping

        return retyping.other(click.get_current_context(), words)

    def sibling(self, *words: str) -> str:
        from edgek.cli import retyping

        context = click.get_current_context()
        return retyping.sibling(context, context.meta[_TYPED], words)

    def has_yes(self) -> bool:
        return bool(click.get_current_context().params.get("yes"))

    def accepted_damage(self) -> Collection[str]:
        return tuple(click.get_current_context().meta.get(options.ACCEPTED_DAMAGE, ()))

    def warn(self, text: str) -> None:
        from edgek.cli.output import formats

        formats.warn(text)

    def show_progress(self, report: str) -> None:
        from edgek.cli.output import progress

        progress.show(report)


options.add_destination_options(edgek)
caller.current = _CommandLine()


def run(arguments: list[str]) -> int:
    """Run a verb and return its exit code."""
    _open_closed_streams()
    with terminal.escaping():
        try:
            code = _run(arguments)
            sys.stdout.flush()
        except BrokenPipeError:
            raise  # The reader closed the pipe, which needs no message.
        except OSError as error:
            code = _report(from_os_error(error))
            _drop_unwritable_output()
        return code


def _run(arguments: list[str]) -> int:
    try:
        done = edgek.main(
            arguments, prog_name="edgek", complete_var="_EDGEK_COMPLETE", standalone_mode=False
        )
        return done if isinstance(done, int) else 0
    except SystemExit as exit_:
        return exit_.code if isinstance(exit_.code, int) else 0
    except Failure as failure:
        return _report(failure)
    except click.ClickException as error:
        _hinted(error).show()
        return error.exit_code
    except UnicodeError as error:  # Its own message may quote a part of a password.
        encoding = getattr(error, "encoding", "utf-8")
        hint = "save files as UTF-8, and use a UTF-8 locale, such as LC_ALL=C.UTF-8"
        return _report(Failure(f"an argument, a name or the input is not {encoding} text", hint))
    except click.Abort:
        return INTERRUPTED


def _open_closed_streams() -> None:
    """Python has None for a standard stream that the caller closed, as with `>&-`."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, mode, encoding="utf-8"))  # noqa: SIM115


def _report(failure: Failure) -> int:
    with suppress(OSError):  # standard error may be on the same full disk
        sys.stderr.write(printable(f"edgek: {failure}\n"))
    return failure.code


def _drop_unwritable_output() -> None:
    """Text that could not be written stays buffered, and would fail again at exit."""
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except OSError:
            os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())


def _hinted(error: click.ClickException) -> click.ClickException:
    """Add a hint about the missing -f to the error for `edgek apply web.yaml`."""
    ctx = error.ctx if isinstance(error, click.UsageError) else None
    takes_files = ctx is not None and any("-f" in param.opts for param in ctx.command.params)
    if not takes_files or "unexpected extra argument" not in error.message:
        return error
    return click.UsageError(f"{error.message}. Name files with -f FILE.", ctx)
