"""The options and the printing that the commands of `edgek project` share."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Protocol

import click

from edgek.cli.console import Terminal
from edgek.cli.output import reports
from edgek.client.console import say_lines

dry_run_option = click.option("--dry-run", is_flag=True, help="Only say what would happen.")
yes_option = click.option("-y", "--yes", is_flag=True, help="Do not ask.")


class _Plan(Protocol):
    def lines(self) -> Iterable[str]: ...

    def document(self) -> Mapping[str, object]: ...


def console_for(form: str) -> Terminal:
    return Terminal(is_document=form != "text")


def say(lines: Iterable[str], form: str = "text") -> None:
    """Print lines for a person. They go to standard error if the output is a document."""
    say_lines(console_for(form), lines)


def show_plan(plan: _Plan, form: str, *, dry_run: bool) -> None:
    say(plan.lines(), form)
    if dry_run:
        say(["Nothing was changed (dry run)."], form)
        reports.show(plan.document(), form)


def show_result(lines: Iterable[str], document: Mapping[str, object], form: str) -> None:
    """Print either the lines or the document."""
    if form == "text":
        say(lines)
    reports.show(document, form)
