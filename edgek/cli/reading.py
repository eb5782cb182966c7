"""The options that say which files a verb reads and how. The verb gets them as one `reader`."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import Any

import click

from edgek.cli.console import Terminal
from edgek.cli.options import F, stacked, trust_option
from edgek.procedures.manifests.read_options import ReadOptions
from edgek.procedures.manifests.reader import Reader

_TAKEN = frozenset(ReadOptions._fields) - {"dry_run"}


def plain_reader(verb: str, *, trust_files: bool = False) -> Reader:
    """Return the reader of a verb that chooses its files in another way."""
    return Reader(ReadOptions(verb, trust_files=trust_files), Terminal())


def pass_reader(command: Callable[..., None]) -> Callable[..., None]:
    """Replace the parameters that `ReadOptions` has by a `reader`. The argument `paths` follows the
    files of -f. `dry_run` and `namespace` stay parameters too."""

    @click.pass_context
    @wraps(command)
    def with_reader(ctx: click.Context, /, *args: Any, **given: Any) -> None:
        given["files"] += given.pop("paths", ())
        fields = {name: given.pop(name) for name in _TAKEN if name in given}
        if ctx.get_parameter_source("namespace") == click.core.ParameterSource.COMMANDLINE:
            fields["given_namespace"] = given["namespace"]
        options = ReadOptions(str(ctx.command.name), dry_run=bool(given.get("dry_run")), **fields)
        command(*args, reader=Reader(options, Terminal()), **given)

    return with_reader


def files_option(command: Callable[..., None]) -> Callable[..., None]:
    """Add -f, -R and --trust-files, and pass the reader."""
    return click.option(
        "-f",
        "--filename",
        "-k",
        "--kustomize",
        "files",
        metavar="FILE|DIR|-",
        multiple=True,
        help="A manifest, a directory, a Compose file, a kustomization, an overlay, an application "
        "(.py), or - for standard input. May be repeated.",
    )(recursive_option(trust_option()(pass_reader(command))))


recursive_option = click.option(
    "-R",
    "--recursive",
    is_flag=True,
    help="Also read the subdirectories of a directory of manifests.",
)


def _repeatable(flag: str, name: str, metavar: str, text: str) -> Callable[[F], F]:
    return click.option(flag, name, metavar=metavar, multiple=True, help=f"{text} May be repeated.")


values_options = stacked(
    _repeatable("--set", "sets", "NAME=VALUE", "Set a parameter of an application."),
    _repeatable(
        "--values", "values_files", "FILE", "A YAML file with an application's parameters."
    ),
)


compose_options = stacked(
    click.option(
        "-p",
        "--project-name",
        metavar="NAME",
        help="The Compose project's name, which is its namespace.",
    ),
    _repeatable("--profile", "profiles", "NAME", "Include the services of a Compose profile."),
    _repeatable("--without", "without", "SERVICE", "Leave a Compose service out."),
    _repeatable("--env-file", "env_files", "FILE", "Compose variables, in place of .env."),
)


prune_option = click.option(
    "--prune",
    is_flag=True,
    help="Delete what an earlier apply of the same files made and this one does not.",
)
