"""`edgek host forget-disk`."""

from __future__ import annotations

import os
import pwd
from pathlib import Path

import click

from edgek.cli import options
from edgek.cli.grants import common
from edgek.client.failure import Failure
from edgek.host.install.grants import ledger
from edgek.host.install.grants.refusals import settings
from edgek.host.install.system import STATE, USER, VENV, exclusive, run
from edgek.host.mounts import seen_disks, table
from edgek.host.mounts.folders import Folders
from edgek.util import mountinfo


@click.command("forget-disk", epilog=options.examples("sudo edgek host forget-disk /mnt/usb"))
@click.argument("mount_point", type=click.Path(path_type=Path, readable=False))
def forget_disk(mount_point: Path) -> None:
    """Stop waiting for a disk that was removed on purpose.

    Its pods then start with what the directory itself holds, which may be nothing. No file is
    changed. Once a pod has used a disk there again, pods wait for that disk as before.

    For a disk that is still mounted, it confirms that you have taken it out of a mergerfs pool.
    """
    from edgek.storage.layout.mounts import UNIT
    from edgek.storage.local.disks import named_mounts

    point = Path(os.path.realpath(mount_point))
    with common.as_failure(), exclusive():
        state = Path(settings().get("state_dir", STATE))
        if table.Table(mountinfo.entries()).has_disk_at(point):
            if not seen_disks.SeenDisks(state).is_in_pool(point):
                raise Failure(f"A disk is mounted at {point}.", "unmount it first")
            _record("leave-pools", state, point)
            click.echo(f"Pods no longer wait for a pool that lacks the disk at {point}.")
            return
        for mount in (each for each in named_mounts() if Path(each.point) == point):
            is_unit = mount.type == UNIT
            hint = f"disable {mount.source}" if is_unit else "remove its line in /etc/fstab"
            raise Failure(f"This host still expects a disk at {point}.", f"first {hint}")
        _record("forget", state, point)
        folders = Folders(entry.grant for entry in ledger.recorded())
    click.echo(f"Pods no longer wait for a disk at {point}. They start within a minute.")
    for folder in (each for each in folders if Path(each.disk) == point):
        click.echo(f"The grant of {folder.path} was for that disk. {folder.renewal()}")


def _record(verb: str, state: Path, point: Path) -> None:
    try:
        group = pwd.getpwnam(USER).pw_gid
    except KeyError:
        raise Failure("edgek is not installed on this host.") from None
    program = (f"{VENV}/bin/python", "-I", "-m", seen_disks.__name__)
    run(*program, verb, state, point, user=USER, group=group, extra_groups=[], cwd="/")
