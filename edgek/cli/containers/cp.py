"""`edgek cp`: copies files into and out of containers, by the path rules of `kubectl cp`.

A file that is copied in belongs to the container's user. It gets the present time and the source's
mode with its setuid, setgid and sticky bits, which a downloaded file never gets. Hard links within
a folder are kept. Special files are skipped, and so are symbolic links that are copied out.
"""

from __future__ import annotations

import posixpath
import time
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import click

from edgek.cli import complete, options, pod_arguments
from edgek.cli.containers import container_path
from edgek.cli.containers.container_path import ContainerPath
from edgek.cli.volumes.files import own_name
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import volumes
from edgek.storage.files.records import Record


class CopySide(NamedTuple):
    """One side of a copy. `pod` is "" for a local path."""

    namespace: str
    pod: str
    path: str


@click.command(
    epilog=options.examples("""
edgek cp photos_db:/tmp/dump.sql .       a container of `edgek ps`, as in Docker
edgek cp site/ web:/srv/www              copy a folder into pod web
edgek cp web:/var/log/app.log .          copy a file out of it
edgek cp shop/web:/etc/nginx conf -c app copy from container app in namespace shop
""")
)
@click.argument("source", metavar="SOURCE", shell_complete=complete.pods)
@click.argument("target", metavar="TARGET", shell_complete=complete.pods)
@click.option("-c", "--container", metavar="NAME", default="", help="[default: the first]")
@options.namespace_option
def cp(source: str, target: str, container: str, namespace: str) -> None:
    """Copy files and folders into and out of containers.

    One path is local. The other is [NAMESPACE/]POD:PATH or KIND/NAME:PATH. The image needs no shell
    and no tar. Each file is replaced only when its copy is complete.
    """
    here, there = parse(source, namespace), parse(target, namespace)
    if bool(here.pod) == bool(there.pod):
        raise Failure(
            "exactly one of the two paths must be in a pod", "for example: edgek cp FILE POD:PATH"
        )
    if there.pod:
        _upload(Path(here.path), there, container)
    else:
        _download(here, Path(there.path), container)


def parse(text: str, namespace: str) -> CopySide:
    """Parse "web:/srv", "shop/web:srv" (a namespace), "deploy/web:srv" or a local "./a:b"."""
    pod, colon, path = text.partition(":")
    if not colon or pod.startswith((".", "/")):
        return CopySide("", "", text)
    if not path or not pod:
        raise Failure(f"expected POD:PATH, got {text}")
    space, _, name = pod.rpartition("/")
    if space and _is_kind(space):
        return CopySide(namespace, pod, path)  # deploy/web
    return CopySide(space or namespace, name, path)


def _is_kind(prefix: str) -> bool:
    """A namespace wins over a less common kind, so a new kind does not change what `jobs/x` is."""
    kind = kinds.lookup(prefix)
    if kind is None or any(common.matches(prefix) for common in kinds.COMMON):
        return kind is not None
    with closing(Client()) as client:
        return not client.exists(kinds.find("namespaces").path(name=prefix))


def _in_pod(place: CopySide, container: str) -> ContainerPath:
    """Find the pod and the container. Raises Failure."""
    with closing(Client()) as client:
        pod = pod_arguments.running(client, place.namespace, place.pod)
        container = container or pod_arguments.default_of_several(client, place.namespace, pod)
    return ContainerPath(volumes.FilesAddress("pod", place.namespace, pod, place.path, container))


def _upload(source: Path, place: CopySide, container: str) -> None:
    if not source.exists():
        raise Failure(f"{source}: no such file")
    path = _in_pod(place, container)
    if place.path.endswith("/") and not path.is_folder:
        raise Failure(f"{place.pod}:{place.path}: no such folder")
    name = source.name if source.name not in ("", "..") else source.resolve().name
    with path.upload(name, follow=path.is_folder, keeps=["mode", "specialBits"]) as records:
        records.on_file = _touch
        container_path.send(records, source.resolve(), as_tar=True)


def _download(place: CopySide, target: Path, container: str) -> None:
    normal = posixpath.normpath(place.path)
    if target.is_dir():
        target /= own_name(normal)
    elif not target.parent.is_dir():
        raise Failure(f"{target.parent}: no such folder")
    path = _in_pod(place._replace(path=normal), container)
    with path.download(follow=False, may_skip=True) as records:
        records.on_file = _as_kubectl_saves
        container_path.receive(records, target)


def _touch(record: Record) -> None:
    record["mtime"] = time.time_ns()


def _as_kubectl_saves(record: Record) -> None:
    """Skip a symbolic link, and give all else the present time and a folder the default mode."""
    _touch(record)
    if record["op"] == "directory":
        record["mode"] = 0o777
    elif record["op"] == "link":
        record.update(op="skipped", reason="it is not a file or a folder")
