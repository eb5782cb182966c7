"""Steps that copy the data, restore it or move it."""

import math
import time
from collections.abc import Iterator
from contextlib import contextmanager

from tests.soak import sources
from tests.soak.observations import Span
from tests.soak.owner import Copy, Owner
from tests.soak.rules import Violation, excused
from tests.soak.steps import lifecycle
from tests.soak.steps.catalog import step
from tests.soak.terminal import LOSS, seconds

SCHEDULE = "backupschedule/offsite"


def _fits(owner: Owner, copy: Copy | None) -> bool:
    """Return whether the version that runs can use this copy."""
    return copy is not None and owner.is_undamaged() and copy.version <= owner.live_version()


@step(5, Owner.is_undamaged)
def snapshot(owner: Owner) -> None:
    name = f"mine-{len(owner.terminal.commands)}"
    # The database comes first, so that the uploads' snapshot has all that its rows name.
    if all(owner.should(f"volume snapshot {claim} {name}").ok for claim in owner.claims()):
        owner.snapshot = Copy(name, Span(owner.began, time.time()), owner.live_version())
        owner.snapshot_lacks = frozenset(owner.written_off)


@step(15, lambda owner: _fits(owner, owner.snapshot))
def restore(owner: Owner) -> None:
    commands = [owner.from_snapshot(claim, owner.snapshot.name) for claim in owner.claims()]
    _put_back(owner, owner.snapshot, commands)


@step(3, Owner.is_undamaged)
def back_up(owner: Owner) -> None:
    if owner.has_schedule:
        owner.must(f"annotate {SCHEDULE} edgek.dev/run={int(owner.began)} --overwrite")
    else:
        password = "--from-file=RESTIC_PASSWORD=/dev/stdin"
        owner.edgek(f"create secret generic offsite -n kube-system {password}", "sesame")
        spec = {
            "repository": owner.hosts.repository,
            "secretRef": {"name": "offsite"},
            "schedule": "0 3 29 2 *",
        }
        sources.apply_object(owner, "BackupSchedule", "offsite", spec)
        owner.has_schedule = True
    owner.backup = None
    if owner.should(f"wait --settled {SCHEDULE} --timeout 3m").ok:
        owner.backup = Copy("offsite", Span(owner.began, time.time()), owner.live_version())


@step(15, lambda owner: _fits(owner, owner.backup))
def restore_backup(owner: Owner) -> None:
    commands = []
    for claim in owner.claims():
        # A rollback or a restore may have started another run since.
        copy = newest_copy(owner, claim, "backup", owner.backup.taken.until)
        if copy is None or seconds(copy["time"]) < int(owner.backup.taken.since):
            owner.judge([Violation(5, "no-backup", f"the last backup of {claim} is not listed")])
            return
        source = f"--from {copy['id']} --node {owner.data_node()}"
        commands.append(f"volume recover {claim} {source}{owner.yes()}")
    _put_back(owner, owner.backup, commands)


@step(9, lambda owner: owner.is_undamaged() and owner.data_node() == owner.home)
def move_away(owner: Owner) -> None:
    move(owner, owner.spare_node())


@step(30, lambda owner: owner.is_undamaged() and owner.data_node() != owner.home)
def move_home(owner: Owner) -> None:
    move(owner, owner.home)


def move(owner: Owner, node: str) -> None:
    if owner.should(f"volume move {' '.join(owner.claims())} {node} --timeout 4m").ok:
        owner.promise.nodes = {node}
        owner.is_in_volumes = node != owner.home
        owner.note("data replaced")
        owner.note("moved")


def newest_copy(
    owner: Owner, claim: str, kind: str, until: float = math.inf
) -> dict[str, str] | None:
    listed = owner.must(f"volume recover {claim} -o json").items()
    usable = (c for c in listed if c["kind"] == kind and c["reachable"] and not c["problem"])
    usable = (copy for copy in usable if seconds(copy["time"]) <= until)
    return max(usable, key=lambda copy: copy["time"], default=None)


def _put_back(owner: Owner, copy: Copy, commands: list[str]) -> None:
    """Run a command for each claim, unless the first is refused."""
    with _as_one(owner):
        done = owner.edgek(commands[0])
        if done.ok:
            if copy is owner.snapshot:  # An undone restore may have brought those rows back.
                told = [Span(seconds(a), seconds(b)) for a, b in LOSS.findall(done.out)]
                owner.written_off |= owner.snapshot_lacks & excused(owner.client.writes, told, 0)
            for command in commands[1:]:
                owner.must(command)
            owner.goes_back_to(copy.taken)
            owner.note("data replaced")


@contextmanager
def _as_one(owner: Owner) -> Iterator[None]:
    """Keep the application from running between the changes of two claims."""
    stops = owner.runs() and len(owner.claims()) > 1
    if stops:
        lifecycle.stop(owner)
    yield
    if stops:
        lifecycle.start(owner)
