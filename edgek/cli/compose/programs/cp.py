"""`edgek compose cp`: copies files into and out of a service, by the path rules of `docker cp`.

Without a running container, only the service's volumes are reached.

A file that is copied in is written by root, with the source's numeric owner and its mode without
the setuid, setgid and sticky bits. If the service drops capabilities, the file belongs to the
container's user.
Symbolic links that are copied out are kept.
"""

from __future__ import annotations

import os
import posixpath
import shlex
import sys
from pathlib import Path, PurePosixPath
from typing import NamedTuple

import click

from edgek.cli import options
from edgek.cli.compose import progress, services
from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.flags import harmless, refused
from edgek.cli.compose.programs.exec import index_option
from edgek.cli.containers import container_path
from edgek.cli.containers.container_path import ContainerPath
from edgek.cli.containers.tar_records import FromTar, ToTar, relay
from edgek.cli.output.formats import warn
from edgek.cli.volumes import files as volume_files
from edgek.cli.volumes.files import own_name
from edgek.client.failure import Failure
from edgek.client.routes.file_sessions import is_local
from edgek.client.routes.volumes import FilesAddress
from edgek.storage.files.records import Record

STREAM = "-"  # in place of the local path: a tar archive on standard input or output
ID_MAX = 65_535  # the highest owner that every host's containers have


class _Copy(NamedTuple):
    """What the command line asks for."""

    service: str
    inside: str  # the absolute path in the container, with its ending as it was written
    local: str
    is_upload: bool
    follows_link: bool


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
def cp(context: ComposeContext, source: str, target: str, index: int, follow_link: bool) -> None:
    """Copy files into or out of a service.

    One path is SERVICE:PATH. The other is local, or - for a tar archive on standard input or
    output. If TARGET is a folder, SOURCE is copied into it. A SOURCE that ends in /. stands for its
    contents. Of a service that does not run, only the volumes and the folders that are claims can
    be reached.

    Setuid bits and special files are not copied.

    This needs no program in the image.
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
    if copy.local == STREAM and len(running) > 1:
        raise Failure("standard input can go to only one replica", "choose it with --index")
    if not running:
        _copy_by_volume(context, service, copy)
    for container in running:
        path = _path_in(context, container, copy)
        if copy.is_upload:
            _upload(path, copy, _copies_as_root(container))
        else:
            _download(path, copy)
    if running and copy.is_upload and not _is_mounted(running[0], copy.inside):
        warn(f"{copy.inside} is in no volume, so the copy goes when the container is recreated")
    if copy.local != STREAM:
        progress.report(context, service.name, f"Copied {shlex.quote(source)}")


def _parse(source: str, target: str, follows_link: bool) -> _Copy:
    """Tell the service's side from the local one. Raises Failure."""
    if not source or not target or is_local(source) == is_local(target):
        hint = "for example: edgek compose cp FILE SERVICE:PATH"
        raise Failure("expected one local path and one in a service", hint)
    is_upload = not is_local(target)
    service, _, path = (target if is_upload else source).partition(":")
    if not path:
        raise Failure(f"expected a path after {service}:")
    local = source if is_upload else target
    return _Copy(service, posixpath.join("/", path), local, is_upload, follows_link)


def _is_mounted(container: services.Container, path: str) -> bool:
    normal = PurePosixPath(posixpath.normpath(path))
    mounts = container.spec.get("volumeMounts", ())
    return any(normal.is_relative_to(mount["mountPath"]) for mount in mounts)


def _copies_as_root(container: services.Container) -> bool:
    """Root copies, as in Docker, unless it is forbidden or may lack the rights of the owner."""
    security = container.pod["spec"].get("securityContext", {}) | container.spec.get(
        "securityContext", {}
    )
    return not (security.get("runAsNonRoot") or security.get("capabilities", {}).get("drop"))


def _path_in(context: ComposeContext, container: services.Container, copy: _Copy) -> ContainerPath:
    user = "0" if _copies_as_root(container) else ""
    pod = FilesAddress("pod", context.namespace, container.pod_name, copy.inside)
    return ContainerPath(pod._replace(container=container.container, user=user))


def _upload(path: ContainerPath, copy: _Copy, as_root: bool) -> None:
    """Copy a local file, folder or archive into the container."""
    source = None if copy.local == STREAM else _source(copy)
    is_folder = source is not None and source.is_dir() and not source.is_symlink()
    needs_folder = source is None or (not is_folder and copy.inside.endswith(("/", "/.")))
    if needs_folder and not path.is_folder:
        raise Failure(f"{copy.service}:{copy.inside}: no such folder")
    name = "" if source is None else own_name(copy.local)
    with path.upload(
        name, follow=True, keeps=["mode", "owner"] if as_root else ["mode"]
    ) as records:
        records.on_file = _limit_owner
        if source is None:
            relay(FromTar(sys.stdin.buffer), records)
        else:
            container_path.send(records, source)


def _source(copy: _Copy) -> Path:
    """Return the local file to send. Raises OSError if there is none."""
    os.lstat(copy.local)
    source = Path(copy.local)
    if copy.follows_link or copy.local.endswith("/") or not own_name(copy.local):
        return source.resolve(strict=True)
    return source


def _limit_owner(record: Record) -> None:
    """Give root a file whose owner a container lacks."""
    if max(record["uid"], record["gid"]) > ID_MAX:
        record.update(uid=0, gid=0)


def _download(path: ContainerPath, copy: _Copy) -> None:
    """Copy a file or folder out of the container."""
    name = own_name(copy.inside)
    follow = copy.follows_link or copy.inside.endswith(("/", "/."))
    if copy.local == STREAM:
        with path.download(follow=follow) as records:
            relay(records, ToTar(sys.stdout.buffer.write, name or "."))
        return
    target = Path(copy.local)
    if target.is_dir():
        target /= name
        if target.is_symlink() and name:  # An earlier copy may have made it.
            raise Failure(f"{target} is a symbolic link", "remove it, or name another place")
    elif not target.parent.is_dir():
        raise Failure(f"{target.parent}: no such folder")
    elif copy.local.endswith(("/", "/.")) and not path.is_folder:
        raise Failure(f"{copy.local}: no such folder")
    with path.download(follow=follow) as records:
        container_path.receive(records, target)


def _copy_by_volume(context: ComposeContext, service: services.Service, copy: _Copy) -> None:
    """Copy for a service that does not run. Raises Failure unless the path is in a claim."""
    place = _in_claim(context, service, copy)
    if place is None or copy.local == STREAM:
        raise Failure(
            f'service "{service.name}" is not running, so only files in its volumes are copied',
            f"start it: edgek compose start {service.name}",
        )
    if copy.is_upload:
        volume_files.upload(copy.local, place, None)
    elif os.path.isdir(copy.local) and own_name(place.path) != own_name(copy.inside):
        # A mount's top has another name in its volume.
        contents = place._replace(path=f"{place.path}/.")
        volume_files.download(contents, os.path.join(copy.local, own_name(copy.inside)))
    else:
        volume_files.download(place, copy.local)


def _in_claim(
    context: ComposeContext, service: services.Service, copy: _Copy
) -> FilesAddress | None:
    """Return where the container's path is in a claim, or None if it is in none."""
    pod = service.workload["spec"]["template"]["spec"]
    container = services.entry(pod["containers"], service.container)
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
    return FilesAddress("claim", context.namespace, claim, f"{inner}{ending}")
