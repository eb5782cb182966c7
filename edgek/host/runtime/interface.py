"""The protocol that a container runtime implements.

`podman/client.py` is the real implementation and `tests.fakes.podman` is a fake. The contract
tests in tests/support/pods/podman_contract.py run against both. `podman/light.py` adds light pods.

RuntimeUnavailable means that there was no usable response. The call may still have had an effect,
so list the containers before repeating it. RuntimeFailed means that the runtime returned an error.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol

from edgek.host.runtime.credentials import Credentials
from edgek.host.runtime.model import Image, Phase, StoredImage
from edgek.util.classes import frozen

Send = Callable[[bytes], Awaitable[None]]

CHUNK_BYTES = 256 << 10  # the most that `export_blob` sends at once; a message to a member holds it
TEMPORARY = "/edgek-transfer:latest"  # the end of the name that `install` gives an image


@frozen(kw_only=True)
class Info:
    """The runtime and what it can do here."""

    version: str = ""
    controllers: frozenset[str] = frozenset()  # cgroup controllers available for limits
    rootless: bool = True
    is_cgroup_v2: bool = False
    makes_cgroups: bool = True  # each container gets a cgroup of its own unasked
    oci_runtime: str = ""  # such as "crun"
    storage: tuple[str, ...] = ()  # the directories of its images and containers
    bundles: str = ""  # the directory that has one for each container, named by its id


@frozen(kw_only=True)
class Listed:
    """One container with our labels, infra containers included. Times are wall seconds."""

    id: str
    sandbox: str  # id of its Podman pod
    labels: Mapping[str, str]
    infra: bool
    phase: Phase
    pid: int = 0
    image: str = ""
    image_id: str = ""
    started_at: float = 0.0
    finished_at: float = 0.0
    exit_code: int = 0


@frozen
class Created:
    """A pod and its infra container; neither runs yet.

    A light pod has no infra container, but `infra_id` can be used as if it had, with a pid of 0."""

    id: str
    infra_id: str


@frozen
class PodNamespace:
    """A pod's network namespace: the one of a process, or else a file in its user namespace."""

    pid: int
    file: Path | None = None


@frozen
class Exit:
    """How a container exited. `code` is None if it is unknown because conmon was killed too."""

    code: int | None
    at: float  # wall seconds
    oom: bool = False


@frozen
class RuntimeHealth:
    """Whether the runtime responds. `since` is the wall time of the last change."""

    ok: bool
    since: float
    message: str = ""


@frozen
class Contents:
    """What a stored image consists of. `layers` holds the digests of the uncompressed layers."""

    id: str
    names: tuple[str, ...]
    size: int
    manifest_type: str
    layers: tuple[str, ...]


@frozen
class Blob:
    """A verified file. `digest` and `size` describe the file, even if it is compressed."""

    path: Path
    digest: str
    size: int


class Runtime(Protocol):
    async def info(self) -> Info: ...

    async def list(self, uid: str = "") -> tuple[Listed, ...]:
        """Return every container with edgek's labels, of any cluster and in any state.

        With a `uid`, return only those of that pod."""

    async def create_pod(self, payload: Mapping[str, Any], *, light: bool = False) -> Created:
        """With `light`, the runtime may leave out the infra container."""

    async def create_container(self, payload: Mapping[str, Any]) -> str:
        """The new container's id."""

    async def init(self, id: str) -> int:
        """Set up a container's namespaces without running its command, and return its host pid."""

    async def start(self, id: str) -> int:
        """Start a container and return its host pid, or 0 if it has already exited. Starting a
        running container is not an error."""

    def network_of(self, infra_id: str, pid: int) -> PodNamespace:
        """Return the network namespace of a running pod, given its infra container's pid."""

    def cgroup_of(self, id: str, pid: int) -> Path | None:
        """Return the cgroup of a running pod, if it has one. It outlasts each container's."""

    def end_with_containers(self, id: str, pid: int) -> int:
        """Make a pod's network last only as long as its processes, and return the pid of one. That
        is `pid` if it has an infra container. A light pod in which nothing runs stays as it is, and
        gives 0. Raises OSError."""

    async def stop_pod(self, infra_id: str, pid: int) -> None:
        """End the namespaces of a pod whose containers have exited. It can be started again."""

    async def remove_pod(self, id: str) -> None:
        """Force-remove the pod and its containers, if it exists."""

    async def remove_container(self, id: str) -> None:
        """Force-remove the container and its anonymous volumes, if it exists."""

    async def layer(self, id: str) -> Path | None:
        """Return the directory of the container's writable layer, or None if it is unknown."""

    async def mount(self, id: str) -> Path:
        """Mount the container's file system in Podman's mount namespace, without its volumes."""

    async def unmount(self, id: str) -> None: ...

    async def uid_of(self, id: str, user: str) -> int | None:
        """Look up a user in the container's /etc/passwd. The container need not be running."""

    async def image(self, reference: str) -> Image | None:
        """Return the image if it is in local storage. A short name refers to Docker Hub."""

    def digests(self, image_id: str) -> tuple[str, ...]:
        """Return the cached "repository@sha256:..." names of an image that `image` found or a
        listed container uses. For an image without a name, return only "@sha256:..."."""

    async def pull(
        self,
        reference: str,
        progress: Callable[[bool], None] = ...,
        credentials: Credentials | None = None,
    ) -> Image:
        """Pull an image. Cancelling the call stops the pull. `heard` is called on progress, with
        True while downloading and False while only unpacking."""

    async def images(self) -> tuple[StoredImage, ...]:
        """Return all images in local storage, including those that edgek did not pull."""

    async def load(self, tar: Iterable[bytes], names: Sequence[str]) -> Sequence[tuple[str, str]]:
        """Store the images of an archive, which is read in a worker thread. `names` holds their
        full names once it has been read. Returns each name's image id and architecture."""

    async def save(self, id: str, send: Send) -> None:
        """Send the image in chunks: as a Docker archive, or as an OCI archive if only that can hold
        it. Cancelling the call stops it."""

    async def contents(self, id: str) -> Contents | None: ...

    async def layers(self) -> set[str]:
        """Return the uncompressed digests of the layers of all stored images."""

    async def export_blob(self, image: Contents, digest: str, send: Send) -> None:
        """Send the image's config, or one layer with gzip, in chunks. Cancelling stops it."""

    async def install(self, manifest_type: str, config: Blob, layers: Sequence[Blob | str]) -> None:
        """Store an image under a name that ends with TEMPORARY. A layer that is already stored is
        given by its uncompressed digest. Cancelling the call stops it."""

    async def tag(self, id: str, name: str) -> None:
        """Give the image a full name, which any other image loses."""

    async def untag(self, name: str) -> None:
        """Remove the full name if it exists, and keep the image."""

    async def remove_image(self, name: str) -> None:
        """Remove the name if it exists, and the image with its last name. This fails while a
        container uses the image."""

    async def wait_exit(self, id: str, pid: int) -> Exit:
        """Wait for the exit of a container that ran as `pid` (0 if it may already have exited). The
        runtime is only asked if there is no exit file."""

    async def record_exits(self) -> None:
        """Make the runtime store the exits that it has yet to, because the host shuts down."""

    def signal(self, id: str, pid: int, number: int) -> None:
        """Signal the container's main process directly, if it still exists."""

    @property
    def health(self) -> RuntimeHealth: ...

    async def wait_health(self, seen: RuntimeHealth) -> RuntimeHealth:
        """Wait until the health differs from `seen`, and return it."""
