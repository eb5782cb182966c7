"""What the owner does after each step: look, undo damage, follow remedies, and apply the rules."""

import time

from tests.soak import remedies, rules, waiting
from tests.soak.hosts.base import NODES
from tests.soak.hosts.usage import Usage
from tests.soak.ledger.images import DAMAGING
from tests.soak.observations import Answer, Promise
from tests.soak.owner import Owner
from tests.soak.steps import points, updates
from tests.soak.terminal import seconds
from tests.soak.waiting import View


def check(owner: Owner, *, later: bool, is_last: bool = False) -> None:
    """Apply rules 1 to 5 and 8. With `later`, nothing is put right if the application answers.

    The advice to wait for a newer image is taken too, except in the last check."""
    view = _look(owner)
    deadline = time.monotonic() + waiting.PATIENCE_S
    has_waited = False
    while True:
        waits = not is_last and owner.is_undamaged() and remedies.is_only_to_wait(view.status)
        puts_off = (later or waits) and waiting.is_as_promised(owner, view)
        if puts_off or time.monotonic() > deadline:
            break
        if owner.runs() and not owner.is_undamaged() and owner.live_version() != owner.leaving:
            _undo_damage(owner, view)
        elif view.status.state == "Settled":
            break
        elif not remedies.follow(owner, view.status, has_waited=has_waited):
            owner.edgek("wait --settled --timeout 20s")
            has_waited = True
        view = _look(owner)
    owner.put_off = [cause for cause in view.status.causes if cause["state"] != "Warning"]
    owner.judge(rules.commands_keep_promises(owner.promise, view.answer))
    works = _check_data(owner, view.answer) if view.answer else not owner.runs()
    owner.judge(rules.status_is_true(view.status.state, works=works, remedied=not puts_off))


def check_usage(owner: Owner, first: Usage, steps: int) -> None:
    """Apply rule 6."""
    for node in NODES:
        usage = owner.hosts.usage(node)
        owner.log(f"{node}: {usage}")
        owner.judge(rules.usage_is_bounded(node, first, usage, steps))


def check_points(owner: Owner) -> None:
    """Apply rule 7."""
    history = points.history(owner)
    owner.before_update = history["beforeUpdate"]
    items = (item for item in history["items"] if item["name"] not in owner.wiped_points)
    owner.listed = {item["name"]: item for item in items}
    if owner.before_restore and owner.before_restore.name not in owner.listed:
        owner.before_restore = None
    for point in owner.points:
        if point.name not in owner.listed:
            owner.judge([rules.Violation(7, "point-gone", f"{point.name} was not deleted")])
    for name, item in owner.listed.items():
        files = {}
        for node in item["nodes"]:
            files |= owner.hosts.point_files(node, name)
        owner.log(f"{name} has {len(files)} files")
        first = owner.point_files.setdefault(name, files)
        taken = seconds(item["takenAt"])
        was_empty = any(span.since <= taken <= span.until for span in owner.empty_spans)
        violations = list(rules.point_is_unchanged(name, first, files, was_empty=was_empty))
        # An automatic point may have given way since it was listed.
        if violations and name in (each["name"] for each in points.history(owner)["items"]):
            owner.judge(violations)


def _look(owner: Owner) -> View:
    """Wait for the outcome, and apply rule 2."""
    view = waiting.at_rest(owner)
    starts = owner.laptop.starts[owner.starts_judged :]
    owner.starts_judged += len(starts)
    if owner.judge(rules.versions_keep_order(starts, owner.undone)):
        updates.go_forward(owner)
        return _look(owner)
    if view.answer:
        owner.mark_undone(view.answer.version)
    return view


def _undo_damage(owner: Owner, view: View) -> None:
    works = view.answer is not None
    owner.judge(rules.status_is_true(view.status.state, works=works, remedied=False))
    if updates.can_undo(owner):
        updates.undo(owner)
    else:
        detail = f"version {owner.live_version()} has started outside an update"
        owner.judge([rules.Violation(5, "unasked-version", detail)])
        updates.go_forward(owner)


def _check_data(owner: Owner, answer: Answer) -> bool:
    """Apply the rules to the live data. Return whether it could be read."""
    began = time.time()
    owed = [write for write in owner.client.writes if write.number not in owner.written_off]
    data = waiting.until(lambda: owner.client.read(answer.node), waiting.SURPRISING_S)
    if data is None:
        return False
    owner.log(f"read {len(data.rows)} rows, {len(data.damaged)} damaged; {len(owed)} are owed")
    if "gave up" in owner.events:
        owner.damage_accepted |= data.damaged
    data.damaged -= owner.damage_accepted
    if owner.live_kind() == DAMAGING and owner.live_version() != owner.leaving:
        data.damaged.clear()  # edgek cannot see this damage, so it counts after the owner's undo.
    if owner.intent:
        owner.judge(rules.restore_is_as_meant(owner.intent, answer.version, data))
        owner.intent = None
    violations = [
        *rules.writes_are_kept(owed, data, owner.terminal.reported, owner.copy_taken),
        *rules.rows_have_uploads(data.rows - owner.written_off, data),
        *rules.commands_keep_promises(owner.promise, answer, data.rows),
    ]
    for known in owner.judge(violations):
        owner.written_off |= known.rows
    owner.written_off |= {write.number for write in owed} - data.rows
    owner.seen = answer
    owner.promise = Promise({answer.node}, {answer.version}, {answer.setting, owner.setting})
    if owner.update and owner.update.new not in owner.undone and owner.put_off:
        owner.promise.versions.add(owner.update.new)  # The update may only be waiting.
    owner.copy_taken = began
    owner.leaving = 0
    owner.events.clear()
    return True
