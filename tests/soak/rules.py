"""The eight rules, as pure functions from observations to violations."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass

from tests.soak.hosts.point_files import Files
from tests.soak.hosts.usage import Usage
from tests.soak.observations import Answer, Data, Intent, Promise, Span, Start, Write, upload_of

ROUNDING_S = 1.0  # edgek prints whole seconds
MIB = 1 << 20
# How much a host may use beyond what the project's host used after the first apply.
GROWTH_MAX = {
    "disk_bytes": 48 * MIB,
    "memory_bytes": 48 * MIB,
    "descriptors": 32,
    "podman_locks": 6,
}
DISK_BYTES_PER_STEP = 6 * MIB  # Snapshots and the trash are meant to stay.


@dataclass(frozen=True)
class Violation:
    rule: int
    kind: str
    detail: str
    rows: frozenset[int] = frozenset()
    version: int = 0  # the one that has started, for rule 2

    def __str__(self) -> str:
        text = f"rule {self.rule}, {self.kind}: {self.detail}"
        if self.rows:
            text += f" ({len(self.rows)} rows, from {min(self.rows)} to {max(self.rows)})"
        return text


def writes_are_kept(
    writes: Collection[Write], data: Data, reported: Iterable[Span], copy_taken: float
) -> Iterator[Violation]:
    """Rule 1: an acknowledged write is in the live data, or in a span that edgek has reported."""
    missing = frozenset(write.number for write in writes) - data.rows
    lost = missing - excused(writes, reported, copy_taken)
    if lost:
        yield Violation(1, "lost", "acknowledged writes are gone, and no report covers them", lost)
    damaged = frozenset(write.number for write in writes) & data.damaged
    if damaged:
        yield Violation(1, "damaged", "acknowledged writes are damaged", damaged)


def excused(writes: Iterable[Write], reported: Iterable[Span], copy_taken: float) -> frozenset[int]:
    """Return the numbers of the writes whose loss edgek has reported.

    A span that begins before the copy in use was taken excuses nothing."""
    spans = [span for span in reported if span.since >= copy_taken - ROUNDING_S]
    return frozenset(w.number for w in writes if any(_is_in(w, span) for span in spans))


def _is_in(write: Write, span: Span) -> bool:
    return span.since <= write.acknowledged and write.sent <= span.until + ROUNDING_S


def versions_keep_order(
    starts: Iterable[Start], undone: Mapping[int, float]
) -> Iterator[Violation]:
    """Rule 2: no version starts on a newer one's data, or after the time when it was undone."""
    for start in starts:
        if start.found > start.version:
            detail = f"version {start.version} started on the data of version {start.found}"
            yield Violation(2, "newer-data", detail, version=start.version)
        if start.version in undone and start.at > undone[start.version]:
            detail = f"version {start.version} was undone, and started again"
            yield Violation(2, "returned", detail, version=start.version)


def rows_have_uploads(rows: Iterable[int], data: Data) -> Iterator[Violation]:
    """Rule 3: every row has its upload, with its content, its owner and its hard link."""
    missing, altered = set(), set()
    for number in rows:
        upload = upload_of(number)
        file = data.files.get(upload.path)
        link = data.files.get(upload.link or upload.path)
        if file is None or str(number) not in file.lines:
            missing.add(number)
        elif file.owner != upload.owner or link is None or link.inode != file.inode:
            altered.add(number)
    if missing:
        detail = f"rows lack their uploads, such as {upload_of(min(missing)).path}"
        yield Violation(3, "no-upload", detail, frozenset(missing))
    if altered:
        detail = f"uploads have lost an owner or a link, such as {upload_of(min(altered)).path}"
        yield Violation(3, "altered-upload", detail, frozenset(altered))


def status_is_true(state: str, *, works: bool, remedied: bool) -> Iterator[Violation]:
    """Rule 4: Settled means that the application works, and the remedies lead there."""
    if state == "Settled" and not works:
        yield Violation(4, "settled-but-down", "the application does not read and write")
    elif state != "Settled" and remedied:
        yield Violation(4, "no-remedy", f"the status is {state} after its remedies were followed")


def commands_keep_promises(
    promise: Promise, answer: Answer | None, rows: Iterable[int] = ()
) -> Iterator[Violation]:
    """Rule 5: a command that succeeds has done what it said, and a refusal has changed nothing."""
    if answer is None:
        return
    if not promise.runs:
        yield Violation(5, "not-stopped", "the application was stopped, and takes writes")
    if answer.node not in promise.nodes:
        yield Violation(5, "wrong-node", f"{answer.node} serves, and not {promise.nodes}")
    if answer.version not in promise.versions:
        yield Violation(5, "wrong-version", f"{answer.version} serves, and not {promise.versions}")
    if answer.setting not in promise.settings:
        yield Violation(5, "wrong-setting", f"it is {answer.setting}, and not {promise.settings}")
    kept = frozenset(rows) & promise.rewound
    if kept:
        yield Violation(5, "not-rewound", "the data has rows that are newer than its copy", kept)


def usage_is_bounded(node: str, first: Usage, now: Usage, steps: int) -> Iterator[Violation]:
    """Rule 6: disk, memory, descriptors and Podman's locks stay bounded."""
    for name, growth in GROWTH_MAX.items():
        limit = getattr(first, name) + growth
        if name == "disk_bytes":
            limit += steps * DISK_BYTES_PER_STEP
        if getattr(now, name) > limit:
            yield Violation(6, name, f"{node} uses {getattr(now, name)}, and may use {limit}")


def point_is_unchanged(
    name: str, first: Files, now: Files, *, was_empty: bool = False
) -> Iterator[Violation]:
    """Rule 7: a restore point stays byte for byte what it was, with its owners and modes."""
    changed = sorted(path for path in first | now if first.get(path) != now.get(path))
    if not now and not was_empty:
        yield Violation(7, "point-empty", f"the point {name} is listed, and has no files")
    elif changed:
        path = changed[0]
        detail = f"{path} was {first.get(path)}, and is {now.get(path)}"
        yield Violation(7, "point-changed", f"{len(changed)} files of {name} differ: {detail}")


def restore_is_as_meant(intent: Intent, version: int, data: Data) -> Iterator[Violation]:
    """Rule 8: a restore gives the data and the version that the owner meant.

    Unlike in rule 1, no report of a loss excuses anything."""
    if version != intent.version:
        detail = f"version {version} serves, and the owner meant {intent.version}"
        yield Violation(8, "other-version", detail)
    if missing := intent.kept - data.rows:
        yield Violation(8, "rows-missing", "rows are gone that the owner meant to have", missing)
    if unwanted := intent.gone & data.rows:
        yield Violation(8, "rows-unwanted", "rows are there that the owner took back", unwanted)
