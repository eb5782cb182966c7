"""Keeps edgek's files, Podman's files and other pods' volumes out of mounts of the host.

Root in a container is the agent's user, so file permissions do not protect them. A mount of such a
place is refused. A mount of one of its parents gets an empty, read-only directory on top of it.

The places are `state_dir`, `run_dir`, `manifests_dir`, /etc/edgek, the agent's systemd credentials
and its /run/user/UID, Podman's storage and its locks in /dev/shm, each StorageClass's directory,
/var/lib/edgek-folders and /proc/PID. A pod waits if a hostPath or static volume names one, also
through a link or `subPath`.

There are two special cases. `state_dir/pods` is read-only, for log shippers; the pods' volumes
there are links that lead into the masked part. The host's /proc is replaced by one that shows only
the container's processes, because /proc/PID/root would open the files of other pods. A hostPID
pod gets the host's instead, and a user namespace of its own, which closes those links.

A granted folder's directory for replicas is refused and masked in the same way. Only the grant's
view opens it, so that is done after a mount has been taken from the view.

These functions do file I/O, so call them in a worker thread.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path, PurePosixPath

from edgek.config import Config
from edgek.host.mounts.folders import REPLICAS, VIEWS
from edgek.host.mounts.model import Mount, PathRefused
from edgek.util.classes import evolve, frozen

PROC = Path("/proc")
_ETC = Path("/etc/edgek")  # holds agent.toml, wherever the manifests are
_SHM = PurePosixPath("/dev/shm")  # Podman mounts the pod's own there, also over the host's /dev.
_IN_HOME = (".config/containers", ".config/systemd", ".local/share/containers")
_OF_A_PROCESS = ("net", "mounts")  # /proc/net and /proc/mounts are harmless links into /proc/self
_VOLUME, _RECORDS = "pvc-", ".edgek"  # what edgek keeps in the directory of a storage class


@frozen
class Protected:
    """The protected places of a node. All paths are free of symbolic links."""

    state_dir: Path
    run_dir: Path
    places: tuple[Path, ...]
    class_directories: tuple[Path, ...]
    exposed: tuple[Path, ...]  # The node's configuration allows these and all below them.

    @classmethod
    def of(
        cls,
        config: Config,
        storage: Iterable[str] = (),
        classes: Iterable[tuple[str, bool]] = (),
    ) -> Protected:
        """`storage` has Podman's directories. `classes` has the directory of each storage class,
        and whether it is on a file server, which must not be touched."""
        sockets = config.podman_socket.parent
        runtime = (sockets.parent,) if sockets.name == "podman" else (sockets / "libpod",)
        places: tuple[Path | str, ...] = (
            config.state_dir,
            config.run_dir,
            config.manifests_dir,
            _ETC,
            *storage,
            config.podman_socket,
            *runtime,
            Path(_SHM, f"libpod_rootless_lock_{os.getuid()}"),
            VIEWS,
            *(Path.home() / name for name in _IN_HOME),
            *filter(None, (os.environ.get("CREDENTIALS_DIRECTORY"),)),
        )
        return cls(
            _real(config.state_dir),
            _real(config.run_dir),
            tuple(map(_real, places)),
            tuple(Path(path) if shared else _real(path) for path, shared in classes),
            tuple(map(_real, config.host_paths_exposed)),
        )

    def check(self, path: Path) -> Path:
        """Return the path without symbolic links. Raises PathRefused if it is protected."""
        real = _real(path)
        if real.parent.parent == PROC and path.parent == PROC and path.name in _OF_A_PROCESS:
            return path
        self._refuse(path, real)
        return real

    def guard(self, mount: Mount) -> Mount:
        """Return the mount with its real source. Raises PathRefused if that is protected."""
        if mount.remote:
            if not mount.own:
                self._refuse(mount.source, mount.source)
            return mount
        real = _real(mount.source)
        if mount.own and real == _real(mount.source.parent) / mount.source.name:
            built_in = real.parent == _real(self.state_dir / "volumes")
            if built_in or real.name.startswith(_VOLUME):
                return evolve(mount, source=real)
        source = self.check(mount.source)
        logs = self._is_logs(source) and not self._is_exposed(source)
        return evolve(mount, source=source, own=False, read_only=mount.read_only or logs)

    def is_parent(self, path: Path) -> bool:
        """Whether something at or below this real path must be masked."""
        return self._is_logs(path) or any(p.is_relative_to(path) for p in self.masked())

    def needs_pin(self, mount: Mount, named: Path) -> bool:
        """Whether a pod could replace a part of the source by a link before Podman mounts it, or
        the path that was `named` has a link, which may lead elsewhere after a reboot."""
        source = mount.source
        if mount.own or mount.remote or self._is_logs(source):
            return False
        if any(p.is_relative_to(source) or source.is_relative_to(p) for p in self.places):
            # A pin copies the mounts below it, and Podman cannot remove a container whose root
            # file system has such a copy.
            return False
        return source != named or not all(map(_only_root_writes, source.parents))

    def masks(self, mounts: Sequence[Mount]) -> Iterator[Mount]:
        """Yield the mounts that cover the protected places in a container's guarded mounts."""
        destinations = [PurePosixPath(mount.destination) for mount in mounts]
        for mount, top in zip(mounts, destinations, strict=True):
            if not mount.host_path or mount.own:
                continue
            above = [other for other in (*destinations, _SHM) if top in other.parents]
            for mask in self._masks_in(mount.source):
                at = top / Path(mask.destination).relative_to(mount.source)
                if not any(at.is_relative_to(other) for other in above):
                    yield evolve(mask, destination=str(at))

    def guard_replicas(self, mount: Mount, part: str) -> Mount:
        """Return a mount that may be from a view, with its subPath `part` resolved if that could
        lead to the grant's replicas. Raises PathRefused if it does."""
        view = _view_with_replicas(mount)
        if view is None:
            return mount
        real = _real(mount.source / part)
        if real.is_relative_to(view / REPLICAS.parent):
            raise PathRefused(f"{REPLICAS.parent} in a granted folder holds edgek's replicas")
        if mount.source == view and real.is_relative_to(view) and os.path.lexists(real):
            return evolve(mount, source=real, part=None)  # Its pin follows no link.
        return mount

    def with_replica_masks(self, masks: Sequence[Mount], mounts: Sequence[Mount]) -> list[Mount]:
        """Add a mask for each of these mounts from `guard_replicas` that is all of its view."""
        whole = (m for m in mounts if m.part is None and m.source == _view_with_replicas(m))
        places = [PurePosixPath(mount.destination, REPLICAS.parent) for mount in whole]
        kept = (
            m for m in masks if not any(map(PurePosixPath(m.destination).is_relative_to, places))
        )
        return [*kept, *(Mount(str(place), self._empty("empty"), True) for place in places)]

    def _masks_in(self, source: Path) -> Iterator[Mount]:
        """Yield the masks below `source`, with their paths on the host as destinations."""
        pods = self.state_dir / "pods"
        masked = {p for p in self.masked() if p.is_relative_to(source) and _exists(p)}
        shows_logs = self._is_logs(source) and not self._is_exposed(source)
        for place in sorted(masked):
            if not masked.isdisjoint(place.parents):
                continue
            if place == PROC:
                yield Mount(str(place), PROC, True, host_path=True, own_proc=True)
            elif os.path.exists(place) and not place.is_dir():
                yield Mount(str(place), Path(os.devnull), True, host_path=True)
            elif place == self.state_dir:
                yield Mount(str(place), self._empty("state/pods").parent, True)
                yield Mount(str(pods), pods, True, host_path=True)
                shows_logs = not self._is_exposed(pods)
            else:
                yield Mount(str(place), self._empty("empty"), True)
        if shows_logs:
            # Pods that an older agent started have a directory here instead of a link.
            for place in pods.glob("*/volumes"):
                if place.is_relative_to(source) and not place.is_symlink():
                    yield Mount(str(place), self._empty("empty"), True)

    def _refuse(self, path: Path, real: Path) -> None:
        if self._is_exposed(real) or self._is_logs(real) or not self.holds(real):
            return
        leads = "" if real == path else f" leads to {real}, which"
        raise PathRefused(
            f"the host path {path}{leads} holds files of edgek, Podman or other pods; to allow it "
            f"on this node, add {real} to host_paths_exposed in agent.toml"
        )

    def holds(self, real: Path) -> bool:
        if real.is_relative_to(PROC) and real != PROC:
            return real.parts[2].isdigit()
        for directory in self.class_directories:  # It may also hold files of the user's own.
            if real.is_relative_to(directory):
                inside = real.relative_to(directory).parts
                if not inside or inside[0].startswith((_VOLUME, _RECORDS)):
                    return True
        return any(real.is_relative_to(place) for place in self.places)

    def _is_logs(self, real: Path) -> bool:
        pods = self.state_dir / "pods"
        return real.is_relative_to(pods) and real.relative_to(pods).parts[1:2] != ("volumes",)

    def _is_exposed(self, real: Path) -> bool:
        return any(real.is_relative_to(path) for path in self.exposed)

    def masked(self) -> Iterator[Path]:
        return (p for p in (*self.places, *self.class_directories, PROC) if not self._is_exposed(p))

    def _empty(self, name: str) -> Path:
        """Return an empty directory that every user of a container can list."""
        top = self.state_dir / "masks"
        place = top / name
        place.mkdir(parents=True, exist_ok=True)
        for folder in {place, place.parent} - {top}:
            if stat.S_IMODE(folder.stat().st_mode) != 0o755:
                folder.chmod(0o755)
        return place


def _view_with_replicas(mount: Mount) -> Path | None:
    """Return the view that a host path is mounted from, if it has a directory for replicas."""
    if mount.own or VIEWS not in mount.source.parents:
        return None
    view = VIEWS / mount.source.relative_to(VIEWS).parts[0]
    return view if os.path.lexists(view / REPLICAS) else None


def _real(path: Path | str) -> Path:
    try:
        return Path(os.path.realpath(path))
    except OSError as error:  # The links of other users' processes cannot be read.
        raise PathRefused(f"resolve the host path {path}: {error.strerror}") from error


def _exists(place: Path) -> bool:
    try:
        place.stat()
    except OSError as error:
        return isinstance(error, PermissionError)  # Root in a container may get further.
    return True


def _only_root_writes(directory: Path) -> bool:
    try:
        status = directory.lstat()
    except OSError:
        return False
    return stat.S_ISDIR(status.st_mode) and status.st_uid == 0 and not status.st_mode & 0o022
