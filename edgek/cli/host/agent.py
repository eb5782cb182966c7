"""`edgek agent`: runs this host's agent. The flags are the fields of Config."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Any

import attrs
import click

from edgek.agent.configload import FIELDS, FILE_DEFAULT, load
from edgek.config import Config
from edgek.errors import Cloned, EdgekError, Invalid

_SWITCH: dict[str, Any] = {"is_flag": False, "flag_value": "true"}  # --witness alone means true.
WIDTH_MAX = 120  # of the help: a setting is a line where the terminal has room for it
EXIT_CONFIG = 78  # EX_CONFIG of sysexits.h: a restart would not help
EXIT_CLONED = 79  # The state directory is a copy of a running host's. A restart would not help.


def _flags(command: click.Command) -> click.Command:
    for field in [f for f in attrs.fields(Config) if f.name in FIELDS]:
        kind = FIELDS[field.name]
        command.params.append(
            click.Option(
                [f"--{field.name.replace('_', '-')}", field.name],
                metavar=_metavar(kind),
                **(_SWITCH if kind is bool else {}),
                help=f"{field.metadata['words']}  [default: {_default(field)}]",
            )
        )
    return command


def _default(field: attrs.Attribute[Any]) -> str:
    value = field.default
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, float):
        return f"{value:g}"
    return field.metadata["empty"] if value in (attrs.NOTHING, "", ()) else str(value)


def _metavar(kind: Any) -> str:
    if kind is bool:
        return "true|false"
    return {int: "N", float: "SECONDS", Path: "PATH", str: "TEXT"}.get(kind, "A,B,…")


@click.command(
    context_settings={"max_content_width": WIDTH_MAX},
    epilog="""\b
Examples:
  edgek agent                          as the systemd unit runs it
  edgek agent --config ./agent.toml    settings from a file
  EDGEK_NODE_NAME=attic edgek agent    settings from the environment
""",
)
@click.option(
    "--config",
    "file",
    type=click.Path(path_type=Path, dir_okay=False),
    help=f"TOML file with the settings below [default: {FILE_DEFAULT}, if it exists]",
)
@click.option(
    "--log-level",
    type=click.Choice(["debug", "info", "warning", "error"]),
    default="info",
    show_default=True,
)
def agent(file: Path | None, log_level: str, **flags: Any) -> None:
    """Run this host's agent in the foreground.

    One process runs the store, the API, the controllers, the pods, the network and DNS. Containers
    keep running when it stops or is killed, and it adopts them when it starts again.

    Each setting can be a flag, an environment variable (EDGEK_POD_CIDR=...), or a line in the file
    (pod_cidr = "...").
    """
    from edgek.agent.host_checks import start
    from edgek.host.runtime.podman import early_start
    from edgek.util import memory

    memory.prepare()
    try:
        config = load(flags, os.environ, file)
    except Invalid as invalid:
        for error in invalid.errors:
            click.echo(f"edgek agent: {error}", err=True)
        sys.exit(EXIT_CONFIG)
    early_start.request(config)
    from edgek.agent import daemon

    memory.imported()
    try:
        sys.exit(daemon.main(config, log_level))
    except Cloned as error:
        click.echo(f"edgek agent: {error}", err=True)
        sys.exit(EXIT_CLONED)
    except EdgekError as error:
        click.echo(f"edgek agent: {error}", err=True)
        sys.exit(1)
    except (OSError, ExceptionGroup) as error:
        refusal = start.explain(error, config)
        if refusal is None:
            raise
        click.echo(f"edgek agent: {refusal}", err=True)
        sys.exit(EXIT_CONFIG if refusal.check == "capability" else 1)


_flags(agent)
