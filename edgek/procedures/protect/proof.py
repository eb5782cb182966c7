"""Proves a recovery kit, by reading a file of the repository with nothing but the kit."""

from __future__ import annotations

from edgek.cli.console import Terminal
from edgek.client.backups import Access
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures.backups.repository import Repository
from edgek.procedures.kit import kit_point, probing, site
from edgek.procedures.kit.kits import Kit
from edgek.storage.offsite import states


def read_back(kit: Kit) -> str:
    """Return a sentence that says what was read. Raises Failure.

    A restore begins with the same file. Without a point, and on a witness, which cannot read one,
    it is the repository's own configuration."""
    point = site.native(f"backupschedules/{kit.schedule}").get("status", {}).get("point")
    node = site.hosts()[0]["name"]
    if point and node == site.native("cluster")["node"]:
        backup = Repository(Client(), Access("", kit.repository, kit.secret), Terminal()).contents(
            point
        )
        if kit_point.site_of(backup) != kit.site:
            raise Failure(f"the backup {point} is of another site than the kit")
        return f"With nothing but the kit, a file of the backup {point} was read back."
    answer = probing.probe(node, kit.repository, kit.secret)
    if answer["state"] != states.OPEN:
        raise Failure(answer["message"] or f"{node} cannot use the directory {kit.repository}")
    return "With nothing but the kit, the repository's configuration was read back."
