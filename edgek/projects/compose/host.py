"""What a translation knows of the cluster that it is for, and of the host's files."""

from __future__ import annotations

import os
import posixpath
import stat
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from attrs import Factory, define, frozen

from edgek.errors import FieldError
from edgek.host.mounts.folders import is_personal

SOURCE = "edgek.dev/compose-source"  # on a folder's claim: the path as the Compose file means it
DIRECTORY, FILE, SPECIAL, UNSEEN = "directory", "file", "special", "unseen"


class Held(NamedTuple):
    """A claim on a folder."""

    name: str
    marks: Mapping[str, str]  # the annotations that name the folder
    folder: str  # the directory or file that it was made for
    node: str  # where its data is now
    path: str
    volume: str = ""  # the name of its PersistentVolume
    left: Collection[tuple[str, str]] = ()  # the node and path of each former home's folder
    is_linked: bool = False  # The project reaches it through a symbolic link.

    def where(self) -> str:
        """Describe where the data is, for a message."""
        return f"in the claim {self.name}, at {self.path} on node {self.node}"


class Mounted(NamedTuple):
    """A mount that a service has in the cluster now."""

    service: str
    target: str  # the path in the container
    volume: str  # its name in the pod
    claim: str
    sub_path: str
    host_path: str
    is_copy: bool  # It is a ConfigMap or a Secret.
    node: str  # where the service runs, if that is known
    is_pinned: bool  # The pod template names that node.
    share: str = ""  # the SERVER:PATH of a file server
    is_read_only: bool = False
    has_started: bool = True  # The service has run with it, as far as its pods tell.
    image: str = ""  # the service's


class Unkept(NamedTuple):
    """A VOLUME of a running container at which nothing is mounted."""

    service: str
    image: str
    path: str


@define
class Ungranted:
    """The paths that a translation has found edgek to have no grant for."""

    lacking: list[str] = Factory(list)  # the folders that need a grant
    closed: list[str] = Factory(list)  # the files that no grant would open
    has_host_paths: bool = False  # Some become claims only at an apply after their grant.

    def add_folder(self, path: str) -> None:
        """Record a folder, unless it cannot be granted or is inside a recorded folder."""
        if is_personal(Path(path)) and not any(map(Path(path).is_relative_to, self.lacking)):
            self.lacking.append(path)


def unknown_volumes_warning(image: str) -> FieldError:
    """Return the warning about an image that could not be pulled to find its VOLUMEs."""
    message = f"the image {image} is not here, so a VOLUME that it may have gets no new claim"
    return FieldError("", message, "list each path that has data under the service's `volumes`")


def _unknown(_image: str, _pull: bool = False) -> None:
    """Stand in for the functions of `Host` where no image can be inspected."""


@frozen
class Host:
    """The defaults know nothing, so no bind mount becomes a claim."""

    has_folder_claims: bool = False  # The reader sees the files of a node, which can hold them.
    gives_grants: bool = False  # `edgek host folder` works on the host that has the files.
    granted: tuple[str, ...] = ()  # the node's folders that keep their owners
    folders: Mapping[str, Held] = Factory(dict)  # the project's claims, by SOURCE
    claims: Collection[str] = ()  # the names of all in the project's namespace
    half_adopted: Sequence[str] = ()  # those of them that `edgek adopt` has not finished filling
    # Of all projects, as `volume_names.of` returns them, or None if they are not known.
    volume_names: Mapping[tuple[str, str], str] | None = None
    runs: bool = False  # That namespace has pods.
    services: frozenset[str] | None = None  # the containers of its workloads, if they are known
    mounted: Sequence[Mounted] = ()
    images: Collection[str] = ()  # those that the project's workloads have
    # Takes an image, and whether it may be pulled. Returns its VOLUMEs, or None if it is not there.
    volumes_of: Callable[[str, bool], Sequence[str] | None] = _unknown
    # Likewise for the TCP ports of its EXPOSE.
    ports_of: Callable[[str, bool], Sequence[int] | None] = _unknown
    has_check: Callable[[str], bool | None] = _unknown  # whether an image has a HEALTHCHECK
    limits: Mapping[str, int] = Factory(dict)  # the most that a container gets of pids and ulimits
    routed: Mapping[str, Sequence[int]] = Factory(dict)  # by service, where its routes lead now
    middlewares: Collection[str] = ()  # the names of those in the project's namespace
    tls_secrets: Collection[str] = ()  # likewise
    image_claims: Mapping[str, Sequence[str]] = Factory(dict)  # by service, VOLUMEs with claims
    unkept: Collection[Unkept] = ()

    def mount_at(self, service: str, target: str) -> Mounted | None:
        """Return what a service has mounted now at a path in its container."""
        target = posixpath.normpath(posixpath.join("/", target))
        return next((m for m in self.mounted if m.service == service and m.target == target), None)

    def keeps_owners(self, path: str) -> bool:
        """Return whether a path is in a folder that was granted with `--keep-owners`."""
        return any(map(Path(path).is_relative_to, self.granted))

    def resolve(self, path: str) -> str:
        """Return the path with its symbolic links resolved."""
        return path if "\0" in path else os.path.realpath(path)

    def is_private(self, path: str) -> bool:
        """Return whether a directory above it is closed to other users, as a home often is."""
        above = filter(os.path.isdir, Path(path).parents)
        return any(not each.stat().st_mode & stat.S_IXOTH for each in above)

    def kind(self, path: str) -> str:
        """Return the type of the file at a path. What is missing becomes a directory."""
        try:
            mode = os.stat(path).st_mode
        except (OSError, ValueError) as error:
            return DIRECTORY if isinstance(error, FileNotFoundError) else UNSEEN
        if stat.S_ISDIR(mode):
            return DIRECTORY
        return FILE if stat.S_ISREG(mode) else SPECIAL

    def is_on_disk_of(self, top: str, path: str) -> bool:
        """Return whether no mount point lies between `top` and a path below it."""
        below = (each for each in (Path(path), *Path(path).parents) if Path(top) in each.parents)
        return not any(map(os.path.ismount, below))
