"""Sets up backups and replicas, waits for the first copies, and proves the recovery kit."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from edgek.api.answers.data import DataPlace
from edgek.client.console import Console, say_lines
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes.backups import data_places
from edgek.client.watching import Deadline
from edgek.procedures.kit import site
from edgek.procedures.kit.probing import Agree
from edgek.procedures.protect import kit_file, progress, replicas, spare_folders
from edgek.procedures.protect.backups import Backups
from edgek.procedures.protect.proof import Proof, prove


@dataclass(frozen=True)
class ProtectOptions:
    address: str | None = None  # of the repository; without one, no backups are set up
    replicas: bool = False
    kit: str | None = None  # the file or folder for the kit
    credentials: str | None = None
    timeout_s: float = 0
    yes: bool = False  # Nothing is asked, and a long freeze is not allowed.


@dataclass(frozen=True)
class ProtectionPlan:
    options: ProtectOptions
    places: list[DataPlace]
    backups: Backups | None
    replicas: replicas.ReplicasPlan

    def lines(self) -> list[str]:
        return [*self.replicas.lines, *(self.backups.lines if self.backups else ())]


class ProtectOutcome(NamedTuple):
    kit_path: Path | None
    proof: Proof
    problems: list[str]  # the copies that were not made


def plan(
    stack: ExitStack, client: Client, options: ProtectOptions, console: Console, agree: Agree
) -> ProtectionPlan:
    """Try the repository and the room for replicas. Raises Failure.

    No host can try a repository without a key for its server or the right to its directory. Those
    are the only changes, and each is first put to `agree`. Logins last until `stack` ends."""
    places = data_places(client)["items"]  # It lists every repository, which may take long.
    copies = replicas.ReplicasPlan()
    if options.replicas:
        copies = replicas.plan(stack, client, places, console)
    backups = None
    if options.address:
        backups = Backups(client, console, options.address, options.kit, options.credentials)
        backups.check(sum(place["sizeBytes"] or 0 for place in places), agree)
    return ProtectionPlan(options, places, backups, copies)


def run(client: Client, plan: ProtectionPlan, console: Console) -> ProtectOutcome:
    """Raises Failure."""
    options, kit_path, schedule = plan.options, None, ""
    if plan.backups:
        plan.backups.set_up()
        kit_path, schedule = plan.backups.kit_path, plan.backups.slot.name
    if options.replicas:
        spare_folders.prepare(client, plan.replicas.spares, console)
        site.start_replicas(client, on_part_time=plan.replicas.on_part_time)
    deadline = Deadline(options.timeout_s)
    try:
        problems = progress.follow(
            client,
            schedule,
            plan.places,
            console,
            replicas=options.replicas,
            deadline=deadline,
            yes=options.yes,
        )
    except Failure:
        say_lines(console, kit_file.reminder(kit_path) if kit_path else ())
        raise
    return ProtectOutcome(
        kit_path, prove(client, kit_path, console) if kit_path else Proof(), problems
    )
