"""The answers about projects, their restore points, and requests for a snapshot or a restore."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict, final

Standing = Literal["Good", "TakenBack", "Doubtful", "Future"]


class Image(TypedDict):
    image: str
    version: str  # from the image's label, or ""
    digest: str


class WorkloadImage(Image):
    workload: str  # KIND/NAME, as everywhere in this module


class Overview(TypedDict):
    name: str
    state: str
    settled: str
    workloadsSettled: str
    nodes: list[str]
    addresses: list[str]
    newerImages: list[WorkloadImage]
    points: int
    lastPoint: str | None
    rewound: bool
    stoppedServices: list[str]


class ListedProject(Overview):
    folder: str  # of its last apply; only an administrator learns it


class Unready(TypedDict):
    workload: str
    reason: str
    failing: bool
    service: NotRequired[str]  # its name in a Compose file, or ""


class Activity(TypedDict):
    unreachable: list[str]  # nodes
    agentStopped: list[str]
    # The pods that a stop would keep, each with the containers that keep their files and logs.
    keptPods: NotRequired[dict[str, list[str]]]
    awaited: str  # what is replacing the project's data, or ""
    remedy: str


class Readiness(Activity):
    unready: list[Unready]


class PointSummary(TypedDict):
    """What the choice among a project's restore points needs to know of one."""

    name: str
    store: str  # "local", "replica" or "backup"
    takenAt: str
    claims: list[str]
    sizeBytes: int | None
    foreign: bool  # Another cluster has taken it.
    partial: bool
    problem: str  # why it cannot be restored now, or ""
    damage: NotRequired[str]  # only in a local point that a check has found damaged: where and how
    startedByRestoreOf: NotRequired[list[str]]  # only in a backup that other projects caused
    standing: NotRequired[Standing]  # added once the project's other points are known


class Point(PointSummary):
    """A restore point in any store. The versions of a replica or a backup are only in a plan."""

    newestPartAt: NotRequired[str]  # This key and the next two are not in a local point.
    partTimes: NotRequired[dict[str, str]]  # by claim, if the point is not of one instant
    schedule: NotRequired[str]
    reason: str
    versions: list[WorkloadImage]
    nextImages: list[Image]
    nodes: list[str]
    spansHosts: bool
    emptyClaims: list[str]
    writtenBytes: int | None
    lacks: list[str]
    lacksAsInFile: NotRequired[list[str]]  # only in a local point
    damageAdvice: NotRequired[list[str]]  # with `damage`: sentences that end with the next step
    copyOf: NotRequired[str]  # the listed replica or backup from which a local point was fetched


class PastRestore(TypedDict):
    at: str
    to: str  # the time of its point


class History(TypedDict):
    project: str
    items: list[Point]  # the local points, oldest first
    beforeUpdate: str  # This key and the next name a point, or are "".
    restoring: str
    isUpdateUndone: NotRequired[bool]  # The project is restored to `beforeUpdate` already.
    restores: list[PastRestore]
    now: str  # by the agent's clock
    otherItems: NotRequired[list[Point]]  # of replicas and backups, if those were asked for
    unread: NotRequired[list[str]]  # a sentence for each store that did not answer


class SnapshotPlan(TypedDict):
    project: str
    claims: list[str]
    lacks: list[str]
    request: NotRequired[str]  # not in a dry run


class RestoredClaim(TypedDict):
    name: str
    folder: str


Change = TypedDict(
    "Change", {"workload": str, "from": list[Image], "to": list[Image], "service": NotRequired[str]}
)


class StuckRestore(TypedDict):
    target: str
    undoPoint: str


class Fetch(TypedDict):
    nodes: list[str]  # that lack the point
    point: str  # the name of its local copy


class MissingImage(TypedDict):
    workload: str
    image: str
    running: bool


class FileChanges(TypedDict):
    """How many files a restore brings back, changes and removes."""

    back: int
    changed: int
    gone: int
    first: dict[str, str]  # a printable path for each of those, if the client may read the files


class _Restore(TypedDict):
    project: str
    point: Point
    claims: list[RestoredClaim]
    changes: list[Change]
    notes: list[str]
    request: str  # the request for this restore, or ""


@final
class RewindPlan(_Restore):
    """The restore of a project whose data is within reach."""

    replaces: StuckRestore | None
    doneRequest: str  # the last finished restore, if it went to this point
    doneUndoPoint: str
    fetch: NotRequired[Fetch]  # only for a replica or a backup
    missingImages: NotRequired[list[MissingImage]]  # only in a dry run
    files: NotRequired[FileChanges | None]  # on request, once the point is local


@final
class BringBackPlan(_Restore):
    """The restore from a backup of a project that was deleted, or whose data is lost."""

    node: str
    isDeleted: bool
    lostNodes: list[str]
    mayBeRunning: list[str]
    intactClaims: list[str]


@final
class NeedsHome(TypedDict):
    """The project is back from that backup already, and its data is not yet in its folder."""

    project: str
    needsHomeOn: str


RestorePlan = RewindPlan | BringBackPlan | NeedsHome


class CancelledRestore(TypedDict):
    project: str
    request: str


class RequestProgress(TypedDict):
    request: str
    phase: str
    awaited: str
    copiedBytes: int
    outcome: str  # It is "" while the request is open.
    point: str  # the point that the request has taken, which undoes a restore
    confirmed: bool  # The restore needs no dismissal.
    problem: str
    remedy: str
    notes: list[str]
    unready: list[Unready]


class PointClaim(TypedDict):
    name: str
    folders: list[str]  # the present one first
    only: str  # the file of a claim that has only one
    node: str
    place: str  # the path of its volume, if that is a folder
    time: int | None  # It is None if the point lacks the claim, and 0 in a local point.


class PointContents(TypedDict):
    takenAt: str
    isHome: bool  # The project is on the agent's host.
    claims: list[PointClaim]
    folder: str
    record: dict[str, str] | None  # the project's own files, for an administrator


class PlacedClaim(TypedDict):
    name: str
    node: str


class Lack(TypedDict):
    name: str
    text: str
    toCover: str
    isMedia: bool  # No update waits for it.
    isNew: NotRequired[bool]  # Only the change that is asked about mounts it.
    isDatabase: bool


class NextPoint(TypedDict):
    """What a project's next point would cover and lack."""

    project: str
    hasHistory: bool
    isFirst: bool
    occasion: str
    claims: list[PlacedClaim]
    lacks: list[Lack]
    hasPolicy: NotRequired[bool]  # It tells the command of 2026.12.6 that the update would wait.


class Withdrawal(TypedDict):
    """A service that is to get its old version back while the new one is on probation."""

    project: str
    service: str
    attempt: int  # the number of the update
    point: str  # the restore point from before the update
    caveat: str  # what a restore of that point empties, or does not bring back


class LargeFolder(TypedDict):
    name: str
    title: str
    sizeBytes: int
    isDatabase: bool


class PointSize(TypedDict):
    """One node's part of a point. It fits without `leaveOut`, and also without `once`."""

    writtenBytes: int
    shortages: list[str]
    leaveOut: list[LargeFolder]
    once: list[str]
    empty: NotRequired[list[str]]  # the claims without data


class UndoneImage(TypedDict):
    """An image that a Compose file asks for, and that does not start without a retry."""

    container: str
    image: str
    instead: str  # the image that would run, if any
    data: dict[str, str]  # each place that the service writes to, with its volume's node or ""


def is_restored(done_request: str, changes: list[Change]) -> bool:
    """Return whether the last restore went to a point, and that point's images still run."""
    return bool(done_request) and all(change["from"] == change["to"] for change in changes)
