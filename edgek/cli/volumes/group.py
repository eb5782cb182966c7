"""The `edgek volume` group."""

from __future__ import annotations

import click

from edgek.cli import options
from edgek.cli.volumes import archives, files, move, promote, recover, snapshots, status, trash


@click.group(
    commands=[
        status.status,
        files.ls,
        files.cat,
        files.du,
        files.cp,
        files.rm,
        files.chown,
        trash.trash,
        trash.undelete,
        trash.adopt,
        trash.purge,
        move.move,
        recover.recover,
        promote.promote,
        promote.resume,
        snapshots.snapshot,
        snapshots.snapshots,
        snapshots.delete_snapshot,
        snapshots.restore,
        snapshots.clone,
        archives.export,
        archives.import_,
    ],
    epilog=options.examples("""
edgek volume status                  list the volumes and each node's free space
edgek volume ls data:/logs           list a directory of the claim named data
edgek volume cp data:/ backup        copy all its files to this machine
edgek volume move data attic         move it and its pods to the node attic
edgek volume snapshot data before    keep its present data under the name before
edgek volume export data data.tar    write it to an archive
edgek volume undelete data           bring a deleted claim back
edgek volume recover data            list its copies after a failure, and go on from one
"""),
)
def volume() -> None:
    """Inspect, copy and restore the data of persistent volumes.

    These commands work on any node, whether or not a pod runs. CLAIM is [NAMESPACE/]NAME, or
    pv/NAME for a volume itself. `edgek help volume-files` has more.
    """
