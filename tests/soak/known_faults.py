"""Faults of edgek that are known. A seed names those that it meets, and goes on.

Each has a narrow signature, and a replay that `tests/e2e/soak/test_soak_faults.py` expects to fail.
When one is mended, set its `is_mended`: then only 2026.12.3 is excused, and its replay must pass.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from tests.soak.ledger.images import DEAD
from tests.soak.observations import upload_of
from tests.soak.rules import ROUNDING_S, Violation

if TYPE_CHECKING:
    from tests.soak.owner import Owner

Signature = Callable[[Violation, "Owner"], bool]


@dataclass(frozen=True)
class KnownFault:
    kinds: list[str]  # of the violations that it causes
    matches: Signature
    replay: str
    shape: str
    is_mended: bool
    by_points: bool  # It remains after an upgrade, for the last update that 2026.12.3 made.
    tries: int  # more than one if the replay shows it only by chance


KNOWN: dict[str, KnownFault] = {}


def name_of(violation: Violation, owner: "Owner") -> str:
    """Return the name of the known fault that explains the violation, or ""."""
    ran_level_4 = "older" in owner.shape and (owner.on_release or "upgrade" in owner.events)
    for name, fault in KNOWN.items():
        is_present = not fault.is_mended or ran_level_4
        if fault.by_points and owner.update and not owner.update.has_point:
            is_present = True
        if is_present and violation.kind in fault.kinds and fault.matches(violation, owner):
            return name
    return ""


def known(
    kinds: str,
    replay: str,
    shape: str = "",
    *,
    is_mended: bool = False,
    by_points: bool = False,
    tries: int = 1,
) -> Callable[[Signature], Signature]:
    def add(matches: Signature) -> Signature:
        name = matches.__name__.replace("_", "-")
        KNOWN[name] = KnownFault(kinds.split(), matches, replay, shape, is_mended, by_points, tries)
        return matches

    return add


@known("no-upload", "move-away move-home", is_mended=True)
def folder_loses_dot_files(violation: Violation, owner: "Owner") -> bool:
    only_at_top = all(upload_of(row).path.startswith(".") for row in violation.rows)
    return only_at_top and "folder written by the release" in owner.events


@known("no-snapshot", "edit-version:crashing", is_mended=True, by_points=True)
def edited_tag_gets_no_snapshot(_: Violation, owner: "Owner") -> bool:
    return owner.update.is_edit and "policy" not in owner.shape


@known("settled-but-down", "update:dead", "policy", is_mended=True, by_points=True)
def dead_under_supervisor_passes(_: Violation, owner: "Owner") -> bool:
    is_unnoticed = owner.live_kind() == DEAD and owner.live_version() != owner.leaving
    return is_unnoticed and "health" not in owner.shape


@known("undo-refused", "update:good restart undo", is_mended=True, by_points=True)
def restart_forfeits_undo(_: Violation, owner: "Owner") -> bool:
    since = owner.update.since
    return "restarted" in since and "recreated" not in since and "policy" not in owner.shape


@known("not-undone", "update:good restart undo", "policy", is_mended=True, by_points=True)
def undo_takes_back_only_a_restart(_: Violation, owner: "Owner") -> bool:
    has_stayed = owner.live_version() == owner.update.new
    return has_stayed and "restarted" in owner.update.since and "policy" in owner.shape


@known("not-undone", "update:good undo edit-version:good undo", "policy", is_mended=True)
def undo_resolves_the_former_tag_anew(_: Violation, owner: "Owner") -> bool:
    return owner.update.is_edit and owner.live_version() != owner.update.new


@known("undo-refused", "update:good down-up undo", "policy", is_mended=True, by_points=True)
def down_forfeits_undo(_: Violation, owner: "Owner") -> bool:
    return "recreated" in owner.update.since


@known("returned newer-data", "update:good undo-by-hand", "policy", is_mended=True, by_points=True)
def undone_image_runs_on_restored_data(_: Violation, owner: "Owner") -> bool:
    return "undone by hand" in owner.events


@known("returned", "update:damaging down-up", "policy", is_mended=True, by_points=True)
def undone_image_returns_after_down(violation: Violation, owner: "Owner") -> bool:
    return "recreated" in owner.events and owner.tag_of[violation.version] == owner.tag


@known("returned", "update:damaging edit-version:crashing", "policy", is_mended=True)
def undone_image_returns_with_its_tag(_: Violation, owner: "Owner") -> bool:
    last = owner.update
    return bool(last and last.is_edit and owner.tag == owner.tag_of[last.old])


@known("returned", "edit-version:crashing/later restart", "policy", is_mended=True, by_points=True)
def restart_retries_failed_tag(violation: Violation, owner: "Owner") -> bool:
    is_in_file = owner.tag_of[violation.version] == owner.tag
    was_rolled_back = owner.tag != owner.tag_of[owner.seen.version]
    return "restarted" in owner.events and is_in_file and was_rolled_back


# Which of the two claims is saved first differs from cluster to cluster.
@known("no-upload", "back-up restore-backup", "two-folders", is_mended=True, tries=3)
def copies_are_from_different_moments(violation: Violation, owner: "Owner") -> bool:
    if "recovered" not in owner.events or "two-folders" not in owner.shape:
        return False
    affected = (write for write in owner.client.writes if write.number in violation.rows)
    return all(write.acknowledged >= owner.copy_taken - ROUNDING_S for write in affected)


@known("removal-refused", "replace-host:node1", is_mended=True)
def only_voter_cannot_be_removed(violation: Violation, _: "Owner") -> bool:
    return "it is a fencing voter" in violation.detail
