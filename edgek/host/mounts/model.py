"""What a container mounts, and the error for a path that it cannot mount."""

from __future__ import annotations

from pathlib import Path

from edgek.errors import ConfigError
from edgek.util.classes import frozen


class PathRefused(ConfigError):
    """A path is missing or cannot be mounted. This can change without notice, so retry later."""


@frozen(order=True)
class SubPath:
    """A subPath (see `subpaths`). `expands` means that it may contain variables, and `makes` that a
    missing directory is created."""

    path: str
    expands: bool
    makes: bool
    mode: int = 0  # of a directory that is created, if it is not to be the volume's


@frozen(order=True)
class Mount:
    """A bind mount of a host file or directory into a container. With `host_path` the files belong
    to the user, and their SELinux labels must not be changed."""

    destination: str
    source: Path
    read_only: bool
    part: SubPath | None = None
    host_path: bool = False
    provisioned: bool = False  # it is a persistent volume that edgek created on this node
    own: bool = False  # edgek created it for the pod's claim, here or on a file server
    remote: bool = False  # it is on a file server, so the agent must not touch it
    # The source is in a view of a granted folder. What is created here belongs to its owner.
    maker: Path | None = None
    follows_host: bool = False  # what the host mounts below the source later appears in it
    own_proc: bool = False  # instead of the source, a proc file system of the container is mounted
    restrictions: tuple[str, ...] = ()  # mount options such as noexec

    @property
    def may_hold_disks(self) -> bool:
        """Return whether it is a host path or a claim, below which a person can mount a disk."""
        return self.host_path or self.provisioned
