"""Steps that make a history in which it is easy to go back to the wrong place."""

import time
from collections.abc import Iterator

from tests.soak import rules, sources, waiting
from tests.soak.ledger import project
from tests.soak.ledger.images import CRASHING, DAMAGING, GOOD
from tests.soak.observations import Span
from tests.soak.owner import APP, Owner, Update
from tests.soak.rules import Violation
from tests.soak.steps import compose, copies, points, stores, updates
from tests.soak.steps.catalog import step

SOME_WRITES = 4


def _is_judged(owner: Owner) -> bool:
    """The releases go wrong here, so hosts that will be upgraded are spared until then."""
    is_ready = owner.is_well() and points.knows_data(owner)
    return is_ready and not owner.may_upgrade()


def _edits_file(owner: Owner) -> bool:
    return _is_judged(owner) and owner.source == "apply"


def _is_at_home(owner: Owner) -> bool:
    return _edits_file(owner) and owner.uses_folder()


def _has_replica(owner: Owner) -> bool:
    return _is_judged(owner) and stores.may_restore(owner) and "replica" in owner.shape


@step(16, _edits_file, (CRASHING, DAMAGING), can_be_struck=False)
def update_twice(owner: Owner, second: str) -> None:
    """A bad update follows a good one, within its probation unless a policy shortens that."""
    _update(owner, GOOD)
    if second == CRASHING:
        _edit_tag(owner, CRASHING)
        _up_in_vain(owner)
    else:
        _undo(owner, _update(owner, DAMAGING))


@step(12, _edits_file, can_be_struck=False)
def back_up_bad_version(owner: Owner) -> Iterator[None]:
    bad = _update(owner, DAMAGING)
    _end_probation(owner)
    copies.back_up(owner)
    owner.backup = None  # The owner never asks for this one.
    _undo(owner, bad)
    yield
    owner.promise.rewound = {w.number for w in owner.client.writes if w.answer.version == bad.new}
    _restore_newest(owner, bad.began)


@step(24, _has_replica, ("point", "backup"), can_be_struck=False)
def empty_folders(owner: Owner, copy: str) -> None:
    """Remove all files under the running application, and notice it after the replica's pass."""
    _end_probation(owner)
    stores.await_replica(owner, owner.client.writes[0].acknowledged)
    owner.began = time.time()
    if copy == "point":
        points.take_point(owner)
    else:
        stores.back_up_project(owner)
    remove = "rm -rf " + " ".join(
        f"/{name}/* /{name}/.??*" for name in project.folders(owner.shape)
    )
    owner.must(f"exec {APP} -- sh -c '{remove} || {remove}'")  # A write may come in between.
    emptied = time.time()
    stores.await_replica(owner, emptied)
    _restore_newest(owner, owner.began)
    owner.empty_spans.append(Span(emptied, time.time()))
    owner.before_restore = None  # That point lacks the database.


@step(12, _edits_file, can_be_struck=False)
def try_old_tag(owner: Owner) -> Iterator[None]:
    """Try to undo an update by its old tag, and then by the command that `up` has printed."""
    if owner.live_version() not in owner.laptop.images.tags.values():  # Its tag has moved on.
        _update(owner, GOOD)
    last = _update(owner, GOOD)
    _end_probation(owner)
    owner.tag = owner.tag_of[last.old]
    owner.laptop.migrates = False
    _up_in_vain(owner)
    owner.laptop.migrates = True
    yield
    _undo(owner, last)


@step(12, _is_at_home, can_be_struck=False)
def retry_after_down(owner: Owner) -> Iterator[None]:
    """Upgrade by dump and load, as for PostgreSQL, after a first try with only the tag edited."""
    new = _edit_tag(owner, GOOD).new
    owner.laptop.migrates = False
    _up_in_vain(owner)
    owner.laptop.migrates = True
    yield
    compose.take_down(owner, "down")
    home = owner.hosts.path(owner.home, owner.hosts.project_dir(owner.home))
    for name in project.folders(owner.shape):
        (home / name).rename(home / f"{name}.old")
    sources.create_folder(owner)
    emptied = time.time()
    _up_with_retry(owner)
    owner.empty_spans.append(Span(emptied, time.time()))
    _await_writes(owner)
    for name in project.folders(owner.shape):
        (home / f"{name}.old").rename(home / name / "dump")
    owner.must(compose.command(owner, "exec -T app /load"))
    owner.hosts.sync(owner.home)
    _end_probation(owner)
    if "replica" in owner.shape:  # Only a copy shows edgek that the folders were emptied.
        stores.await_replica(owner, emptied)
    owner.must("project dismiss ledger")
    owner.update = None  # Its point has the empty folders.
    owner.means(new, time.time())
    _judge(owner)


@step(10, lambda owner: stores.may_restore(owner) and not owner.on_release, can_be_struck=False)
def confirm_restore(owner: Owner) -> None:
    """Agree to a restore at its prompt, which leaves nothing to dismiss."""
    points.take_point(owner)
    _await_writes(owner)
    owner.began = time.time()
    terminal = owner.terminal
    with terminal.attended():
        points.go_to(owner, owner.points[-1], owner.points[-1].name)
    with terminal.watching():
        if not waiting.until(lambda: terminal.status.state == "Settled"):
            owner.judge([Violation(5, "not-settled", f"it was confirmed, but {terminal.status}")])


def _edit_tag(owner: Owner, kind: str) -> Update:
    owner.tag = f"v{len(owner.tag_of) + 1}"
    new = owner.publish(kind)
    owner.update = Update(time.time(), owner.live_version(), new)
    return owner.update


def _update(owner: Owner, kind: str) -> Update:
    """Go to a new tag whose version serves, and let it take some writes."""
    update = _edit_tag(owner, kind)
    sources.save(owner)
    done = compose.up(owner)
    if not done.ok:
        owner.judge([Violation(5, "refused", f"`up` of a new tag: {done.err.strip()}")])
    owner.promise.versions = {update.new}
    _await_writes(owner)
    owner.judge(rules.commands_keep_promises(owner.promise, owner.client.writes[-1].answer))
    return update


def _end_probation(owner: Owner) -> None:
    owner.edgek(f"rollout accept {APP}")  # It refuses if the probation is over.


def _up_in_vain(owner: Owner) -> None:
    """Run `up` with a tag whose version exits. The rollback must take back only this try."""
    owner.means(owner.live_version(), time.time())
    starts = len(owner.laptop.starts)
    sources.save(owner)
    compose.up(owner)
    waiting.until(lambda: owner.laptop.starts[starts:] and owner.is_undamaged())
    _judge(owner)


def _up_with_retry(owner: Owner) -> None:
    """Run `up` on the empty folders, and follow its refusal."""
    starts = len(owner.laptop.starts)
    done = compose.up(owner)
    has_started = done.ok or bool(owner.laptop.starts[starts:])
    if has_started:
        owner.means(owner.update.new, until=0)
        _judge(owner)
    if has_started or "retry what the file names" not in done.err:
        owner.judge(
            [Violation(5, "no-retry-advised", f"`up` on empty folders: {done.err.strip()}")]
        )
    with owner.terminal.choosing("retry what the file names"):
        owner.must(compose.command(owner, "up -d"))


def _undo(owner: Owner, update: Update) -> None:
    _restore(owner, "--before-update")
    owner.promise.settings = set(range(owner.setting + 1))
    updates.expect_undone(owner, update)
    _judge(owner)


def _restore_newest(owner: Owner, copied: float) -> None:
    """Ask for the newest good data. The owner knows of a copy of that time, and takes any later."""
    owner.means(owner.live_version(), copied)
    owner.copy_taken = min(owner.copy_taken, copied)
    with owner.terminal.choosing("the older copy"):
        _restore(owner, "--at now")
    owner.note("data replaced")
    _judge(owner)


def _restore(owner: Owner, target: str) -> None:
    owner.began = time.time()
    done = points.restore(owner, target)
    if not done.ok:
        owner.judge([Violation(5, "refused", f"the restore: {done.err.strip()}")])


def _await_writes(owner: Owner) -> None:
    wanted = len(owner.client.writes) + SOME_WRITES
    if not waiting.until(lambda: len(owner.client.writes) >= wanted):
        owner.judge([Violation(5, "not-serving", "the application takes no writes")])


def _judge(owner: Owner) -> None:
    """Apply rule 8 at once, before the owner puts anything right."""
    _await_writes(owner)
    answer = owner.client.writes[-1].answer
    data = waiting.until(lambda: owner.client.read(answer.node), waiting.SURPRISING_S)
    if data is None:
        owner.judge([Violation(5, "not-serving", "the application does not read its data")])
    owner.judge(rules.restore_is_as_meant(owner.intent, answer.version, data))
