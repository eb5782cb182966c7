"""VolumeReplica (edgek.dev/v1): keeps a recent copy of a claim's volume on another node."""

from __future__ import annotations

from datetime import datetime
from urllib.parse import unquote

from edgek.api.duration import Duration
from edgek.api.kind import Kind, fill
from edgek.api.machinery.rules import Findings, subdomain_problem
from edgek.api.meta import Object
from edgek.util.classes import evolve, field, frozen

INTERVAL, FREEZE_LIMIT = Duration.parse("5m"), Duration.parse("10s")
FREEZE_LIMIT_MAX = Duration.parse("10m")
RESTORED = "edgek.dev/restored"  # the epoch that its volume got in the restore that created it
COPY_ANEW = "edgek.dev/copy-anew-"  # begins an annotation that names a differing file by a hash


@frozen(kw_only=True)
class AutoPromote:
    """Promotes the copy when the volume's node is lost. The pods need `onPartition: witness`."""

    max_age: Duration  # An older copy is promoted only by `edgek volume recover`.


@frozen(kw_only=True)
class VolumeReplicaSpec:
    """Which claim is copied, where to and how often."""

    claim_name: str = ""  # A PersistentVolumeClaim in the same namespace.
    # The node that keeps the copy. edgek chooses one if this is unset or has the volume itself.
    node_name: str | None = None
    interval: Duration | None = None  # The time between passes. The default is 5m.
    # How long a pass may freeze the containers that use the volume. The default is 10s.
    freeze_limit: Duration | None = None
    # An older copy is Unsettled. The default is three intervals and one minute.
    stale_after: Duration | None = None
    auto_promote: AutoPromote | None = None

    def interval_s(self) -> float:
        return (self.interval or INTERVAL).seconds

    def stale_after_s(self) -> float:
        return self.stale_after.seconds if self.stale_after else 3 * self.interval_s() + 60


@frozen(kw_only=True)
class ReplicaCopy:
    """The newest complete copy."""

    node: str  # The node that has it.
    time: datetime  # It has the data of this moment, by the clock of the volume's node.
    epoch: int  # Of the volume that it was taken from. A move or a promotion raises the epoch.
    size_bytes: int = 0  # The total size of its files.
    # The id of the pass that made it. A project's copies with the same id are of one instant.
    point: str | None = None
    skipped: str | None = None  # The metadata that could not be copied, with the first few files.


@frozen(kw_only=True)
class DifferingFile:
    """A file whose content differs between the volume and the copy, though neither was changed."""

    path: str  # Its path in the volume, percent-encoded.
    offset: int = 0  # The start of a piece that differs.

    def name(self) -> str:
        return unquote(self.path, errors="surrogateescape")


@frozen(kw_only=True)
class ReplicaCheck:
    """What the comparisons of the copy with its listing and with the live files have found."""

    node: str  # The node whose copy was checked.
    epoch: int  # Of the volume that it was compared with.
    time: datetime | None = None  # When the last check ended.
    files: int = 0  # How many files that check has compared by content.
    next_tenth: int = 0  # The tenth of the contents that the next weekly check compares, 0 to 9.
    damage: str | None = None  # The files that differ from the copy's listing.
    differing: tuple[DifferingFile, ...] = ()  # At most ten.
    unnamed: int = 0  # How many more files differed.


@frozen(kw_only=True)
class VolumeReplicaStatus:
    """Where the passes go, and what they have achieved."""

    node: str | None = None  # The node that receives the passes.
    copy: ReplicaCopy | None = None
    problem: str | None = None  # Why the latest pass failed.
    needed_freeze: Duration | None = None  # As that pass measured it, if it exceeds `freezeLimit`.
    # What the passes of the last day wrote to the copy's disk, scaled to a day. These two start
    # anew when the agent of the volume's node does.
    written_bytes_per_day: int | None = None
    longest_freeze: Duration | None = None  # Of the last day, including passes that failed.
    unwatched: str | None = None  # Why each freeze has to list all files, which makes it longer.
    check: ReplicaCheck | None = None


@frozen(kw_only=True)
class VolumeReplica(Object):
    """Keeps a crash-consistent copy of a claim's volume on another node, renewed at an interval."""

    API_VERSION = "edgek.dev/v1"
    KIND = "VolumeReplica"
    spec: VolumeReplicaSpec = field(factory=VolumeReplicaSpec)
    status: VolumeReplicaStatus = field(factory=VolumeReplicaStatus)


def _default(replica: VolumeReplica) -> VolumeReplica:
    return evolve(replica, spec=fill(replica.spec, interval=INTERVAL, freeze_limit=FREEZE_LIMIT))


def _validate(found: Findings, replica: VolumeReplica) -> None:
    spec = replica.spec
    found.required("spec.claimName", spec.claim_name, subdomain_problem)
    found.valid("spec.nodeName", spec.node_name or None, subdomain_problem)
    for path, time, most in (
        ("spec.interval", spec.interval, "720h"),
        ("spec.freezeLimit", spec.freeze_limit, str(FREEZE_LIMIT_MAX)),
    ):
        if time is not None and not 1000 <= time.ms <= Duration.parse(most).ms:
            found.bad(path, f"expected 1s to {most}, got {time}")
    for path, time in (
        ("spec.staleAfter", spec.stale_after),
        ("spec.autoPromote.maxAge", spec.auto_promote.max_age if spec.auto_promote else None),
    ):
        if time is not None and time.seconds <= spec.interval_s():
            found.bad(path, f"expected more than the interval of {spec.interval}, got {time}")


def _validate_update(found: Findings, old: VolumeReplica, new: VolumeReplica) -> None:
    if new.spec.claim_name != old.spec.claim_name:
        found.forbidden(
            "spec.claimName", "cannot be changed", "create another VolumeReplica", code="Immutable"
        )


KIND = Kind(
    VolumeReplica,
    short=("vr",),
    default=_default,
    validate=_validate,
    validate_update=_validate_update,
    indexes={"claim": lambda replica: (f"{replica.key.namespace}/{replica.spec.claim_name}",)},
)
