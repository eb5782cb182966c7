"""Plays one seed, or a list of steps, on hosts of its own."""

import random
import shutil
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import TextIO

from tests.soak import actions, checking, rules, sources
from tests.soak.accidents import Strike
from tests.soak.actions import Action
from tests.soak.client import Client
from tests.soak.hosts.base import NODES
from tests.soak.hosts.installed import InstalledHosts
from tests.soak.hosts.light import LightHosts
from tests.soak.laptop import Laptop
from tests.soak.ledger import project
from tests.soak.ledger.images import GOOD, PROGRAMS
from tests.soak.owner import Owner, RuleBrokenError
from tests.soak.steps import STEPS, machines
from tests.soak.terminal import Terminal
from tests.support import isolation, privileges, release
from tests.support.storage import disks


@dataclass(frozen=True)
class Plan:
    seed: int = 0
    steps: int = 10
    replay: list[Action] | None = None  # in place of the seed's steps
    shape: project.Shape | None = None  # in place of the seed's shape
    release: bool = False
    installed: bool = False
    strict: bool = False


@dataclass
class Result:
    plan: Plan
    shape: project.Shape
    log: Path
    taken: list[Action] = field(default_factory=list)
    skipped: list[Action] = field(default_factory=list)
    transcript: list[str] = field(default_factory=list)  # the steps with their commands
    known: list[str] = field(default_factory=list)
    violation: rules.Violation | None = None
    failure: str = ""  # the violation, or an error of the test itself
    seconds: float = 0.0

    def command(self) -> str:
        """Return the command that takes these steps again."""
        words = ["scripts/soak"]
        words += [f"--{f}" for f in ("release", "installed", "strict") if getattr(self.plan, f)]
        if self.shape:
            words += ["--shape", ",".join(sorted(self.shape))]
        return " ".join([*words, "--replay", *map(str, self.taken)])

    def __str__(self) -> str:
        name = f"seed {self.plan.seed}" if self.plan.replay is None else "replay"
        line = f"{name}: {'FAILED' if self.failure else 'ok'}"
        line += f", {len(self.taken)} steps in {self.seconds:.0f} s"
        if self.skipped:
            line += f"; not possible: {' '.join(map(str, self.skipped))}"
        if self.known:
            line += f"; known faults: {', '.join(self.known)}"
        if not self.failure:
            return line
        details = [*self.transcript, f"again: {self.command()}", f"log: {self.log}"]
        return "\n  ".join([f"{line}; {self.failure}", *details])


def lacking() -> str:
    """Return why this machine cannot run the test, or ""."""
    missing = [name for name in (*PROGRAMS, "podman", "git", "restic") if not shutil.which(name)]
    if missing:
        return f"needs {', '.join(missing)}, which scripts/test --packages installs"
    return privileges.lacking() or disks.lacking()


def play(plan: Plan, log_path: Path) -> Result:
    rng = random.Random(plan.seed)
    drawn = project.draw_shape(rng)
    result = Result(plan, drawn if plan.shape is None else plan.shape, log_path)
    began = time.monotonic()
    with log_path.open("w", buffering=1) as file:
        log = partial(_log, file)
        try:
            with new_owner(result, log) as owner:
                _live(owner, _actions(plan, rng, owner), result)
        except RuleBrokenError as error:
            result.violation = error.violation
            result.failure = " ".join(str(error).split())
        except Exception as error:  # The other seeds go on.
            log(traceback.format_exc())
            result.failure = f"the test could not go on: {error!r}"
        result.seconds = time.monotonic() - began
        log(f"{result}\n{result.command()}")
    return result


@contextmanager
def new_owner(result: Result, log: Callable[[str], None]) -> Iterator[Owner]:
    """Start two hosts, and yield an owner whose project runs on the first."""
    plan = result.plan
    commit = release.LIVE if plan.release or "old" in result.shape else ""
    kind = InstalledHosts if plan.installed else LightHosts
    log(f"shape: {','.join(sorted(result.shape))}")
    with (
        tempfile.TemporaryDirectory() as folder,
        kind(f"soak{isolation.process_number()}", release=commit) as hosts,
        Laptop(hosts, Path(folder), log) as laptop,
        Client(hosts, log) as client,
    ):
        owner = Owner(
            hosts,
            laptop,
            client,
            Terminal(hosts, log, is_attended="terminal" in result.shape),
            log,
            result.shape,
            on_release=bool(commit),
            stays_on_release=plan.release,
            strict=plan.strict,
            known=result.known,
        )
        try:
            owner.publish(GOOD)
            sources.create_folder(owner)
            sources.bring_up(owner)
            checking.check(owner, later=False)
            yield owner
        except Exception:
            _log_evidence(owner)
            raise


def _actions(plan: Plan, rng: random.Random, owner: Owner) -> Iterator[Action]:
    """Yield the steps, and then those that leave the project running."""
    if plan.replay is None:
        for _ in range(plan.steps):
            yield actions.draw(rng, owner)
    else:
        yield from plan.replay
    if not owner.runs():
        yield Action("start" if owner.state == "stopped" else "up")


def _live(owner: Owner, chosen: Iterator[Action], result: Result) -> None:
    first = owner.hosts.usage(owner.home)
    for action in chosen:
        if not STEPS[action.step].when(owner):
            owner.log(f"=== {action} is not possible now")
            result.skipped.append(action)
            continue
        result.taken.append(action)
        with _transcribed(owner, str(action), result):
            _take(owner, action)
            checking.check(owner, later=action.later)
            checking.check_points(owner)
        checking.check_usage(owner, first, len(result.taken))
    if owner.put_off or not owner.is_undamaged():
        with _transcribed(owner, "what was put off", result):
            checking.check(owner, later=False, is_last=True)
            checking.check_points(owner)


def _take(owner: Owner, action: Action) -> None:
    owner.began = time.time()
    if action.accident:
        accident = partial(machines.accident, owner, action.accident, action.node)
        owner.strike = Strike(accident, action.delay_s)
    arguments = [action.choice] if action.choice else []
    try:
        for _ in STEPS[action.step].run(owner, *arguments) or ():
            checking.check(owner, later=True)
            owner.began = time.time()
    finally:
        owner.wait_out_accident()
        owner.strike = None


@contextmanager
def _transcribed(owner: Owner, title: str, result: Result) -> Iterator[None]:
    owner.log(f"=== {title}")
    earlier = len(owner.terminal.commands)
    try:
        yield
    finally:
        result.transcript.append(title)
        result.transcript += [f"    {command}" for command in owner.terminal.commands[earlier:]]


def _log_evidence(owner: Owner) -> None:
    owner.log("=== evidence")
    if owner.hosts.is_on(owner.terminal.node):
        for command in ("status --all", "events -n ledger", "logs -n ledger --all --tail 20"):
            owner.terminal.run(command)
    for node in NODES:
        owner.log(f"the agent of {node}:\n{owner.hosts.report(node)}")


def _log(file: TextIO, text: str) -> None:
    now = datetime.now(UTC).time().isoformat("milliseconds")
    indented = text.rstrip().replace("\n", "\n    ")
    file.write(f"{now} {indented}\n")
