"""The answers about a dead host: its projects' failover, and what it leaves to a successor."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

from edgek.api.answers.moves import AddressChange
from edgek.api.answers.projects import Unready


class FailoverClaim(TypedDict):
    name: str
    folder: str  # its path on the dead host, or "" for an ordinary volume
    readOnly: bool
    returns: bool  # The claim has left a stale folder at that path on the new node.


class ProjectFailover(TypedDict):
    project: str
    state: Literal["Planned", "Switching", "Starting", "Done", "Stays"]
    node: str  # that has its replica, or ""
    takenAt: str | None  # the time of that replica
    final: bool  # Nothing was written after the replica.
    claims: list[FailoverClaim]
    lines: list[str]
    problem: str
    unready: list[Unready]
    command: str  # what the person can run next, or ""
    sizeBytes: NotRequired[int]  # This key and the next three are only in a plan.
    fillsFolders: NotRequired[bool]  # Its data goes into its folders even if none is prepared.
    onlyRenames: NotRequired[bool]  # Nothing is copied for that.
    hasLaterBackup: NotRequired[bool]
    damage: NotRequired[dict[str, str]]  # the facts with which a person accepts a damaged replica
    home: NotRequired[dict[str, object] | None]  # The command adds this key and the next two.
    notes: NotRequired[list[str]]
    homeProblem: NotRequired[str]  # why the data is not in its folder


class Failover(TypedDict):
    node: str
    switchedOff: bool
    takesOver: list[str]  # the objects that other hosts lead from now on
    projects: list[ProjectFailover]
    addresses: list[AddressChange]
    routesAt: list[str]  # the addresses at which any routes are still served
    displaced: list[str]  # the projects that can move back to the node
    hasReturned: bool  # The node is reachable, and this agent has caught up.
    claimNodes: NotRequired[dict[str, str]]  # by NAMESPACE/NAME; only in the progress


class LeftVolume(TypedDict):
    name: str
    project: str
    claim: str
    claimUID: str | None
    path: str
    isFolder: bool
    isBound: bool  # Its claim has not gone on elsewhere.
    isReadOnly: bool
    sizeBytes: int | None  # as last measured
    epoch: int


class LeftHome(TypedDict):
    path: str  # It is "" if the project's folder is not known.
    folders: dict[str, int]  # the size of each data folder, or 0 if it was not measured


class Inventory(TypedDict):
    """What still names a node."""

    volumes: list[LeftVolume]
    pins: list[str]
    projects: dict[str, LeftHome]


class Examined(TypedDict):
    """What root has found on a new host, at the path of a dead host's volume."""

    changedAt: float | None  # when the newest file was written, if there is one
    foundBytes: int | None  # None if the path is missing, or too large to measure
    isKnownDisk: bool  # An installation of edgek has used the disk.
    snapshots: list[str]  # the names of the copies on that disk
