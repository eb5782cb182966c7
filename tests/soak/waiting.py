"""Waits until the outcome of a step is known."""

import json
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from tests.soak import rules
from tests.soak.ledger.images import CRASHING, DEAD
from tests.soak.observations import Answer
from tests.soak.owner import APP, Owner
from tests.soak.terminal import Status, seconds
from tests.support.polling import poll

PATIENCE_S = 180.0
POLL_S = 0.2
DEADLINE_S = 25  # for a new version to become healthy
# How long the status and the application must stay as they are before the owner believes it
EXPECTED_S = 1.0
FAILING_S = 5.0
UNSETTLED_S = 15.0
SURPRISING_S = 45.0


@dataclass(frozen=True)
class View:
    status: Status
    answer: Answer | None


def until[T](get: Callable[[], T], limit_s: float = PATIENCE_S) -> T:
    """Return the first true result, or the last one within the limit."""
    return poll(get, limit_s)


def at_rest(owner: Owner) -> View:
    """Return the status and the application's answer once waiting will not change them."""
    owner.wait_out_accident()
    began = changed = time.time()
    last = None
    is_guarded: bool | None = None  # whether a failing version has a snapshot to go back to
    with owner.terminal.watching():
        while True:
            view = View(owner.terminal.status, owner.client.answer_since(began))
            _allow_rollback(owner, view.status)
            fails = is_failing(owner)
            if fails and is_guarded is None:
                is_guarded = bool(snapshots_since(owner, owner.began))
                shorten_deadline(owner)
                continue
            if fails and not is_guarded and time.time() > began + FAILING_S:
                return view
            present = [view.status.state, view.status.is_changing(), view.answer, fails]
            if present != last:
                last = present
                changed = time.time()
            if time.time() > min(changed + _steady_s(owner, view, fails), began + PATIENCE_S):
                return view
            time.sleep(POLL_S)


def shorten_deadline(owner: Owner) -> None:
    """Spare the ten minutes that an unhealthy version gets. Each apply brings those back."""
    patch = json.dumps({"spec": {"progressDeadlineSeconds": DEADLINE_S}})
    owner.terminal.run(f"patch {APP} -p '{patch}'")


def is_failing(owner: Owner) -> bool:
    """Return whether a version that cannot serve has started, and the owner has not acted yet."""
    is_new = owner.live_version() != owner.leaving
    return owner.runs() and is_new and owner.live_kind() in (CRASHING, DEAD)


def is_as_promised(owner: Owner, view: View) -> bool:
    if view.answer is None:
        return not owner.runs()
    return not any(rules.commands_keep_promises(owner.promise, view.answer))


def is_rolled_back(entry: dict[str, Any]) -> bool:
    """Return whether this cause or object of the status offers to retry an update."""
    text = entry["reason"] + entry.get("remedy", "")
    return "edgek rollout retry" in text or "edgek compose up -d --retry" in text


def snapshots_since(owner: Owner, since: float) -> list[dict[str, Any]]:
    """Return the snapshots that edgek has taken by itself since then, oldest first."""
    listed = owner.must("volume snapshots -n ledger -o json").items()
    recent = (each for each in listed if seconds(each["takenAt"]) >= int(since))
    automatic = (each for each in recent if not each["name"].startswith("mine-"))
    return sorted(automatic, key=lambda each: each["takenAt"])


def _steady_s(owner: Owner, view: View, fails: bool) -> float:
    is_settled = view.status.state == "Settled"
    if fails:
        # edgek leaves a version that does not exit to the owner, unless a rule says otherwise.
        is_left = owner.live_kind() == DEAD and "--before-update" in str(view.status)
        return FAILING_S if is_settled or is_left else PATIENCE_S
    if view.status.is_changing():
        return PATIENCE_S
    has_returned = owner.live_version() in owner.undone.keys() - {owner.leaving}
    if is_as_promised(owner, view) or has_returned:
        return EXPECTED_S
    return SURPRISING_S if is_settled else UNSETTLED_S


def _allow_rollback(owner: Owner, status: Status) -> None:
    """Let the former version and setting serve if edgek says that it has rolled an edit back."""
    if "edited" in owner.events and any(map(is_rolled_back, status.objects)):
        owner.promise.versions.add(owner.seen.version)
        owner.promise.settings.add(owner.seen.setting)
