"""`edgek host device`."""

from __future__ import annotations

import os
import re
import shlex

import click

from edgek.api.grant import DEVICE, Grant
from edgek.api.machinery.rules import qualified_problem
from edgek.cli import options
from edgek.cli.grants import common
from edgek.client.failure import Failure
from edgek.host.facts import device_nodes as nodes


@click.command(
    epilog=options.examples("""
sudo edgek host device '/dev/serial/by-id/*' --class serial
sudo edgek host device /dev/dri --class gpu --shared
sudo edgek host device usb:0bda:2838 --class radio
""")
)
@click.argument("paths", metavar="DEVICE...", nargs=-1, required=True)
@click.option("--class", "name", help="The name for pods' limits; serial means edgek.dev/serial.")
@click.option("--shared", is_flag=True, help="Give each container all devices of the class.")
def device(paths: tuple[str, ...], name: str | None, shared: bool) -> None:
    """Let pods open devices, by class or by hostPath, as any user.

    DEVICE is a path, a pattern or a folder below /dev, or usb:VENDOR:PRODUCT. It need not be
    attached yet. Granting a class again replaces its devices, and restarts
    the containers that have them. A class name with a slash is taken as it is.

    The system's disks, NVMe controllers, raw flash, memory, the kernel's log and consoles are
    refused. The host's own device nodes keep their owners and modes.
    """
    paths = tuple(os.path.normpath(path) for path in paths)
    words = re.findall("[a-z0-9]+", paths[0].removeprefix("/dev/").lower())
    name = name or "-".join(words)[-63:].lstrip("-") or DEVICE
    name = name if "/" in name else f"edgek.dev/{name}"
    if problem := qualified_problem(name):
        raise Failure(f"{name} cannot name a class: {problem}", "for example: --class serial")
    given = {"paths": shlex.join(paths)} | ({"shared": "true"} if shared else {})
    common.give(Grant(type=DEVICE, name=name, options=given))
    found = nodes.with_names([path for pattern in paths for path in nodes.matches(pattern)])
    click.echo(f"Attached now: {', '.join(found) or 'none'}")
    for path in paths:
        if lasting := next((link for link in found.get(path, ()) if "/by-id/" in link), None):
            click.echo(f"{path} can be another device after a replug. Better grant {lasting}")
