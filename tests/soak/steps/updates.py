"""Steps that change the application's version, or undo that."""

import time

from tests.soak import sources, waiting
from tests.soak.ledger.images import CRASHING, DAMAGING, DEAD, GOOD
from tests.soak.observations import Span
from tests.soak.owner import APP, Owner, Update
from tests.soak.rules import Violation
from tests.soak.steps import lifecycle, points
from tests.soak.steps.catalog import step
from tests.soak.terminal import Done

KINDS = (GOOD, CRASHING, DEAD, DAMAGING)


def can_undo(owner: Owner) -> bool:
    return owner.runs() and owner.update is not None and owner.update.new == owner.live_version()


def _has_just_updated(owner: Owner) -> bool:
    return can_undo(owner) and not owner.update.since


def _wants_new_version(owner: Owner) -> bool:
    return owner.is_well() and not _has_just_updated(owner)


def follows_tag(owner: Owner) -> bool:
    return _wants_new_version(owner) and owner.tag == owner.tag_of[owner.live_version()]


@step(2, follows_tag, can_be_struck=False)
def move_tag(owner: Owner) -> None:
    owner.publish(GOOD)
    owner.must("update")  # It only lists.


@step(26, follows_tag, (GOOD, DAMAGING, *KINDS))
def update(owner: Owner, kind: str) -> None:
    owner.update = Update(time.time(), owner.live_version(), owner.publish(kind))
    waiting.shorten_deadline(owner)
    done = owner.edgek("update -n ledger --timeout 4m")
    if done.ok and not owner.is_struck():
        owner.promise.versions = {owner.update.new}
    elif "was rolled back" not in done.err:
        owner.promise.versions.add(owner.update.new)


@step(12, _wants_new_version, KINDS)
def edit_version(owner: Owner, kind: str) -> None:
    owner.tag = f"v{len(owner.tag_of) + 1}"
    owner.update = Update(time.time(), owner.live_version(), owner.publish(kind))
    sources.deliver(owner)
    owner.promise.versions = {owner.update.new}
    owner.events.add("edited")


@step(8, can_undo, cut_share=points.CUT_SHARE)
def undo(owner: Owner) -> None:
    _judge_undo(owner, points.restore(owner, "--before-update"))


@step(12, can_undo)
def undo_rollout(owner: Owner) -> None:
    _judge_undo(owner, owner.edgek(f"rollout undo {APP} --with-data{owner.yes()}"))


def _judge_undo(owner: Owner, done: Done) -> None:
    """Expect the former version with its data, or else a refusal that the manual allows."""
    last = owner.update
    if done.ok or owner.is_struck():
        owner.leaving = last.new
        owner.copy_taken = min(owner.copy_taken, last.began)
        owner.promise.versions = {last.old, last.new}
        owner.promise.settings = set(range(owner.setting + 1))
        waiting.at_rest(owner)
    if owner.live_version() == last.old:
        expect_undone(owner, last)
        return
    if done.ok:
        detail = f"version {owner.live_version()} runs after the undo, and not {last.old}"
        owner.judge([Violation(5, "not-undone", detail)])
    elif "moved" in last.since:
        owner.log("the manual allows the refusal, since the data has moved")
    elif waiting.snapshots_since(owner, last.began):
        detail = f"the update's snapshots are listed, but: {done.err.strip()}"
        owner.judge([Violation(5, "undo-refused", detail)])
    else:
        detail = f"version {last.new} has migrated the data, and no snapshot leads back"
        owner.judge([Violation(1, "no-snapshot", detail)])
    owner.update = None
    if done.ok or not owner.is_undamaged():
        go_forward(owner)


@step(40, lambda owner: can_undo(owner) and owner.update.since, cut_share=points.CUT_SHARE)
def undo_late(owner: Owner) -> None:
    undo(owner)


# A plain undo that is repeated after an accident would undo the undo.
@step(4, _has_just_updated, can_be_struck=False)
def undo_by_hand(owner: Owner) -> None:
    last = owner.update
    snapshots = waiting.snapshots_since(owner, last.began)
    if not snapshots:
        return
    lifecycle.stop(owner)
    for claim in owner.claims():
        owner.must(owner.from_snapshot(claim, snapshots[0]["name"]))
    owner.must(f"rollout undo {APP}{owner.yes()}")
    owner.tag = owner.tag_of[last.old]
    owner.note("undone by hand")
    expect_undone(owner, last)
    lifecycle.start(owner)


def _can_retry(owner: Owner) -> bool:
    is_offered = any(map(waiting.is_rolled_back, owner.put_off))
    return is_offered and owner.is_well() and owner.update is not None and not owner.update.since


@step(4, _can_retry, can_be_struck=False)
def retry(owner: Owner) -> None:
    owner.update.began = time.time()
    owner.undone.pop(owner.update.new, None)  # The owner asks for just that version.
    owner.promise.versions.add(owner.update.new)
    waiting.shorten_deadline(owner)
    owner.must(f"rollout retry {APP}")
    owner.edgek(f"rollout status {APP} --timeout 4m")


def go_forward(owner: Owner) -> None:
    """Get on after a known fault: accept the damaged rows, and take a new good version."""
    owner.leaving = owner.live_version()
    owner.undone.pop(owner.leaving, None)
    edit_version(owner, GOOD)
    owner.update = owner.intent = None
    owner.note("gave up")


def expect_undone(owner: Owner, last: Update) -> None:
    starts = (start for start in owner.laptop.starts if start.at > last.began)
    migrated = next(start.at for start in starts if start.version == last.new)
    owner.goes_back_to(Span(last.began, migrated))
    owner.means(last.old, last.began)
    owner.leaving = last.new
    owner.mark_undone(last.old)
