"""The agent's answers about backups, repositories and the restore of a backup."""

from typing import NotRequired, TypedDict


def outcome(problem: str, *, is_complete: bool) -> str:
    """Return the words after "the backup" for a problem of a run, which may have saved all."""
    if is_complete:
        return f"was made, but the check and cleanup after it failed: {problem}"
    return f"failed: {problem}"


class ClaimPart(TypedDict):
    claim: str  # as NAMESPACE/NAME
    snapshot: str


class ImagePart(TypedDict):
    image: str  # its id
    snapshot: str


class PathPart(TypedDict):
    path: str
    snapshot: str


class RepositoryPoint(TypedDict):
    """A point in time of a restic repository. Each of its parts is a snapshot there."""

    id: str
    time: str
    cluster: str
    schedule: str
    complete: bool
    projects: NotRequired[list[str]]  # It has all that was asked for of these.
    own: bool  # This cluster has made it, by the schedule if one was named.
    leftOut: NotRequired[list[str]]
    notCrashConsistent: NotRequired[list[str]]
    sizes: NotRequired[dict[str, str]]  # by snapshot, as `storage/offsite/sizes.py` writes them
    gaps: NotRequired[int]  # It counts both lists, which may be cut short.
    claims: list[ClaimPart]
    images: list[ImagePart]
    paths: list[PathPart]


class Disk(TypedDict):
    """The file system of a repository's directory, or of the `nearest` one above that exists."""

    nearest: str
    mode: NotRequired[int]
    mountPoint: NotRequired[str]
    type: NotRequired[str]
    isReadOnly: NotRequired[bool]
    isReadable: NotRequired[bool]
    sizeBytes: int
    freeBytes: int
    holdsData: bool
    isSystem: bool


class Probe(TypedDict):
    """What a node has found when it tried a repository."""

    node: str
    state: str  # one of `storage/offsite/states.py`, or "" if nothing is in the way
    message: str
    reason: NotRequired[str]  # why restic has failed
    id: NotRequired[str]  # of a repository that opens
    disk: NotRequired[Disk]
    uid: NotRequired[int]  # the agent's
    gid: NotRequired[int]


class Restoration(TypedDict):
    """What the restore of a backup's objects has done, or in a dry run would do."""

    node: str
    created: int
    kept: list[str]  # the objects and images that exist, and are left as they are
    warnings: list[str]
    notes: NotRequired[list[str]]
    users: NotRequired[list[str]]  # those who have access again
    bindings: NotRequired[dict[str, list[str]]]  # the subjects of each RoleBinding
    volumes: dict[str, str]  # for each volume that gets data, the directory to stage it in
    begun: NotRequired[dict[str, str]]  # an earlier attempt's copies, with "" if unfinished
    images: list[str]  # the paths in the backup of those to import
    imported: NotRequired[list[str]]  # those of them that the node has already
    moves: NotRequired[dict[str, str]]


class UnsavedImage(TypedDict):
    namespace: str
    image: str
