"""The option -o of commands that print a report, and that report as JSON or YAML."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import click

from edgek.cli import options
from edgek.cli.output import formats as output


def form_option(command: Any, *forms: str) -> Any:
    return click.option(
        "-o",
        "--output",
        "form",
        type=click.Choice(["text", *forms, "json", "yaml"]),
        default="text",
        show_default=True,
    )(command)


verbose_option = click.option(
    "-v", "--verbose", is_flag=True, help="Also show what is healthy, and the counters."
)


def show(document: Mapping[str, object], form: str) -> None:
    """Print it as JSON or YAML, if one of those was asked for."""
    if form == "yaml":
        output.write(output.yaml_text(document))
    elif form == "json":
        output.write(json.dumps(document, indent=2) + "\n")


def duration(ctx: click.Context, param: click.Parameter, value: str) -> int:
    """An option's time, such as "24h" or "7d", in whole seconds."""
    return int(options.duration(ctx, param, value))
