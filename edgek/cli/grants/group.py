"""The `edgek host` group, with the commands that work on every type of grant."""

from __future__ import annotations

import copy
import os

import click
from attrs import asdict

from edgek.api.grant import DEVICE, Grant
from edgek.cli import options
from edgek.cli.grants import (
    access,
    common,
    device,
    disk,
    docker,
    folder,
    home,
    lan,
    monitoring,
    share,
    ufw,
)
from edgek.cli.output import formats
from edgek.cli.output.documents import json_text
from edgek.client.failure import Failure
from edgek.errors import Invalid
from edgek.host.install.grants import ledger

SETTING = "agent.toml"


@click.command("list", epilog=options.examples("edgek host list"))
@click.option("-o", "--output", type=click.Choice(["json"]), help="Print JSON.")
def list_(output: str | None) -> None:
    """List this host's grants, and what each exposes."""
    with common.as_failure():
        found = [(e.grant, "unfinished" if e.pending else "granted") for e in ledger.recorded()]
    found += [(grant, SETTING) for grant in _of_settings()]
    warnings = {kind.name: kind.warning for kind in ledger.TYPES}
    if output:
        rows = [{**asdict(g), "state": s, "warning": warnings.get(g.type, "")} for g, s in found]
        formats.write(json_text({"grants": rows}))
    elif found:
        table = [(g.type, g.name, state, common.options_text(g)) for g, state in found]
        notes = {f"\n{g.type}: {warnings[g.type]}": 0 for g, _ in found if warnings.get(g.type)}
        formats.write(formats.table([("TYPE", "NAME", "STATE", "OPTIONS"), *table]))
        click.echo("".join(notes), nl=bool(notes))
    else:
        click.echo("This host has no grants.")


@click.command(
    epilog=options.examples("""
sudo edgek host revoke privileged
sudo edgek host revoke folder /srv/media
""")
)
@click.argument("type_", metavar="TYPE")
@click.argument("name", default="")
def revoke(type_: str, name: str) -> None:
    """Take a grant back, and remove what it set up on this host.

    TYPE and NAME are as in `edgek host list`. Only a device or a LAN address is taken from running
    containers.
    """
    from edgek.procedures.protect import redundant_replicas  # It is slow to import.

    with common.as_failure():
        names = [entry.grant.name for entry in ledger.recorded() if entry.grant.type == type_]
        if name and name not in names and os.path.realpath(name) in names:
            name = os.path.realpath(name)
        if type_ == DEVICE and f"edgek.dev/{name}" in names:
            name = f"edgek.dev/{name}"
        is_setting = any((g.type, g.name) == (type_, name) for g in _of_settings())
        if name in names or not is_setting:
            ledger.take_back(type_, name, redundant_replicas.names)
    if is_setting:
        hint = "remove the setting there, and run: sudo systemctl restart edgek"
        raise Failure(f"/etc/edgek/{SETTING} still grants this", hint)
    rest = (
        "with its devices stop, unless they mount a folder"
        if type_ == DEVICE
        else "were not stopped"
    )
    click.echo(f"Revoked: {Grant(type=type_, name=name)}. Running containers {rest}.")


def _of_settings() -> list[Grant]:
    from edgek.agent import configload
    from edgek.host.facts.grants import of_settings

    try:
        return list(of_settings(configload.load({}, {})))
    except Invalid as invalid:
        click.echo(f"edgek: the settings are left out: {invalid.errors[0]}", err=True)
        return []


def _locking(command: click.Command) -> click.Command:
    """Return a copy of a command that holds the lock once its arguments are parsed."""
    locking = copy.copy(command)
    locking.callback = command.callback and common.locked()(command.callback)
    return locking


# `folder` and `share` ask questions, so they take the lock themselves.
_CHANGING_COMMANDS = (
    revoke,
    access.host_network,
    access.privileged,
    monitoring.host_pid,
    monitoring.host_mounts,
    monitoring.logs,
    device.device,
    lan.lan,
    disk.forget_disk,
    docker.docker,
    ufw.ufw,
)


@click.group(
    commands=[list_, home.home, folder.folder, share.share, *map(_locking, _CHANGING_COMMANDS)],
    epilog=options.examples("""
edgek host list                      list this host's grants
sudo edgek host privileged           let containers be privileged
sudo edgek host revoke privileged    take that back
"""),
)
def host() -> None:
    """Grant pods what only root can give, on this host.

    A grant lasts across reboots, and a running container gets it when it next starts. `edgek why`
    prints the command for a pod that lacks one. `edgek help host-access` has more.
    """
