"""The agent's answer about the places where workloads keep data, as `edgek data` shows it."""

from typing import NotRequired, TypedDict


class StaleFolder(TypedDict):
    node: str
    path: str


class DataPlace(TypedDict):
    """A claim, a folder, a share or an image's volume. Its times are those of copies that exist."""

    namespace: str
    kind: str  # as in `controllers/storage/places.py`
    name: str
    node: str
    path: str  # It is "" for a user who may not see it.
    sizeBytes: int | None
    usedBy: list[str]
    lastSnapshot: str | None
    lastReplica: str | None
    lastBackup: str | None
    lastBackupKnown: bool  # Every repository was read.
    scheduled: bool
    waived: bool
    leftOut: NotRequired[list[str]]  # of restore points
    readOnly: bool
    claim: bool
    staleFolders: list[StaleFolder]
    awaitedFolder: str
    copyable: bool
    toInclude: str  # the command that adds it to a BackupSchedule
    crashConsistent: bool
    toClaim: str  # the change to a Compose file that gives a folder a claim


class DataListing(TypedDict):
    items: list[DataPlace]
    warnings: list[str]
    table: list[tuple[str, ...]]
    notes: list[str]
