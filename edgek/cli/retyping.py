"""Writes the running command again with other options, for a person to copy and run."""

from __future__ import annotations

import os
import shlex
from collections.abc import Collection, Iterator, Sequence

import click

from edgek.api.remedies.steps import Command, Expanded
from edgek.client import destination
from edgek.client.caller import ARGUMENTS

# The values of these are NAME=VALUE, and may be passwords. What is printed may reach a log.
_HIDDEN = frozenset({"--env", "--set", "--build-arg"})
_UNTYPED = "${VALUE:?type it again}"  # A shell refuses the line until a person has replaced this.


def line(
    ctx: click.Context, typed: Sequence[str], added: Sequence[str], without: Collection[str]
) -> str:
    """Return the line `typed`, whose verb has this context, with `added` behind the verb.

    An option in `without` is left out with its value, by whichever name it was typed."""
    verb_end = _end_of_verb(ctx, typed)
    arguments = _arguments(ctx.command, list(typed[verb_end:]), without)
    return _joined(["edgek", *typed[:verb_end], *added, *arguments])


def other(ctx: click.Context, words: Sequence[str]) -> str:
    """Return the line of another verb, with the options that have chosen this one's cluster."""
    given = sorted(ctx.find_root().find_object(set) or ())
    chosen = (f"{flag}={os.environ[destination.FLAGS[flag]]}" for flag in given)
    return _joined(["edgek", *chosen, *words])


def sibling(ctx: click.Context, typed: Sequence[str], words: Sequence[str]) -> str:
    """Return the line of another verb of the same group, for the same project and cluster."""
    return other(ctx, [*typed[: _end_of_verb(ctx, typed) - 1], *words])


def _joined(words: Sequence[str]) -> str:
    return str(Command(("sudo", *words) if "SUDO_USER" in os.environ else tuple(words)))


def _end_of_verb(ctx: click.Context, typed: Sequence[str]) -> int:
    """Return the place behind the verb's last word. A value, as in `-p up`, is none of them."""
    options = _options(ctx)
    names = ctx.command_path.split()[1:]
    at = 0
    while names and at < len(typed):
        if typed[at] == names[0]:
            del names[0]
        elif typed[at] in options and not options[typed[at]].is_flag:
            at += 1
        at += 1
    return at


def _options(ctx: click.Context | None) -> dict[str, click.Option]:
    """Return the options of a verb and of its groups by their names."""
    if ctx is None:
        return {}
    return _options_of(ctx.command) | _options(ctx.parent)


def _options_of(command: click.Command) -> dict[str, click.Option]:
    options = [param for param in command.params if isinstance(param, click.Option)]
    return {name: option for option in options for name in option.opts}


def _arguments(command: click.Command, rest: list[str], without: Collection[str]) -> Iterator[str]:
    options = _options_of(command)
    while rest and rest[0] != "--":
        word = rest.pop(0)
        name = word.partition("=")[0] if word.startswith("--") else word[:2]
        option = options.get(name)
        if option is None:
            if ARGUMENTS not in without or (word.startswith("-") and word != "-"):
                yield word
            if not command.allow_interspersed_args:
                break  # The rest belongs to the program that the verb runs.
            continue
        words = [word]
        if word == name and not option.is_flag and rest:
            words.append(rest.pop(0))
        if _HIDDEN.intersection(option.opts):
            value = words[1] if word == name else word.removeprefix(name).removeprefix("=")
            key, equals, _ = value.partition("=")
            words = [name, Expanded(f'{shlex.quote(key)}="{_UNTYPED}"') if equals else key]
        if set(without).isdisjoint(option.opts):
            yield from words
    if ARGUMENTS not in without:
        yield from rest
