"""Writes the recovery kit of the only BackupSchedule again."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures.kit import site
from edgek.procedures.kit.kits import PASSWORD, Kit
from edgek.procedures.protect import kit_file
from edgek.procedures.protect.proof import Proof, prove


class NewKitPlan(NamedTuple):
    slot: site.Slot
    path: Path
    kit: Kit
    warnings: list[str]

    def lines(self) -> list[str]:
        return [f"Warning: {warning}" for warning in self.warnings]


def plan(client: Client, given_path: str) -> NewKitPlan:
    """Raises Failure."""
    addresses = {each["spec"]["repository"] for each in site.every(client, "BackupSchedule")}
    if len(addresses) != 1:
        count = "several repositories" if addresses else "no repository"
        raise Failure(f"the backups have {count}", "name one with --to")
    slot = site.slot(client, addresses.pop())
    if PASSWORD not in slot.secret:
        raise Failure(f"the Secret {slot.secret_name} in {site.SECRETS} has no {PASSWORD}")
    path, kit = kit_file.path_for(slot.name, given_path), kit_file.kit_of(client, slot, slot.secret)
    return NewKitPlan(slot, path, kit, kit_file.check(client, path, kit))


def run(client: Client, plan: NewKitPlan, console: Console) -> Proof:
    """A new file is written even while the repository is away, since it may be the only copy of the
    password. A kit with other keys is replaced only by one that is proven. Raises Failure."""
    proof = None
    if kit_file.kit_at(plan.path) not in (None, plan.kit):
        proof = prove(client, plan.kit, console)
        if not proof.has_passed:
            message = (
                f"{plan.path} is unchanged, since the new kit could not be proven: {proof.text}"
            )
            raise Failure(message, "to write it all the same, name another file with --kit")
    kit_file.write(client, plan.path, plan.kit, console)
    site.note_kit(client, plan.slot)
    return proof or prove(client, plan.path, console)
