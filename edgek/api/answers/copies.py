"""The answers about a claim's copies, its recovery from one, and the trash."""

from __future__ import annotations

from typing import NotRequired, TypedDict

from edgek.api.answers.projects import Standing


class Silent(TypedDict):
    """A node whose part of a list is missing."""

    node: str
    message: str


class Copy(TypedDict):
    """A `KnownCopy` as a node reports it. That class explains the keys."""

    id: str  # what `volume recover --from` takes
    kind: str
    name: str
    node: str
    time: str | None
    epoch: int
    reachable: bool
    problem: str
    taken: bool
    origin: tuple[str, int]
    cluster: str
    foreign: bool
    standing: NotRequired[Standing]  # added once the claim's other copies are known
    damage: NotRequired[str]  # likewise: the files that a check has found damaged in its point
    atomic: NotRequired[bool]  # Only a snapshot that was recovered has this key and the next.
    skipped: NotRequired[str]


class Span(TypedDict):
    since: str
    until: str


class ListedCopy(Copy):
    """A copy, and what a recovery from it would mean."""

    losesSince: str | None  # The claim would lack the writes from then on; None if it lacks none.
    lostWrites: list[Span]  # It has these, and the claim lacks them.
    covered: bool  # It was taken from a volume that is listed too, or from an earlier one.
    failedUpdate: NotRequired[bool]  # It has the data of a version that was rolled back.
    fenced: NotRequired[bool]  # Its node can tell when the old pods have ended; not in 2026.12.6


class Catalogue(TypedDict):
    """All copies of a claim."""

    namespace: str
    claim: str
    exists: bool
    items: list[ListedCopy]  # best first
    silent: list[Silent]
    unread: list[str]  # a sentence for each repository that was not read
    risk: str  # why the old pods may go on writing, or ""
    failedOverWith: list[str]  # the other claims whose writes the same failover has left behind


class KeptVolume(TypedDict):
    volume: str
    node: str
    folder: NotRequired[str]  # if its folder is now stale
    advisedNode: NotRequired[str]  # then, the node for `project move`; not in 2026.12.6


Recovery = TypedDict(
    "Recovery",
    {
        "from": Copy,
        "volume": str | None,  # the claim's volume now
        "changed": bool,
        "kept": list[KeptVolume],  # its former volumes
        "risk": str,  # what was accepted with --force, or ""
        "majority": bool,  # A majority of the members has acknowledged the switch.
        "folder": str,  # the folder whose files were replaced, or ""
        "elsewhere": list[str],  # the claims on other nodes that its pods need too
        "stalled": str,  # why the data is not in place yet, or ""
        "note": str,
        "final": NotRequired[bool],  # The replica was taken when the old host shut down.
        "alsoLacks": NotRequired[list[str]],  # the gaps from before the snapshot
    },
)


class TrashEntry(TypedDict):
    """A trashed or orphaned directory, as its node reports it."""

    node: str
    name: str
    directory: str  # of its class
    path: str
    shared: bool  # Every node lists that directory.
    namespace: str  # This key and the next two are "" if its record is lost.
    claim: str
    claimUid: str
    kind: str  # "volume", "replica" or "snapshot"
    epoch: int
    time: str | None  # of its data
    usedBytes: int | None
    orphaned: bool
    secondsLeft: float | None  # None for an orphan
    kept: str  # why it does not expire at present, or ""


class ListedEntry(TrashEntry):
    """An entry, and what is known of its claim."""

    claimExists: bool
    intactVolume: str  # the name of a volume of that claim, or ""
    lastCopy: bool  # The claim exists and has no other copy, except perhaps snapshots.


class Trash(TypedDict):
    items: list[ListedEntry]  # the most recently deleted first
    silent: list[Silent]
