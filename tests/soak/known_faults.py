"""Faults of edgek that the soak test has found.

An open one is in KNOWN, with a narrow signature. A seed names those that it meets, and goes on.
`tests/e2e/soak/test_soak_faults.py` expects its replay to fail. When it is mended, move the replay
to MENDED, where it must pass.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from tests.soak.rules import Violation

if TYPE_CHECKING:
    from tests.soak.owner import Owner


@dataclass(frozen=True)
class Replay:
    steps: str
    shape: str = ""
    tries: int = 1  # more than one if it shows the fault only by chance


@dataclass(frozen=True)
class KnownFault:
    kinds: list[str]  # of the violations that it causes
    matches: Callable[[Violation, Owner], bool]
    replay: Replay


KNOWN: dict[str, KnownFault] = {}
MENDED = {
    "folder-loses-dot-files": Replay("move-away move-home"),
    "edited-tag-gets-no-snapshot": Replay("edit-version:crashing"),
    "dead-under-supervisor-passes": Replay("update:dead", "policy"),
    "restart-forfeits-undo": Replay("update:good restart undo"),
    "undo-takes-back-only-a-restart": Replay("update:good restart undo", "policy"),
    "undo-resolves-the-former-tag-anew": Replay(
        "update:good undo edit-version:good undo", "policy"
    ),
    "down-forfeits-undo": Replay("update:good down-up undo", "policy"),
    "undone-image-runs-on-restored-data": Replay("update:good undo-by-hand", "policy"),
    "undone-image-returns-after-down": Replay("update:damaging down-up", "policy"),
    "undone-image-returns-with-its-tag": Replay("update:damaging edit-version:crashing", "policy"),
    "restart-retries-failed-tag": Replay("edit-version:crashing/later restart", "policy"),
    # Which of the two claims is saved first differs from cluster to cluster.
    "copies-are-from-different-moments": Replay("back-up restore-backup", "two-folders", tries=3),
    "only-voter-cannot-be-removed": Replay("replace-host:node1"),
}


def replays() -> dict[str, Replay]:
    return MENDED | {name: fault.replay for name, fault in KNOWN.items()}


def name_of(violation: Violation, owner: Owner) -> str:
    """Return the name of the known fault that explains the violation, or ""."""
    for name, fault in KNOWN.items():
        if violation.kind in fault.kinds and fault.matches(violation, owner):
            return name
    return ""
