"""What the owner has, remembers and expects."""

import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any

from tests.soak import known_faults
from tests.soak.accidents import Strike
from tests.soak.client import Client
from tests.soak.hosts.base import NODES, Hosts
from tests.soak.hosts.point_files import Files
from tests.soak.laptop import Laptop
from tests.soak.ledger import project
from tests.soak.ledger.images import GOOD
from tests.soak.observations import Answer, Intent, Promise, Span
from tests.soak.rules import Violation
from tests.soak.terminal import Done, Terminal

APP = "deploy/app -n ledger"


class RuleBrokenError(Exception):
    def __init__(self, violation: Violation) -> None:
        super().__init__(str(violation))
        self.violation = violation


@dataclass
class Update:
    """The last change of version, which the owner may want to undo."""

    began: float
    old: int
    new: int
    since: set[str] = field(default_factory=set)  # what has happened since, from `Owner.note`


@dataclass(frozen=True)
class Copy:
    """A snapshot or a backup that the owner has made."""

    name: str
    taken: Span
    version: int


@dataclass(frozen=True)
class Point(Copy):
    """A restore point that the owner has taken, or that a restore has named as its undo."""

    settings: frozenset[int]
    node: str
    written_off: frozenset[int]  # the rows that the data lacked already


@dataclass
class Owner:
    hosts: Hosts
    laptop: Laptop
    client: Client
    terminal: Terminal
    log: Callable[[str], None]
    shape: project.Shape
    on_release: bool
    stays_on_release: bool
    strict: bool  # Known faults fail too.
    known: list[str]  # the known faults that were met

    # The project
    home: str = "node1"
    is_in_volumes: bool = False  # The data has left the project's folder for ordinary volumes.
    source: str = "apply"
    tag: str = "v1"
    setting: int = 0
    state: str = "running"  # or "stopped" or "down"
    tag_of: dict[int, str] = field(default_factory=dict)  # by version
    update: Update | None = None
    snapshot: Copy | None = None
    backup: Copy | None = None
    has_schedule: bool = False
    recorded: tuple[str, int] | None = None  # the tag and setting in edgek's copy of the file

    # Its restore points
    points: list[Point] = field(default_factory=list)  # the owner's own, oldest first
    before_restore: Point | None = None
    listed: dict[str, dict[str, Any]] = field(default_factory=dict)  # all at the last check
    before_update: str = ""  # the one of those that undoes the last update
    point_files: dict[str, Files] = field(default_factory=dict)  # as first seen, by point
    snapshot_lacks: frozenset[int] = frozenset()  # the rows that the data lacked already
    empty_spans: list[Span] = field(default_factory=list)  # when the owner had no files
    wiped_points: set[str] = field(default_factory=set)  # Their host was replaced.

    # The present step
    began: float = 0.0
    strike: Strike | None = None
    leaving: int = 0  # the version that the owner has just undone or replaced
    events: set[str] = field(default_factory=set)  # since the data was last read

    # For the rules
    seen: Answer = field(default_factory=lambda: Answer("node1", 1, 0))
    promise: Promise = field(default_factory=lambda: Promise({"node1"}, {1}, {0}))
    intent: Intent | None = None  # of a restore whose data has not been read yet
    copy_taken: float = 0.0  # No copy that was used since the data was last read is older.
    undone: dict[int, float] = field(default_factory=dict)  # when, by version
    written_off: set[int] = field(default_factory=set)  # rows whose loss is accounted for
    damage_accepted: set[int] = field(default_factory=set)  # rows that a known fault has damaged
    starts_judged: int = 0
    put_off: list[dict[str, Any]] = field(default_factory=list)  # the problems of the last status

    def edgek(self, arguments: str, stdin: str = "") -> Done:
        """Run a command. If it fails in an accident, repeat it when that is over."""
        if self.is_struck():
            self.wait_out_accident()
        if self.strike:
            self.strike.arm()
        done = self._run_once(arguments, stdin)
        if not done.ok and self.is_struck():
            self.wait_out_accident()
            done = self._run_once(arguments, stdin)
        return done

    def _run_once(self, arguments: str, stdin: str) -> Done:
        done = self.terminal.run(arguments, stdin)
        # No program can catch a Ctrl-C that comes while Python starts.
        has_traceback = "Traceback" in done.err and "KeyboardInterrupt" not in done.err
        if has_traceback or "a bug in edgek" in done.err:
            self.judge([Violation(5, "crashed", f"edgek {arguments}: {done.err.strip()}")])
        return done

    def must(self, arguments: str, stdin: str = "") -> Done:
        """Run a command that edgek has no reason to refuse."""
        done = self.edgek(arguments, stdin)
        if not done.ok:
            self.judge([Violation(5, "refused", f"edgek {arguments}: {done.err.strip()}")])
        return done

    def should(self, arguments: str) -> Done:
        """Run a command that edgek may refuse only in an accident, or while it shows a problem."""
        return self.edgek(arguments) if self.strike or self.put_off else self.must(arguments)

    def must_unless_struck(self, arguments: str) -> Done:
        """Run a command that edgek may refuse only in an accident."""
        return self.edgek(arguments) if self.strike else self.must(arguments)

    def is_struck(self) -> bool:
        return self.strike is not None and self.strike.has_begun.is_set()

    def wait_out_accident(self) -> None:
        if self.strike:
            self.strike.wait()

    def judge(self, violations: Iterable[Violation]) -> list[Violation]:
        """Raise the first violation that is no known fault. Return the others."""
        found = list(violations)
        for violation in found:
            name = known_faults.name_of(violation, self)
            self.log(f"BROKEN {violation} (known as: {name or 'nothing'})")
            if name and name not in self.known:
                self.known.append(name)
            if self.strict or not name:
                raise RuleBrokenError(violation)
        return found

    def note(self, event: str) -> None:
        """Remember an event, by which a known fault or a documented refusal is recognised."""
        self.events.add(event)
        if self.update:
            self.update.since.add(event)

    def publish(self, kind: str) -> int:
        """Have the publisher move the file's tag to a new version."""
        version = self.laptop.images.publish(kind, self.tag)
        self.tag_of[version] = self.tag
        self.terminal.commands.append(f"# the tag {self.tag} is now version {version} ({kind})")
        self.log(self.terminal.commands[-1])
        return version

    def goes_back_to(self, taken: Span) -> None:
        """Expect the data of a copy that was taken within that time."""
        self.copy_taken = min(self.copy_taken, taken.since)
        newer = (write for write in self.client.writes if write.sent > taken.until)
        self.promise.rewound = {w.number for w in newer if w.acknowledged < self.began}

    def means(self, version: int, until: float) -> None:
        """Expect that version, with the writes up to that time and none of the rewound ones."""
        held = frozenset(w.number for w in self.client.writes if w.acknowledged < until)
        self.intent = Intent(version, held - self.written_off, frozenset(self.promise.rewound))
        self.promise.versions = {version}

    def expect(self, state: str) -> None:
        self.state = state
        self.promise.runs = state == "running"

    def mark_undone(self, serving: int) -> None:
        for start in self.laptop.starts:
            if start.version > serving:
                self.undone.setdefault(start.version, time.time())

    def lose_points(self, node: str) -> None:
        """Expect no more of the restore points on a host whose disks were replaced."""
        self.wiped_points |= {name for name, item in self.listed.items() if node in item["nodes"]}
        self.points = [point for point in self.points if point.node != node]

    def claims(self) -> list[str]:
        return [f"ledger/folder-{name}" for name in project.folders(self.shape)]

    def data_node(self) -> str:
        return min(self.promise.nodes)

    def uses_folder(self) -> bool:
        """Return whether the live data is in the project's folder on its home."""
        return self.data_node() == self.home and not self.is_in_volumes

    def spare_node(self) -> str:
        return next(node for node in NODES if node != self.data_node())

    def live_version(self) -> int:
        """Return the version that started last."""
        return self.laptop.starts[-1].version if self.laptop.starts else 1

    def live_kind(self) -> str:
        return self.laptop.images.kinds[self.live_version()]

    def runs(self) -> bool:
        return self.state == "running"

    def is_undamaged(self) -> bool:
        return self.live_kind() == GOOD

    def is_well(self) -> bool:
        return self.runs() and self.is_undamaged()

    def can_be_rehomed(self) -> bool:
        """Return whether edgek has the owner's Compose file, with the version that runs."""
        is_current = self.is_undamaged() and self.tag == self.tag_of[self.live_version()]
        is_recorded = self.source == "apply" and self.recorded == (self.tag, self.setting)
        return is_current and is_recorded and self.state != "down"

    def yes(self) -> str:
        """Return the flag for consent, for a command that lacks it in the last release."""
        return "" if self.on_release else " --yes"

    def from_snapshot(self, claim: str, name: str) -> str:
        """Return the command that gives a claim the data of its snapshot."""
        if self.on_release:
            return f"volume restore {claim} {name}"
        return f"volume recover {claim} --from {name} --yes"

    def may_upgrade(self) -> bool:
        return self.on_release and not self.stays_on_release
