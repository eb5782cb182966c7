"""Steps that follow an application's manual with `edgek compose`."""

import shutil
import time
from collections.abc import Callable

from tests.soak import sources, waiting
from tests.soak.hosts.base import run
from tests.soak.ledger import project
from tests.soak.ledger.images import DEAD, GOOD
from tests.soak.owner import Owner, Update
from tests.soak.rules import Violation
from tests.soak.steps import updates
from tests.soak.steps.catalog import step
from tests.soak.terminal import Done

WAYS_DOWN = {
    "stop": "stop",
    "kill": "kill",
    "rm": "rm --stop --force",
    "down": "down",
    "volumes": "down --volumes",  # The ledger's data is in folders, which must stay.
}


def _uses_compose(owner: Owner) -> bool:
    """Return whether the application is well, and its Compose file has the version that runs."""
    is_current = owner.is_well() and owner.tag == owner.tag_of[owner.live_version()]
    return is_current and owner.source == "apply"


def _can_update(owner: Owner) -> bool:
    return _uses_compose(owner) and updates.follows_tag(owner)


def is_at_home(owner: Owner) -> bool:
    return _uses_compose(owner) and owner.uses_folder()


def command(owner: Owner, arguments: str) -> str:
    return f"compose --project-directory {owner.hosts.project_dir(owner.home)} {arguments}"


@step(14, _can_update, updates.KINDS)
def pull_up(owner: Owner, kind: str) -> None:
    _update(owner, kind, lambda: None)


@step(6, _can_update, updates.KINDS)
def pull_down_up(owner: Owner, kind: str) -> None:
    _update(owner, kind, lambda: take_down(owner, "down"))


@step(4, _can_update, updates.KINDS)
def pull_restart_up(owner: Owner, kind: str) -> None:
    def restart() -> None:
        owner.must(command(owner, "restart"))
        waiting.at_rest(owner)
        if owner.live_version() != owner.update.old:
            owner.judge([Violation(5, "unasked-version", "a restart has taken a pulled image")])

    _update(owner, kind, restart)


@step(8, _can_update, updates.KINDS)
def pull_migrate_up(owner: Owner, kind: str) -> None:
    def migrate() -> None:
        take_down(owner, "stop")
        owner.must(command(owner, "run --rm -e ONLY_MIGRATE=1 app"))
        if owner.live_version() != owner.update.new:
            owner.judge([Violation(5, "not-migrated", "`run` has not used the pulled image")])

    _update(owner, kind, migrate)


@step(12, _uses_compose, tuple(WAYS_DOWN))
def compose_down_up(owner: Owner, way: str) -> None:
    sources.save(owner)
    take_down(owner, way)
    up_unchanged(owner)


def _keeps_pods(owner: Owner) -> bool:
    return _uses_compose(owner) and not owner.on_release


@step(6, _keeps_pods, ("stop", "kill", "restart"), can_be_struck=False)
def keep_unsaved_file(owner: Owner, way: str) -> None:
    """Write a file outside the volumes, which must be there again after the next start."""
    text = f"written at {time.time()}"
    owner.must(command(owner, "exec -T app sh -c 'busybox cat > /unsaved'"), text)
    if way != "restart":
        take_down(owner, way)
    owner.must(command(owner, "restart" if way == "restart" else "start"))
    if owner.edgek(command(owner, "exec -T app busybox cat /unsaved")).out != text:
        owner.judge([Violation(5, "not-kept", f"a file outside the volumes is gone after {way}")])


@step(4, is_at_home, can_be_struck=False)
def copy_folders(owner: Owner) -> None:
    """Replace the data with a copy made just after `down`, as one who unpacks an archive does."""
    sources.save(owner)
    take_down(owner, "down")
    home = owner.hosts.path(owner.home, owner.hosts.project_dir(owner.home))
    for name in project.folders(owner.shape):
        run("cp", "-a", home / name, home / "copy")
        shutil.rmtree(home / name)
        (home / "copy").rename(home / name)
    owner.hosts.sync(owner.home)
    up_unchanged(owner)


@step(4, _uses_compose, ("exec", "run", "cp"), can_be_struck=False)
def load_and_dump(owner: Owner, verb: str) -> None:
    """Write a file through standard input or with `cp`, and read it back with `cp`."""
    sources.save(owner)
    text = f"loaded at {time.time()}\n" * 4000
    copy = f"{owner.hosts.project_dir(owner.home)}/dumped"
    if verb == "cp":
        owner.hosts.path(owner.home, copy).write_text(text)
        owner.must(command(owner, f"cp {copy} app:/data/loaded"))
        owner.hosts.path(owner.home, copy).unlink()
    else:
        start = "exec -T" if verb == "exec" else "run --rm -T"
        owner.must(command(owner, f"{start} app sh -c 'busybox cat > /data/loaded'"), text)
    owner.must(command(owner, f"cp app:/data/loaded {copy}"))
    if owner.hosts.path(owner.home, copy).read_text() != text:
        owner.judge([Violation(5, "not-loaded", f"the input of {verb} has not come back whole")])


def _update(owner: Owner, kind: str, before_up: Callable[[], None]) -> None:
    """Pull a new version of the file's tag, take another step, and run `up`."""
    old = owner.live_version()
    owner.update = Update(time.time(), old, owner.publish(kind))
    sources.save(owner)
    owner.must(command(owner, "pull"))
    before_up()
    # A version that never serves has ten minutes, which the owner does not wait for.
    done = up(owner, f"--wait --wait-timeout {waiting.DEADLINE_S}" if kind == DEAD else "-d")
    if done.ok and kind == GOOD:
        owner.promise.versions = {owner.update.new}
    elif kind == GOOD and not owner.strike:
        owner.judge([Violation(5, "refused", f"`up` of a good version: {done.err.strip()}")])
    else:
        owner.promise.versions.add(owner.update.new)


def take_down(owner: Owner, way: str) -> None:
    """Stop the application, which must not answer once the command has returned."""
    owner.must(command(owner, WAYS_DOWN[way]))
    if owner.client.read(owner.data_node()) is not None:
        owner.judge([Violation(5, "not-stopped", f"the application still answers after {way}")])


def up(owner: Owner, flags: str = "-d") -> Done:
    done = owner.edgek(command(owner, f"up {flags}"))
    owner.recorded = owner.tag, owner.setting
    owner.promise.settings.add(owner.setting)
    return done


def up_unchanged(owner: Owner) -> None:
    with owner.terminal.choosing("the earlier version"):  # The tag may name an undone image.
        done = up(owner)
    if not done.ok:
        owner.judge([Violation(5, "refused", f"`up`: {done.err.strip()}")])
    owner.note("recreated")
