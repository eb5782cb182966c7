"""The `edgek project` group."""

from __future__ import annotations

import click

from edgek.cli import options
from edgek.cli.projects import listing, move, points, remove, restore


@click.group(
    commands=[
        listing.list_,
        listing.history,
        points.snapshot,
        restore.restore,
        move.move,
        remove.remove,
        points.dismiss,
        points.delete_point,
    ],
    epilog=options.examples("""
edgek project list
edgek project history blog                   its restore points
edgek project snapshot blog                  take one now, before something risky
edgek project restore blog --before-update   undo the last update, with its data
edgek project move blog attic:/mnt/ssd/blog  to another host, disk or path
edgek project remove blog                    end it; its folder stays
edgek project dismiss blog                   accept what a restore has rewound
"""),
)
def project() -> None:
    """List projects, move them, and take them back to an earlier time.

    A project is a Compose project or a namespace. In or below a Compose project's folder, you can
    leave its name out. `edgek help updates` and `edgek help recovery` have more.
    """
