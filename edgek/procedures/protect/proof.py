"""Proves a recovery kit, by reading a file of the repository with nothing but the kit."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import backups, cluster
from edgek.client.routes.backups import RepositoryAccess
from edgek.procedures.backups.repository import Repository
from edgek.procedures.kit import kits, site
from edgek.procedures.kit.kits import Kit
from edgek.storage.offsite import states


class Proof(NamedTuple):
    has_passed: bool = False
    text: str = ""  # what was read back, or why nothing was

    def sentence(self) -> str:
        return self.text if self.has_passed else f"Warning: the kit is not proven: {self.text}"


def prove(client: Client, kit: Path | Kit, console: Console) -> Proof:
    try:
        kit = kits.read(kit) if isinstance(kit, Path) else kit
        return Proof(True, _read_back(client, kit, console))
    except Failure as failure:
        return Proof(False, failure.message)


def _read_back(client: Client, kit: Kit, console: Console) -> str:
    """Return a sentence that says what was read. Raises Failure.

    A restore begins with the same file. Without a point, and on a witness, which cannot read one,
    it is the repository's own configuration."""
    from edgek.procedures.kit import kit_point  # It is slow to import.

    point = cluster.get(client, f"backupschedules/{kit.schedule}").get("status", {}).get("point")
    node = site.hosts(client)[0]["name"]
    if point and node == cluster.get(client, "cluster")["node"]:
        access = RepositoryAccess(address=kit.repository, secret=kit.secret)
        backup = Repository(client, access, console).contents(point)
        if kit_point.site_of(backup) != kit.site:
            raise Failure(f"the backup {point} is of another site than the kit")
        return f"With nothing but the kit, a file of the backup {point} was read back."
    answer = backups.probe(client, node, kit.repository, kit.secret)
    if answer["state"] != states.OPEN:
        raise Failure(answer["message"] or f"{node} cannot use the directory {kit.repository}")
    return "With nothing but the kit, the repository's configuration was read back."
