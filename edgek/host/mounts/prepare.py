"""Creates everything that a pod mounts, and returns its `Mount`s and what is still missing.

    state_dir/pods/UID/volumes                  a link to state_dir/pod-volumes/UID
                       volumes/empty-dir/NAME   mode 0777, as in Kubernetes
                       volumes/config-map/NAME  a projection (see projections.py)
                       etc/{hosts,resolv.conf,timezone}
    run_dir/pods/UID/secret/NAME                a projection on tmpfs: secrets never reach a disk
                     projected/NAME             on tmpfs, because it may contain secrets
                     downward-api/NAME          on tmpfs, so that label changes cause no disk writes
                     memory/NAME                an emptyDir's tmpfs, in Podman's mount namespace
                     lease/fencing-token        of a fenced pod, at /run/edgek in its containers

`prepare` can be repeated at any time, even for a running pod, and then updates the projections
atomically. While `Prepared.missing` is not empty no container may start, and a volume that was
complete keeps its old files. It does file I/O, so call it in a worker thread.
"""

from __future__ import annotations

import contextlib
import errno
import ipaddress
import os
import shlex
import stat
from collections.abc import Callable, Mapping
from pathlib import Path

from edgek.api.container import Container, VolumeMount
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.api.podspec.options import DOCKER_DEFAULTS, EXISTING_PATHS, listed
from edgek.api.volume import EmptyDirVolumeSource, HostPathVolumeSource, Volume
from edgek.config import Config
from edgek.errors import ConfigError
from edgek.host.mounts import etc_files, system_files
from edgek.host.mounts.contents import Sources, contents
from edgek.host.mounts.model import Mount, PathRefused, SubPath
from edgek.host.mounts.projections import ProjectedFile, write_projection
from edgek.host.mounts.rootwork import Answer, Request
from edgek.host.mounts.usage import MEMORY, memory_size
from edgek.util import atomic
from edgek.util.classes import evolve, field, frozen

NODE_HOSTS = Path("/etc/hosts")
NODE_RESOLV = Path("/etc/resolv.conf")
# Where systemd-resolved names the real servers while /etc/resolv.conf names only itself.
NODE_RESOLV_BEHIND_STUB = Path("/run/systemd/resolve/resolv.conf")
LEASE_PLACE, TOKEN_FILE = "/run/edgek", "fencing-token"  # where a fenced pod finds its token
POD_VOLUMES = "pod-volumes"  # in the state directory
GROUP_DIR_MODE, GROUP_FILE_MODE = 0o2770, 0o440  # what fsGroup adds; new files are the group's, too
EMPTY_DIR_MODE = 0o777  # any user of the container may write, as in Kubernetes

Root = Callable[[list[Request]], list[Answer]]  # `RootWork.ask`, as a thread can call it


@frozen
class Prepared:
    """`mounts` holds each container's bind mounts by name, including the /etc files. `missing`
    lists why the pod cannot start yet. `retry` means that only paths are missing, so no object
    change will announce that they exist."""

    mounts: Mapping[str, tuple[Mount, ...]]
    missing: tuple[str, ...] = ()
    retry: bool = False
    facts: Mapping[str, str] = field(factory=dict)  # of the first of `missing`


@frozen
class MountSource:
    """Where a volume is. `read_only`: for every container."""

    path: Path
    read_only: bool
    host_path: bool
    provisioned: bool = False
    remote: bool = False  # it is on a file server, so the agent must not touch it
    own: bool = False
    restrictions: tuple[str, ...] = ()  # mount options such as noexec


def prepare(
    pod: Pod,
    objects: Sources,
    config: Config,
    *,
    pod_ips: tuple[str, ...],
    root: Root | None = None,
    fenced: bool = False,
    claims: Mapping[str, MountSource | str] | None = None,
    reach: Callable[[Path], Path] = Path,
    node_resolv: Path = NODE_RESOLV,
    workload: Object | None = None,
    keeps_resolver: bool = False,
) -> Prepared:
    """Create or update the pod's volumes and /etc files. `root` runs the privileged operations, and
    `fenced` adds a mount for the fencing token. `claims` has the source or the problem of each
    volume that has a claim or inputs, or is on a share. `reach` is `Folders.reach`.
    `keeps_resolver` leaves an existing resolv.conf as a container has written it.

    Raises OSError if a write fails. Containers never see a partial result."""
    sources: dict[str, MountSource] = {}
    missing: list[str] = []
    facts: Mapping[str, str] = {}
    retry = True
    for volume in pod.spec.volumes:
        try:
            if pod.claim_name(volume) or volume.inputs or volume.name in (claims or {}):
                lack = (
                    "its inputs are not on this host" if volume.inputs else "its claim is not bound"
                )
                claimed = (claims or {}).get(volume.name, lack)
                if isinstance(claimed, str):
                    raise PathRefused(claimed)
                sources[volume.name] = claimed
                continue
            if volume.host_path is None:
                path, read_only = _volume(pod, volume, objects, config, root)
                sources[volume.name] = MountSource(path, read_only, host_path=False)
            elif zone := system_files.generated_timezone(volume.host_path):
                path = pod_dir(config, pod.metadata.uid or "") / "etc" / "timezone"
                _make_private_dirs(path.parent)
                _write_whole(path, zone)
                sources[volume.name] = MountSource(path, read_only=False, host_path=False)
            elif not system_files.is_left_out(volume.host_path):
                creates = volume.name not in listed(pod.metadata.annotations, EXISTING_PATHS)
                path = _host_path(volume.host_path, config, reach, root, workload, creates=creates)
                sources[volume.name] = MountSource(path, read_only=False, host_path=True)
        except ConfigError as error:
            if not missing:
                facts = error.facts
            missing.append(f'MountVolume.SetUp failed for volume "{volume.name}": {error}')
            retry = retry and isinstance(error, PathRefused)
    etc = _etc_files(pod, config, pod_ips, node_resolv, keeps_resolver)
    mounts: dict[str, tuple[Mount, ...]] = {}
    for container in pod.spec.every_container:
        mounts[container.name] = (*_mounts(container, sources), *_etc_mounts(container, etc))
        if fenced:
            mounts[container.name] += _lease_mount(container, config, pod.metadata.uid or "")
    return Prepared(mounts, tuple(missing), retry and bool(missing), facts)


def pod_dir(config: Config, uid: str) -> Path:
    """The pod's directory on disk. `uid` is checked: it becomes a path."""
    return config.state_dir / "pods" / _component(uid)


def pod_volumes_dir(config: Config, uid: str) -> Path:
    """Where the link `volumes` in the pod's directory leads. Log shippers can read the pods'
    directories, but not this one."""
    return config.state_dir / POD_VOLUMES / _component(uid)


def run_pod_dir(config: Config, uid: str) -> Path:
    """The pod's directory on tmpfs."""
    return config.run_dir / "pods" / _component(uid)


def empty_dir(config: Config, uid: str, name: str) -> Path:
    """Of an emptyDir on disk."""
    return pod_dir(config, uid) / "volumes" / "empty-dir" / _component(name)


def memory_dir(config: Config, uid: str, name: str) -> Path:
    """Of an emptyDir in memory."""
    return run_pod_dir(config, uid) / "memory" / _component(name)


# --- volumes -------------------------------------------------------------------------------


def _volume(
    pod: Pod, volume: Volume, objects: Sources, config: Config, root: Root | None
) -> tuple[Path, bool]:
    """(path on the host, must be read-only)."""
    uid, name = pod.metadata.uid or "", _component(volume.name)
    group = pod.spec.security_context.fs_group if pod.spec.security_context else None
    files = contents(pod, volume, objects)
    if files is not None:
        if volume.config_map is not None:
            _link_volumes(config, uid)
        place = _projection_dir(volume, config, uid) / name
        return _write(place, files, None if group is None else (group, root)), True
    source = volume.empty_dir or EmptyDirVolumeSource()
    mode = EMPTY_DIR_MODE if source.mode is None else source.mode
    if group is not None:
        mode |= GROUP_DIR_MODE
    if source.medium == MEMORY:
        place = memory_dir(config, uid, name)
        size = memory_size(pod, name, objects.allocatable)
        _ask(
            root,
            {"do": "memory", "target": str(place), "size": size, "mode": mode, "gid": group or 0},
        )
        return place, False
    _link_volumes(config, uid)
    return _empty_dir(empty_dir(config, uid, name), mode, group, root), False


def _link_volumes(config: Config, uid: str) -> None:
    """A pod that an older agent started keeps its directory in place of the link."""
    link = pod_dir(config, uid) / "volumes"
    if link.is_dir():
        return
    _make_private_dirs(link.parent)
    _make_private_dirs(pod_volumes_dir(config, uid))
    if not link.is_symlink():
        link.symlink_to(
            os.path.relpath(
                os.path.realpath(pod_volumes_dir(config, uid)), os.path.realpath(link.parent)
            )
        )


def _ask(root: Root | None, request: Request) -> None:
    """Run one privileged request. Raises ConfigError if it fails."""
    if root is None:
        raise ConfigError("this agent runs without the helper process that mounts volumes")
    (answer,) = root([request])
    if "error" in answer:
        raise ConfigError(answer["error"])


def _projection_dir(volume: Volume, config: Config, uid: str) -> Path:
    """Choose the projection's parent directory. Only ConfigMap volumes are stored on disk."""
    if volume.config_map is not None:
        return pod_dir(config, uid) / "volumes" / "config-map"
    if volume.secret is not None:
        return run_pod_dir(config, uid) / "secret"
    return run_pod_dir(config, uid) / ("projected" if volume.projected else "downward-api")


def _empty_dir(place: Path, mode: int, group: int | None, root: Root | None) -> Path:
    """Create the directory atomically. An existing one is left alone, because containers may have
    changed its owner or mode."""
    if place.is_dir():
        return place
    _make_private_dirs(place.parent)
    fresh = place.with_name(f"..{place.name}")
    fresh.mkdir(exist_ok=True)
    if group is None:
        fresh.chmod(mode)
    else:  # RestrictSUIDSGID forbids the agent to set the setgid bit itself
        _ask(root, {"do": "own", "path": str(fresh), "gid": group, "mode": mode})
    return fresh.rename(place)


def _write(
    place: Path, files: Mapping[str, ProjectedFile], owner: tuple[int, Root | None] | None
) -> Path:
    """Write a projection. `owner` is the fsGroup, and the helper that applies it beforehand."""
    _make_private_dirs(place.parent)
    place.mkdir(exist_ok=True)
    place.chmod(0o755)
    if owner is None:
        write_projection(place, files)
        return place
    group, root = owner

    def give(version: Path) -> None:
        _ask(root, {"do": "own", "path": str(version), "gid": group, "mode": None})

    readable = {path: evolve(f, mode=f.mode | GROUP_FILE_MODE) for path, f in files.items()}
    write_projection(place, readable, give)
    return place


def _host_path(
    source: HostPathVolumeSource,
    config: Config,
    reach: Callable[[Path], Path],
    root: Root | None,
    workload: Object | None,
    *,
    creates: bool,
) -> Path:
    named, kind = Path(source.path), source.type or ""
    if not named.is_absolute() or ".." in named.parts:
        raise ConfigError(f"hostPath {source.path} must be absolute and without '..'").with_facts(
            cause="HostPath"
        )
    path = reach(named)
    if not os.path.exists(path):
        from edgek.host.mounts.protected import Protected  # Most nodes never need it.

        Protected.of(config).check(named)  # before anything is created there
    try:
        # The type Directory creates nothing, and `_mode_of` checks no type.
        mode = _mode_of(path, kind if creates else "Directory", root if path != named else None)
    except OSError as error:
        from edgek.host.mounts import folders

        hint = "the path must exist on this node and edgek's user must be able to reach it"
        top = folders.of_project(named, workload)
        folder = top or (named.parent if kind.startswith("File") else named)
        if error.errno in (errno.EACCES, errno.EROFS) and folders.is_personal(folder):
            grant = folders.command(folder, keep_owners=True)
            hint += f"; to share the folder with pods, run `{grant}`"
            hint += f", {folders.APPLY_AGAIN}" if top else ""
        elif kind in ("", "DirectoryOrCreate"):
            make = f"sudo mkdir -p {shlex.quote(source.path)}"
            hint += f"; edgek is not root, so for a new directory run `{make}`"
        failed = "type check failed" if kind else "cannot be used"
        raise PathRefused(
            f"hostPath {failed}: {source.path}: {error.strerror}", hint=hint
        ).with_facts(cause="HostPath") from error
    test = HOST_PATH_TYPES.get(kind)
    if test is None:
        raise ConfigError(f"hostPath type {kind!r} is unknown").with_facts(cause="HostPath")
    if not test(mode):
        raise PathRefused(f"hostPath type check failed: {source.path} is not a {kind}").with_facts(
            cause="HostPath"
        )
    return named


def _mode_of(path: Path, kind: str, root: Root | None) -> int:
    """Create what the type asks for. `root` is given for a path in a view, which may belong to any
    user of containers."""
    try:
        # Without a type the kubelet checks nothing, and its runtime makes a directory.
        if kind in ("", "DirectoryOrCreate") and not path.exists():
            path.mkdir(mode=0o755, parents=True, exist_ok=True)
        elif kind == "FileOrCreate" and not path.exists():
            os.close(os.open(path, os.O_CREAT | os.O_WRONLY | os.O_CLOEXEC, 0o644))
        return path.stat().st_mode
    except PermissionError:
        if root is None:
            raise
    from edgek.host.mounts.folders import VIEWS

    view = VIEWS / path.relative_to(VIEWS).parts[0]
    inside = str(path.relative_to(view))
    (answer,) = root([{"do": "host_path", "view": str(view), "path": inside, "kind": kind}])
    if "error" in answer:
        raise OSError(answer["errno"], answer["error"])
    return int(answer["ok"])


HOST_PATH_TYPES: Mapping[str, Callable[[int], bool]] = {
    "": lambda mode: True,
    "DirectoryOrCreate": stat.S_ISDIR,
    "Directory": stat.S_ISDIR,
    "FileOrCreate": stat.S_ISREG,
    "File": stat.S_ISREG,
    "Socket": stat.S_ISSOCK,
    "CharDevice": stat.S_ISCHR,
    "BlockDevice": stat.S_ISBLK,
}


# --- /etc ----------------------------------------------------------------------------------


def _etc_files(
    pod: Pod, config: Config, pod_ips: tuple[str, ...], node_resolv: Path, keeps_resolver: bool
) -> dict[str, Path]:
    """Destination -> file on the host, both written."""
    node = _node_resolv(node_resolv)
    domain = config.cluster_domain
    resolv = etc_files.resolver(pod, node, config.dns_address if config.network else None, domain)
    node_hosts = _read_text(NODE_HOSTS) if pod.spec.host_network else ""
    hosts = etc_files.render_hosts(pod, pod_ips, domain, node_hosts)
    place = pod_dir(config, pod.metadata.uid or "") / "etc"
    _make_private_dirs(place)
    written = {}
    for name, text in (("resolv.conf", etc_files.render_resolv(resolv)), ("hosts", hosts)):
        if not (keeps_resolver and name == "resolv.conf" and (place / name).exists()):
            _write_whole(place / name, text.encode())
        written[f"/etc/{name}"] = place / name
    if DOCKER_DEFAULTS in pod.metadata.annotations:  # By this file, programs detect a container.
        _write_whole(place / "dockerenv", b"")
        written["/.dockerenv"] = place / "dockerenv"
    return written


def name_servers(config: Config, uid: str) -> list[str]:
    """Return the valid addresses in a pod's resolv.conf, which a container may have rewritten."""
    resolv = etc_files.parse_resolv(_read_text(pod_dir(config, uid) / "etc" / "resolv.conf"))
    servers = []
    for text in resolv.nameservers[: etc_files.NAMESERVERS_MAX]:
        with contextlib.suppress(ValueError):
            servers.append(str(ipaddress.ip_address(text.partition("%")[0])))
    return servers


def _node_resolv(path: Path) -> etc_files.Resolv:
    node = etc_files.parse_resolv(_read_text(path))
    if node.local_only and path == NODE_RESOLV:
        behind = etc_files.parse_resolv(_read_text(NODE_RESOLV_BEHIND_STUB))
        searches = node.searches or behind.searches
        return evolve(behind, searches=searches) if behind.nameservers else node
    return node


def _read_text(path: Path) -> str:
    """ "" when there is none: a node may well have no resolver configured. Whole lines."""
    try:
        with path.open("rb") as file:
            data = file.read(etc_files.NODE_FILE_BYTES_MAX)
    except OSError:
        return ""
    whole = data if len(data) < etc_files.NODE_FILE_BYTES_MAX else data[: data.rfind(b"\n") + 1]
    return whole.decode(errors="replace")


def _write_whole(place: Path, data: bytes) -> None:
    """Replace the file atomically if it differs. Running containers keep the old file."""
    try:
        with place.open("rb") as file:  # containers may write to it: it can have any size
            if file.read(len(data) + 1) == data:
                return
    except OSError:
        pass  # not there yet, or unreadable: written anew below
    with atomic.draft(place, synced=False) as out:  # A crash loop must not wear the disk.
        out.write(data)
        os.fchmod(out.fileno(), 0o644)


# --- mounts --------------------------------------------------------------------------------


def _mounts(container: Container, sources: Mapping[str, MountSource]) -> tuple[Mount, ...]:
    """Of the volumes that are there; a missing one is in `Prepared.missing` already."""
    return tuple(_mount(m, sources[m.name]) for m in container.volume_mounts if m.name in sources)


def _mount(spec: VolumeMount, source: MountSource) -> Mount:
    path = spec.sub_path or spec.sub_path_expr
    part = SubPath(path, bool(spec.sub_path_expr), makes=not source.read_only) if path else None
    read_only = bool(spec.read_only) or source.read_only
    return Mount(
        spec.mount_path,
        source.path,
        read_only,
        part,
        source.host_path,
        source.provisioned,
        own=source.own,
        remote=source.remote,
        follows_host=spec.follows_host,
        restrictions=source.restrictions,
    )


def _etc_mounts(container: Container, etc: Mapping[str, Path]) -> tuple[Mount, ...]:
    """Mount edgek's /etc files, unless the container has its own mount there or on /etc."""
    own = {m.mount_path.rstrip("/") for m in container.volume_mounts}
    if "/etc" in own:
        return ()
    return tuple(Mount(to, path, False) for to, path in etc.items() if to not in own)


def write_token(config: Config, uid: str, token: int) -> None:
    """Write the pod's fencing token file. If this raises OSError, the old file remains."""
    _write_whole(_lease_dir(config, uid) / TOKEN_FILE, f"{token}\n".encode())


def _lease_mount(container: Container, config: Config, uid: str) -> tuple[Mount, ...]:
    """Mount the token's directory, because a new token replaces the file. Skip it if the container
    has its own mount there."""
    place = _lease_dir(config, uid)
    if LEASE_PLACE in {m.mount_path.rstrip("/") for m in container.volume_mounts}:
        return ()
    return (Mount(LEASE_PLACE, place, True),)


def _lease_dir(config: Config, uid: str) -> Path:
    place = run_pod_dir(config, uid) / "lease"
    _make_private_dirs(place.parent)
    place.mkdir(exist_ok=True)
    place.chmod(0o755)  # any user of the container may read it
    return place


def _make_private_dirs(path: Path) -> None:
    """Only the agent's user may walk in; containers reach their part through their mounts."""
    for folder in (*reversed(path.parents), path):
        if not folder.is_dir():
            folder.mkdir(mode=0o700, exist_ok=True)


def _component(name: str) -> str:
    if not name or "/" in name or "\0" in name or name in (".", "..") or len(name) > 255:
        raise ConfigError(f"{name!r} cannot be part of a path")
    return name
