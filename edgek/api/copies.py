"""What is known of a copy of a claim's data, and the one order in which copies are preferred.

A copy is a claim's data at an epoch and a time, in a store. A point is a project's copies of one
instant, and is ranked as one copy with the time of its oldest part. Whatever chooses or orders
either calls `ranked`, in the agent and in the command. `docs/dev/data-model.md` has the terms.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping

from edgek.api.answers import copies as answers
from edgek.api.answers.projects import Standing
from edgek.api.machinery import times
from edgek.util.classes import evolve, field, frozen

BOUND, RELEASED, REPLICA = "bound", "released", "replica"
SNAPSHOT, TRASH, ORPHAN, BACKUP = "snapshot", "trash", "orphan", "backup"
EMPTY = "empty"  # stands for a copy, to start without any data


@frozen(kw_only=True)
class KnownCopy:
    kind: str  # its store
    name: str  # of the volume, the VolumeReplica, the snapshot or the entry; or SCHEDULE/ID
    node: str  # "" for a shared volume
    time: float | None  # of its data; None if that is unknown, or the volume is in use
    epoch: int  # of the volume whose data it has; 0 unless that was of the present claim
    reachable: bool = True
    problem: str = ""  # why its node cannot read it
    taken: bool = False  # It is a backup, or a replica or a snapshot that is in the trash.
    origin: tuple[str, int] = ("", 0)  # its claim's uid and its epoch, even if that claim is gone
    cluster: str = ""  # the id of the cluster that made this backup, unless that is this one
    point: str = ""  # the id of the project's backup of which it is a part
    foreign: bool = False  # This cluster was not restored from that one, so the data is not its.
    standing: Standing = "Good"  # in its project's history, if the caller has looked there
    damage: str = ""  # what a check has found in a restore point; a person may accept that
    # Only a point has the following flaws, and only if they matter to the caller.
    incidental: bool = False  # Another project's restore started it, so it may have the mistake.
    missing_claims: int = 0
    mixed: bool = False  # Its parts are of different instants.
    # A point's bytes by claim, which tell its standing after an emptying.
    sizes: Mapping[str, int | None] = field(factory=dict, hash=False)

    def is_usable(self) -> bool:
        return self.reachable and not self.problem

    def is_good(self) -> bool:
        """Return whether it may be taken without being named."""
        return self.standing == "Good" and not self.foreign


def ranked[T](items: Iterable[T], as_copy: Callable[[T], KnownCopy]) -> list[T]:
    """Return the items with the best one first. Equal ones keep their order.

    A good copy that cannot be read now comes before a doubtful one that can. A command that takes
    the first therefore fails or asks, and never puts emptied data in place by itself. Whether a
    copy has digests plays no part."""
    pairs = [(item, as_copy(item)) for item in items]
    every = [copy for _, copy in pairs]
    last_writes = _last_writes(every)

    def rank(copy: KnownCopy) -> tuple[float, ...]:
        # Epochs compare only within one claim. Of two former claims, the later one is better.
        former = (0.0, 0) if copy.epoch else (-last_writes[_claim_of(copy)], -copy.origin[1])
        return (
            copy.foreign,
            copy.standing == "TakenBack",
            copy.standing != "Good",
            not copy.is_usable(),
            copy.incidental,
            copy.missing_claims,
            bool(copy.damage),
            copy.mixed,
            -copy.epoch,
            copy.kind != BOUND,
            is_covered(copy, every),
            *former,
            -(copy.time or 0),
        )

    return [item for item, _ in sorted(pairs, key=lambda pair: rank(pair[1]))]


def newest[T](items: Iterable[T], as_copy: Callable[[T], KnownCopy]) -> T:
    """Return the item that would be best if none were in doubt, unreadable, incomplete or damaged.
    If that is not the best one, the choice between the two is a person's."""

    def flawless(item: T) -> KnownCopy:
        copy = as_copy(item)
        return evolve(
            copy,
            standing="TakenBack" if copy.standing == "TakenBack" else "Good",
            reachable=True,
            problem="",
            damage="",
            incidental=False,
            missing_claims=0,
            mixed=False,
        )

    return ranked(items, flawless)[0]


def is_covered(copy: KnownCopy, among: Iterable[KnownCopy]) -> bool:
    """Return whether a `taken` copy is from one of these volumes, or from an earlier one.
    Their times cannot tell, as a volume has that of its last write."""
    uid, epoch = copy.origin
    volumes = (each.origin for each in among if each.is_usable() and not each.taken)
    return copy.taken and any(of_uid == uid and of_epoch >= epoch for of_uid, of_epoch in volumes)


def _claim_of(copy: KnownCopy) -> tuple[str, str]:
    """Return the cluster and the uid of a copy's claim. A restored cluster counts epochs anew."""
    return copy.cluster, copy.origin[0]


def _last_writes(every: list[KnownCopy]) -> defaultdict[tuple[str, str], float]:
    """Return the time of the newest data of each claim. Covered copies do not count, since a
    retained volume is still backed up long after its last write."""
    last_writes = defaultdict[tuple[str, str], float](float)
    for copy in every:
        if not is_covered(copy, every):
            claim = _claim_of(copy)
            last_writes[claim] = max(last_writes[claim], copy.time or 0)
    return last_writes


def from_answer(item: answers.Copy) -> KnownCopy:
    """Return the copy that an item of an agent's answer describes."""
    uid, epoch = item["origin"]
    return KnownCopy(
        kind=item["kind"],
        name=item["name"],
        node=item["node"],
        time=seconds(item["time"]),
        epoch=item["epoch"],
        reachable=item["reachable"],
        problem=item["problem"],
        taken=item["taken"],
        origin=(uid, epoch),
        cluster=item["cluster"],
        foreign=item["foreign"],
        standing=item.get("standing", "Good"),
        damage=item.get("damage", ""),
    )


def seconds(time: str | None) -> float | None:
    """Return a time of an answer in seconds since 1970, or None if it is unknown."""
    return times.to_epoch(times.from_wire(time)) if time else None
