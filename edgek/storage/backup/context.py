"""What backups need of this node and of the other members."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

from edgek.cluster.security.authority import Authority
from edgek.cluster.store.api import Document
from edgek.errors import Unavailable
from edgek.images.store import ImageStore
from edgek.storage.operations import context as operations
from edgek.util.classes import frozen


@frozen
class Job:
    """One source of a BackupSchedule: a `volume`, a `path` or the id of an `image`."""

    schedule: str = ""
    tags: str = ""
    parent: str = ""
    filled: bool = False  # The parent had files.
    volume: str = ""
    path: str = ""
    image: str = ""


@frozen
class ProjectJob:
    """The volumes that a project has on one node, which are saved as of one instant."""

    schedule: str
    tags: str  # that all its snapshots get
    project: str
    versions: str  # the `projects.versions_id` of the objects that the data must fit
    parents: dict[str, str]  # by volume, in the order of sending


# Gets the title of a source, the bytes of it that are done, and all its bytes or 0.
Progress = Callable[[str, int, int], Awaitable[None]]


class Members(Protocol):
    """Calls `images.local` or a function of `offsite` on another member. Raises EdgekError."""

    async def images(self, node: str) -> Sequence[Document]:
        """Return the images that the node has."""

    async def send(self, node: str, job: Job) -> str:
        """Have the node save one source to the repository, and return the snapshot's id."""

    async def send_project(self, node: str, job: ProjectJob, show: Progress) -> dict[str, str]:
        """Have the node save a project's volumes, and return the snapshot of each."""


class Cluster(operations.Cluster, Protocol):
    def user_objects(self) -> list[Document]:
        """Return the objects that users have made."""

    def replace_authority(self, restored: Authority) -> bool:
        """Take a backup's CA, and return whether the agent restarts for it."""


class Context(operations.Context, Protocol):
    @property
    def cluster(self) -> Cluster | None: ...
    @property
    def images(self) -> Callable[[], Awaitable[ImageStore]] | None: ...


def cluster_of(context: Context) -> Cluster:
    """Return the agent's cluster. Raises Unavailable if clustering is not enabled."""
    if context.cluster is None:
        raise Unavailable("serve backup: clustering is not enabled on this agent")
    return context.cluster
