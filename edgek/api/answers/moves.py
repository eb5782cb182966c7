"""The answers about the move of a project to another host, disk or path."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

from edgek.api.answers.projects import Unready


class Destination(TypedDict):
    project: str
    node: str
    path: str  # It is "" for a project without a folder.


class MovedClaim(TypedDict):
    name: str
    node: str
    sizeBytes: int
    folder: str  # where the data goes
    oldFolder: str  # the stale one that it leaves
    returns: bool  # The claim has been in that folder before.
    hasLostWrites: bool


class StayingPlace(TypedDict):
    """A place that cannot follow, with the names of the workloads that use it."""

    kind: Literal["claim", "device", "path"]
    name: str
    why: NotRequired[str]  # only of a claim
    newPath: NotRequired[str]  # only of a device or a path
    workloads: list[str]


class AddressChange(TypedDict):
    """A service that clients reach at its host's address, and that changes its host."""

    project: str
    service: str
    ports: list[int]  # It may be empty for a service on the host's network.
    old: str
    new: str  # It is "" until the service has a host.


class InPlace(TypedDict):
    """What decides whether the project's folder is renamed and not copied."""

    folders: list[str]  # the data in it, at the old path
    withFiles: list[str]  # those that had files at the newest restore point or replica
    otherUser: str  # something else that has files in it, or ""
    savedAt: float | None  # the time of the newest restore point or replica


class MovePlan(Destination):
    inPlace: NotRequired[InPlace]  # only if nothing but the folder's path would change
    formerNodes: list[str]
    formerPath: str
    claims: list[MovedClaim]
    folders: list[str]
    staying: list[StayingPlace]
    pointsLeft: list[str]
    hasReplicas: bool
    addresses: list[AddressChange]
    state: Literal["New", "UnderWay", "Done"]


class OldFolder(TypedDict):
    node: str
    path: str
    grant: str  # the granted folder around it if nothing else needs that, or ""


class MoveProgress(TypedDict):
    progress: str  # It is "" when no move is under way.
    stalled: bool
    done: bool
    failure: str  # of the last move
    notes: list[str]
    oldFolders: list[OldFolder]
    unready: list[Unready]
