"""Steps that take, restore and delete the project's restore points."""

import json
import re
import shutil
import time
from typing import Any

from tests.soak import waiting
from tests.soak.hosts.base import NODES
from tests.soak.ledger.images import DAMAGING, GOOD
from tests.soak.observations import Span
from tests.soak.owner import Owner, Point
from tests.soak.rules import Violation, excused
from tests.soak.steps import lifecycle
from tests.soak.steps.catalog import step
from tests.soak.terminal import LOSS, Done

CUT_SHARE = 0.25
REMOVAL_TRIES = 5
UNDO_COMMAND = re.compile(r"To undo this, run: edgek project restore ledger (\S+)")


def history(owner: Owner) -> dict[str, Any]:
    return json.loads(owner.must("project history ledger -o json").out)


def knows_data(owner: Owner) -> bool:
    """Return whether the data is undamaged, and was read since it was last replaced."""
    return owner.is_undamaged() and "data replaced" not in owner.events


def _usable(owner: Owner) -> list[Point]:
    """Return the owner's points on the host that has the data."""
    return [point for point in owner.points if point.node == owner.data_node()]


def _can_undo_restore(owner: Owner) -> bool:
    point = owner.before_restore
    if not (point and point.node == owner.data_node() and knows_data(owner)):
        return False
    kind = owner.laptop.images.kinds[point.version]
    is_last_update = owner.update is not None and owner.update.new == point.version
    return kind == GOOD or (kind == DAMAGING and is_last_update)


@step(12, knows_data, cut_share=CUT_SHARE)
def take_point(owner: Owner) -> None:
    starts = len(owner.laptop.starts)
    done = owner.must_unless_struck("project snapshot ledger --timeout 4m -o json")
    if not done.ok:
        return
    name = json.loads(done.out)["point"]["name"]
    owner.points.append(present(owner, name, owner.began, owner.live_version(), lacking(owner)))
    if owner.laptop.starts[starts:] and not owner.strike:
        owner.judge([Violation(5, "restarted", "a snapshot has restarted the application")])


@step(20, lambda owner: knows_data(owner) and _usable(owner), ("name", "at"), cut_share=CUT_SHARE)
def restore_point(owner: Owner, way: str) -> None:
    """Go back to the owner's oldest point by its name, or to the newest by its time."""
    if way == "name":
        go_to(owner, _usable(owner)[0], _usable(owner)[0].name)
        return
    point = _usable(owner)[-1]
    go_to(owner, point, f"--at {owner.listed[point.name]['takenAt']}")


def _can_lose_folder(owner: Owner) -> bool:
    is_at_home = owner.is_well() and owner.uses_folder()
    return is_at_home and knows_data(owner) and bool(_usable(owner))


@step(8, _can_lose_folder, cut_share=CUT_SHARE)
def restore_removed_folder(owner: Owner) -> None:
    """Remove ./data under the running application, and go back to the newest point."""
    folder = owner.hosts.path(owner.home, f"{owner.hosts.project_dir(owner.home)}/data")
    removed = folder.rename(folder.with_name("removed"))
    for _ in range(REMOVAL_TRIES):  # The application may add a file meanwhile.
        shutil.rmtree(removed, ignore_errors=True)
    assert not removed.exists()
    owner.hosts.sync(owner.home)
    point = _usable(owner)[-1]
    removed_at = int(time.time())
    go_to(owner, point, point.name)
    owner.before_restore = None  # That point lacks the database.
    if len(owner.claims()) == 1:  # The project then had no file to save.
        owner.empty_spans.append(Span(removed_at, time.time()))


@step(20, _can_undo_restore, cut_share=CUT_SHARE)
def undo_restore(owner: Owner) -> None:
    go_to(owner, owner.before_restore, owner.before_restore.name)


@step(8, lambda owner: owner.put_off, cut_share=CUT_SHARE)
def dismiss(owner: Owner) -> None:
    owner.must("project dismiss ledger")
    if LOSS.search(str(waiting.at_rest(owner).status)):
        owner.judge([Violation(5, "not-dismissed", "the status still reports rewound writes")])


@step(8, lambda owner: len(owner.listed) > 1, ("oldest", "newest"), cut_share=CUT_SHARE)
def delete_point(owner: Owner, which: str) -> None:
    """Delete a point, but not the way back from the last update."""
    names = [name for name in owner.listed if name != owner.before_update]
    name = names[0] if which == "oldest" else names[-1]
    done = owner.should(f"project delete-point ledger {name} --yes")
    owner.wait_out_accident()
    is_listed = any(item["name"] == name for item in history(owner)["items"])
    if is_listed and not done.ok:
        return
    owner.points = [point for point in owner.points if point.name != name]

    def is_gone() -> bool:
        return not any(owner.hosts.point_files(node, name) for node in NODES)

    if is_listed or not waiting.until(is_gone):
        owner.judge([Violation(5, "not-deleted", f"the point {name} or its files are left")])


def restore(owner: Owner, target: str) -> Done:
    """Run `edgek project restore` without a registry, and remember the point that undoes it."""
    began = time.time()
    version = owner.live_version()
    lacked = lacking(owner)
    with owner.laptop.images.withdrawn():
        done = owner.edgek(f"project restore ledger {target} --timeout 4m --yes")
    owner.before_restore = None
    if not done.ok or owner.is_struck():  # A repeated restore saves what the first has restored.
        return done
    if printed := UNDO_COMMAND.search(done.out):
        owner.before_restore = present(owner, printed[1], began, version, lacked)
    else:
        owner.judge([Violation(5, "no-way-back", "the restore has not said how to undo it")])
    return done


def lacking(owner: Owner) -> frozenset[int]:
    """Return the rows that the live data may lack, also if it is unread since its last rewind."""
    unread = excused(owner.client.writes, owner.terminal.reported, owner.copy_taken)
    return unread | owner.written_off


def present(owner: Owner, name: str, began: float, version: int, lacked: frozenset[int]) -> Point:
    """Return what a point must hold that edgek has just taken."""
    return Point(
        name,
        Span(began, time.time()),
        version,
        settings=frozenset(owner.promise.settings),
        node=owner.data_node(),
        written_off=lacked,
    )


def go_to(owner: Owner, point: Point, target: str) -> None:
    """Restore the point, expect its data, version and variable, and have the project run."""
    done = restore(owner, target)
    if not done.ok:
        if not owner.strike:
            owner.judge([Violation(5, "refused", f"the restore: {done.err.strip()}")])
        return
    held = {w.number for w in owner.client.writes if w.acknowledged < point.taken.since}
    owner.written_off = (owner.written_off - held) | point.written_off
    owner.goes_back_to(point.taken)
    owner.undone.pop(point.version, None)  # The owner asks for just that version.
    owner.mark_undone(point.version)
    if owner.update and owner.update.new != point.version:
        owner.update = None
    owner.note("data replaced")
    if owner.state == "down":
        lifecycle.up(owner)
        owner.promise.settings |= point.settings
    else:
        owner.promise.settings = set(point.settings)
    if owner.state == "stopped":
        lifecycle.start(owner)
    owner.means(point.version, point.taken.since)
