"""The `edgek volume` group."""

from __future__ import annotations

import sys

import click

from edgek.cli import options
from edgek.cli.volumes import archives, files, move, recover, resume, snapshots, status, trash

SECTIONS = {
    "Look at volumes and their files": [
        status.status,
        files.ls,
        files.cat,
        files.du,
        files.cp,
        files.rm,
        files.chown,
    ],
    "Keep copies, and go back to one": [
        snapshots.snapshot,
        snapshots.snapshots,
        recover.recover,
        snapshots.delete_snapshot,
    ],
    "Move and copy volumes": [move.move, snapshots.clone, archives.export, archives.import_],
    "Deleted volumes": [trash.trash, trash.undelete, trash.adopt, trash.purge],
    "While a replica's host is away": [resume.resume],
}


class VolumeVerbs(click.Group):
    """Lists its verbs by job, and not by the alphabet."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self.commands)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name in ("restore", "promote") and not ctx.resilient_parsing:
            # click would suggest `resume`, which has another job.
            ctx.fail(f"No such command {cmd_name!r}. Did you mean 'recover'?")
        return super().get_command(ctx, cmd_name)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        width = max(map(len, self.commands))
        for title, verbs in SECTIONS.items():
            rows = [(f"{v.name:<{width}}", v.get_short_help_str(sys.maxsize)) for v in verbs]
            with formatter.section(title):
                formatter.write_dl(rows)


@click.group(
    cls=VolumeVerbs,
    commands=[verb for verbs in SECTIONS.values() for verb in verbs],
    epilog=options.examples("""
edgek volume status                  list the volumes and each node's free space
edgek volume ls data:/logs           list a directory of the claim named data
edgek volume cp data:/ backup        copy all its files to this machine
edgek volume move data attic         move it and its pods to the node attic
edgek volume snapshot data before    keep its present data under the name before
edgek volume recover data            list its copies, and go on from one
edgek volume export data data.tar    write it to an archive
edgek volume undelete data           bring a deleted claim back
"""),
)
def volume() -> None:
    """Inspect, copy and restore the data of persistent volumes.

    These commands work on any node, whether or not a pod runs. CLAIM is [NAMESPACE/]NAME, or
    pv/NAME for a volume itself. `edgek help volumes` has more. To snapshot, restore or move all
    volumes of a project together, use `edgek project`.
    """
