"""Parses a command with the CLI's own parser, without running it or converting its values."""

import shlex
from itertools import groupby

import click

from edgek.cli.root import edgek


def parse(words):
    """Raise click.UsageError unless the words after `edgek` are a whole command."""
    command, rest, context = edgek, list(words), None
    while True:
        context = click.Context(command, context, **command.context_settings)
        values, rest, _ = command.make_parser(context).parse_args(rest)
        for parameter in command.params:
            if parameter.required and parameter.value_is_missing(values.get(parameter.name)):
                raise click.MissingParameter(ctx=context, param=parameter)
        if not isinstance(command, click.Group):
            break
        if not rest:
            if command.invoke_without_command:
                return
            raise click.UsageError("a verb is missing")
        verb, *rest = rest
        if (command := command.get_command(context, verb)) is None:
            raise click.UsageError(f"no such verb: {verb}")
    if rest and not context.allow_extra_args:
        raise click.UsageError(f"too many arguments: {rest}")


def check(words):
    """Parse those parts of a step's command that are edgek's."""
    if words[:2] == ["sh", "-c"]:
        words = shlex.split(words[2].replace("$(date +%s)", "1"))
    for _, part in groupby(words, lambda word: word in ("|", "&&")):
        match list(part):
            case ["edgek", *rest] | ["sudo", "edgek", *rest]:
                parse(rest)
