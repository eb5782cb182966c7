"""`edgek compose cp`: copies files into and out of a service, by the path rules of `docker cp`.

A running container's own tar does the work. Without one, only the service's volumes are reached.
"""

from __future__ import annotations

import os
import posixpath
import shlex
import shutil
import sys
import tarfile
from pathlib import Path, PurePosixPath
from typing import NamedTuple

import click

from edgek import released_texts
from edgek.cli import options
from edgek.cli.client.http import warn
from edgek.cli.compose import progress, services
from edgek.cli.compose.context import Context
from edgek.cli.compose.flags import harmless, refused
from edgek.cli.compose.programs.exec import index_option
from edgek.cli.containers.cp import NOT_FOUND, Place, Remote, receive
from edgek.cli.failure import Failure
from edgek.cli.volumes import files as volume_files
from edgek.cli.volumes.files import own_name
from edgek.cli.volumes.places import Place as VolumePlace

STREAM = "-"  # in place of the local path: a tar archive on standard input or output
ID_MAX = 65_535  # the highest owner that every host's containers have


class _Copy(NamedTuple):
    """What the command line asks for."""

    service: str
    inside: str  # the absolute path in the container, with its ending as it was written
    local: str
    is_upload: bool
    follows_link: bool


class _Tools(NamedTuple):
    """Runs programs in one container."""

    pod: Place
    container: str
    user: str  # "" is the container's own

    def start(self, *argv: str, stdin: bool = False) -> Remote:
        return Remote(self.pod, self.container, list(argv), stdin=stdin, user=self.user)

    def test(self, operator: str, path: str) -> bool:
        """Return what test(1) says about a path in the container."""
        return self.start("test", operator, path).finish() == 0


@click.command(
    epilog=options.examples("""
edgek compose cp db:/tmp/dump.sql .
edgek compose cp themes/. web:/srv/themes      the contents of a folder
""")
)
@click.argument("source")
@click.argument("target")
@index_option
@click.option("-L", "--follow-link", is_flag=True, help="Follow SOURCE if it is a symbolic link.")
@harmless("-a", "--archive")
@refused("--all", hint="leave it out; `edgek cp` reaches the container of a `run`")
@click.pass_obj
def cp(context: Context, source: str, target: str, index: int, follow_link: bool) -> None:
    """Copy files into or out of a service.

    One path is SERVICE:PATH. The other is local, or - for a tar archive on standard input or
    output. If TARGET is a folder, SOURCE is copied into it. A SOURCE that ends in /. stands for its
    contents. Of a service that does not run, only the volumes can be reached.
    """
    copy = _parse(source, target, follow_link)
    found = services.chosen(context, [copy.service])
    if not found:
        hint = f"create it: edgek compose create {copy.service}"
        raise Failure(f'no container found for service "{copy.service}"', hint)
    service = found[0]
    running = [container for container in service.containers if container.state == "running"]
    if running and (index or not copy.is_upload):
        running = [service.running(index)]
    replicas = [_tools_of(context, container) for container in running]
    if copy.local == STREAM and len(replicas) > 1:
        raise Failure("standard input can go to only one replica", "choose it with --index")
    if not running:
        hint = f"start it: edgek compose start {service.name}"
        _copy_by_volume(context, service, copy, Failure("is not running", hint))
    for tools in replicas:
        if tools is None:
            hint = "use a path in one of its volumes"
            _copy_by_volume(context, service, copy, Failure("has no program tar", hint))
        elif copy.is_upload:
            _upload(tools, copy)
        else:
            _download(tools, copy)
    if running and copy.is_upload and not _is_mounted(running[0], copy.inside):
        warn(f"{copy.inside} is in no volume, so `stop` or `restart` discards the copy")
    if copy.local != STREAM:
        progress.report(context, service.name, f"Copied {shlex.quote(source)}")


def _parse(source: str, target: str, follows_link: bool) -> _Copy:
    """Tell the service's side from the local one. Raises Failure."""
    if not source or not target or _names_service(source) == _names_service(target):
        hint = "for example: edgek compose cp FILE SERVICE:PATH"
        raise Failure("expected one local path and one in a service", hint)
    is_upload = _names_service(target)
    service, _, path = (target if is_upload else source).partition(":")
    if not path:
        raise Failure(f"expected a path after {service}:")
    local = source if is_upload else target
    return _Copy(service, posixpath.join("/", path), local, is_upload, follows_link)


def _is_mounted(container: services.Container, path: str) -> bool:
    """Return whether a path is in one of the container's mounts."""
    normal = PurePosixPath(posixpath.normpath(path))
    mounts = container.spec.get("volumeMounts", ())
    return any(normal.is_relative_to(mount["mountPath"]) for mount in mounts)


def _names_service(text: str) -> bool:
    return ":" in text and not text.startswith((".", "/"))


def _tools_of(context: Context, container: services.Container) -> _Tools | None:
    """Return how to copy in a container, or None if it has no tar.

    Root copies, as in Docker, unless it is forbidden or may lack the rights of the files' owner."""
    security = container.pod["spec"].get("securityContext", {}) | container.spec.get(
        "securityContext", {}
    )
    is_confined = security.get("runAsNonRoot") or security.get("capabilities", {}).get("drop")
    pod = Place(context.namespace, container.pod_name, "")
    tools = _Tools(pod, container.container, "" if is_confined else "0")
    try:
        code = tools.start("tar", "--help").finish()
    except Failure as failure:
        if not released_texts.is_exec_without_command(failure.message):
            raise
        return tools._replace(user="")
    return None if code == NOT_FOUND else tools


def _upload(tools: _Tools, copy: _Copy) -> None:
    """Copy a local file, folder or archive into the container."""
    folder, entries = (copy.inside, {}) if copy.local == STREAM else _destination(tools, copy)
    remote = tools.start("tar", "-xf" if tools.user else "-xof", "-", "-C", folder, stdin=True)
    if copy.local == STREAM:
        shutil.copyfileobj(sys.stdin.buffer, remote)
    else:
        with tarfile.open(fileobj=remote, mode="w|") as archive:  # type: ignore[call-overload]
            for name, path in entries.items():
                archive.add(path, arcname=name, filter=_with_numeric_owner)
    if remote.finish():
        raise remote.failure()


def _destination(tools: _Tools, copy: _Copy) -> tuple[str, dict[str, Path]]:
    """Return the container's folder to unpack in, and the local paths by their names there."""
    os.lstat(copy.local)
    source = Path(copy.local)
    if copy.follows_link or copy.local.endswith(("/", "/.")):
        source = source.resolve(strict=True)
    if tools.test("-d", copy.inside):
        if name := own_name(copy.local):
            return copy.inside, {name: source}
        return copy.inside, {entry.name: entry for entry in source.iterdir()}
    is_folder = source.is_dir() and not source.is_symlink()
    path = _resolved(tools, posixpath.normpath(copy.inside))
    if is_folder and tools.test("-e", path):
        raise Failure(f"cannot copy a folder to the file {copy.service}:{path}")
    if not is_folder and copy.inside.endswith(("/", "/.")):
        raise Failure(f"{copy.service}:{copy.inside}: no such folder")
    folder, name = posixpath.split(path)
    return folder, {name: source}


def _with_numeric_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    """Remove the names of an entry's owner. Root gets those whose ids a container lacks."""
    member.uname = member.gname = ""
    if max(member.uid, member.gid) > ID_MAX:
        member.uid = member.gid = 0
    return member


def _resolved(tools: _Tools, path: str) -> str:
    """Return where a path in the container leads, or the path itself if that is unknown."""
    remote = tools.start("readlink", "-f", path)
    return os.fsdecode(b"".join(iter(remote.read, b""))).removesuffix("\n") or path


def _download(tools: _Tools, copy: _Copy) -> None:
    """Copy a file or folder out of the container."""
    path = posixpath.normpath(copy.inside)
    if copy.follows_link or copy.inside.endswith(("/", "/.")):
        path = _resolved(tools, path)
    folder, name = posixpath.split(path) if own_name(copy.inside) else (path, ".")
    argv = ("tar", "-cf", "-", "-C", folder, "--", name)
    if copy.local == STREAM:
        remote = tools.start(*argv)
        sys.stdout.buffer.writelines(iter(remote.read, b""))
        if remote.finish():
            raise remote.failure()
        return
    target = Path(copy.local)
    if target.is_dir():
        target /= own_name(copy.inside)
        if target.is_symlink() and own_name(copy.inside):  # An earlier copy may have made it.
            raise Failure(f"{target} is a symbolic link", "remove it, or name another place")
    elif not target.parent.is_dir():
        raise Failure(f"{target.parent}: no such folder")
    elif copy.local.endswith(("/", "/.")) and not tools.test("-d", path):
        raise Failure(f"{copy.local}: no such folder")
    receive(tools.start(*argv), name, target, exact=True)


def _copy_by_volume(
    context: Context, service: services.Service, copy: _Copy, lack: Failure
) -> None:
    """Copy without the container, if the path is in a claim. `lack` says why that is needed."""
    place = _in_claim(context, service, copy)
    if place is None or copy.local == STREAM:
        message = (
            f'service "{service.name}" {lack.message}, so only files in its volumes are copied'
        )
        raise Failure(message, lack.hint)
    if copy.is_upload:
        volume_files.upload(copy.local, place, None)
    elif os.path.isdir(copy.local) and own_name(place.path) != own_name(copy.inside):
        # A mount's top has another name in its volume.
        contents = place._replace(path=f"{place.path}/.")
        volume_files.download(contents, os.path.join(copy.local, own_name(copy.inside)))
    else:
        volume_files.download(place, copy.local)


def _in_claim(context: Context, service: services.Service, copy: _Copy) -> VolumePlace | None:
    """Return where the container's path is in a claim, or None if it is in none."""
    pod = service.workload["spec"]["template"]["spec"]
    container = next(spec for spec in pod["containers"] if spec["name"] == service.container)
    path = PurePosixPath(posixpath.normpath(copy.inside))
    above = [m for m in container.get("volumeMounts", ()) if path.is_relative_to(m["mountPath"])]
    if not above:
        return None
    mount = max(above, key=lambda m: len(m["mountPath"]))
    volume = next(volume for volume in pod["volumes"] if volume["name"] == mount["name"])
    if "persistentVolumeClaim" not in volume:
        return None
    if copy.is_upload and mount.get("readOnly"):
        raise Failure(f"{service.name}:{mount['mountPath']} is mounted read-only")
    inner = PurePosixPath("/", mount.get("subPath", ""), path.relative_to(mount["mountPath"]))
    ending = next((end for end in ("/.", "/") if copy.inside.endswith(end)), "")
    claim = volume["persistentVolumeClaim"]["claimName"]
    return VolumePlace("claim", context.namespace, claim, f"{inner}{ending}")
