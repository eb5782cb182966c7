"""`edgek cp`: copies files into and out of containers, as a tar stream through exec.

The container needs a tar program, and its output is not trusted. An entry that would be written
outside the destination (through "..", an absolute name or a link) ends the copy. Symbolic links and
devices are skipped, as kubectl does.
"""

from __future__ import annotations

import io
import os
import posixpath
import select
import shutil
import sys
import tarfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import click

from edgek.cli import options
from edgek.cli.client import complete, kinds, pods
from edgek.cli.client.http import Client
from edgek.cli.containers.exec import (
    CLOSE,
    ERROR,
    STDERR,
    STDIN,
    STDOUT,
    Program,
    exit_code,
    open_in,
)
from edgek.cli.failure import Failure

CHUNK_BYTES = 32_768
STDERR_BYTES_MAX = 4096  # of tar's error output
NOT_FOUND = 127  # The exit code for a program that does not exist.


class Place(NamedTuple):
    """One side of a copy. `pod` is "" for a local path."""

    namespace: str
    pod: str
    path: str


@click.command(
    epilog=options.examples("""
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

    One path is local. The other is [NAMESPACE/]POD:PATH or KIND/NAME:PATH. The container must have
    the program tar.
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


def parse(text: str, namespace: str) -> Place:
    """Parse "web:/srv", "shop/web:srv" (a namespace), "deploy/web:srv" or a local "./a:b"."""
    pod, colon, path = text.partition(":")
    if not colon or pod.startswith((".", "/")):
        return Place("", "", text)
    if not path or not pod:
        raise Failure(f"expected POD:PATH, got {text}")
    space, _, name = pod.rpartition("/")
    if space and _is_kind(space):
        return Place(namespace, pod, path)  # deploy/web
    return Place(space or namespace, name, path)


def _is_kind(prefix: str) -> bool:
    """A namespace wins over a less common kind, so a new kind does not change what `jobs/x` is."""
    kind = kinds.lookup(prefix)
    if kind is None or any(common.matches(prefix) for common in kinds.COMMON):
        return kind is not None
    with closing(Client()) as client:
        return not client.exists(kinds.find("namespaces").path(name=prefix))


# --- programs in the container --------------------------------------------------------------


class Remote:
    """A program in the container, with its input and output as streams."""

    def __init__(
        self, place: Place, container: str, argv: list[str], *, stdin: bool, user: str = ""
    ) -> None:
        client = Client()
        query = Program(argv, stdin=stdin, user=user).query()
        name = pods.running(client, place.namespace, place.pod)
        self._socket = open_in(client, place.namespace, name, container, "exec", query)
        self._stderr = b""
        self._out: list[bytes] = []
        self.code: int | None = None
        self._take(self._socket.feed(self._socket.ahead))

    def write(self, data: bytes) -> int:
        """For tarfile. Raises Failure as soon as the program has ended."""
        while self.code is None and select.select([self._socket.raw], [], [], 0)[0]:
            self._take(self._socket.receive())
        if self.code is not None:
            raise self.failure()
        for at in range(0, len(data), CHUNK_BYTES):
            self._send(bytes([STDIN]) + data[at : at + CHUNK_BYTES])
        return len(data)

    def _send(self, message: bytes) -> None:
        try:
            self._socket.send(message)
        except (BrokenPipeError, ConnectionResetError):
            pass  # The program has ended, and the agent's last message says how.
        except OSError as error:
            raise Failure(f"write to the container: {error.strerror}") from error

    def read(self) -> bytes:
        """The next piece of output, or b"" when the program has ended."""
        while not self._out and self.code is None:
            self._take(self._socket.receive())
        return self._out.pop(0) if self._out else b""

    def finish(self) -> int:
        """Close the program's input, and wait for its exit code."""
        if self.code is None:
            self._send(bytes([CLOSE, STDIN]))
        while self.code is None:
            self._take(self._socket.receive())
        return self.code

    def failure(self) -> Failure:
        stderr = self._stderr.decode("utf-8", "replace").strip()
        hint = "copying needs the program tar in the container" if self.code == NOT_FOUND else ""
        return Failure(f"tar in the container: {stderr or f'exit code {self.code}'}", hint)

    def _take(self, messages: list[bytes]) -> None:
        for message in messages:
            channel, data = message[0], message[1:]
            if channel == STDOUT and data:
                self._out.append(data)
            elif channel == STDERR:
                self._stderr = (self._stderr + data)[:STDERR_BYTES_MAX]
            elif channel == ERROR:
                self.code = _code(data)
        if self.code is None and self._socket.closed:
            raise Failure("the agent ended the session without a result")


def _code(status: bytes) -> int:
    import json

    return exit_code(json.loads(status))


# --- into a container -----------------------------------------------------------------------


def _upload(source: Path, place: Place, container: str) -> None:
    if not source.exists():
        raise Failure(f"{source}: no such file")
    path = place.path.rstrip("/") or "/"
    probe = Remote(place, container, ["test", "-d", path], stdin=False)
    if probe.finish() == 0:
        own = source.name if source.name not in ("", "..") else source.resolve().name
        path = posixpath.join(path, own)
    elif place.path.endswith("/"):
        raise Failure(f"{place.pod}:{place.path}: no such folder")
    folder, name = posixpath.split(path)
    remote = Remote(place, container, ["tar", "-xmf", "-", "-C", folder or "."], stdin=True)
    with tarfile.open(fileobj=remote, mode="w|") as archive:  # type: ignore[call-overload]
        archive.add(source.resolve(), arcname=name, filter=_without_owner)  # Follow a link.
    if remote.finish():
        raise remote.failure()


def _without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Remove the local owner from an entry, and skip devices and other special files."""
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    known = member.isreg() or member.isdir() or member.issym() or member.islnk()
    return member if known else None


# --- out of a container ---------------------------------------------------------------------


class _Stream(io.RawIOBase):
    """A program's output as a file object."""

    def __init__(self, remote: Remote) -> None:
        self._remote = remote
        self._rest = b""

    def read(self, size: int = -1) -> bytes:
        while len(self._rest) < size and (data := self._remote.read()):
            self._rest += data
        taken, self._rest = self._rest[:size], self._rest[size:]
        return taken


def _download(place: Place, target: Path, container: str) -> None:
    folder, name = posixpath.split(posixpath.normpath(place.path))
    if target.is_dir():
        target = target / (name if name not in ("", ".", "..", "/") else "")
    elif not target.parent.is_dir():
        raise Failure(f"{target.parent}: no such folder")
    argv = ["tar", "-cf", "-", "-C", folder or ".", name or "."]
    receive(Remote(place, container, argv, stdin=False), name or ".", target)


def receive(remote: Remote, root: str, target: Path, *, exact: bool = False) -> None:
    """Unpack the output of a container's tar, as `extract` does. Raises Failure."""
    try:
        with tarfile.open(fileobj=_Stream(remote), mode="r|") as archive:
            extract(archive, root, target, exact=exact)
    except OSError as error:
        raise Failure(f"write {error.filename or target}: {error.strerror}") from error
    except tarfile.TarError as error:
        if remote.finish():
            raise remote.failure() from error
        raise Failure(f"read {root} in the container: {error}") from error
    if remote.finish():
        raise remote.failure()


def extract(archive: tarfile.TarFile, root: str, target: Path, *, exact: bool = False) -> None:
    """Write the files and folders of an archive whose members begin with `root` to `target`.

    With `exact`, symbolic links, the times of files and the modes of new folders are kept too.
    Raises Failure for a member that would end up elsewhere."""
    links = {}
    for member in _members(archive, with_links=exact):
        path = target / _inside(member.name, root)
        if member.issym():
            links[path] = member.linkname
            continue
        if path != target and _leads_out(path, target):
            raise Failure(f"refused {member.name!r}: its path in {target} contains a link")
        if member.isdir():
            path.mkdir(member.mode & 0o777 | 0o700 if exact else 0o777, exist_ok=True)
            continue
        path.parent.mkdir(parents=True, exist_ok=True)
        if member.islnk():  # another name of a file that came before
            first = target / _inside(member.linkname, root)
            if first.is_file() and not _leads_out(first, target):
                shutil.copy(first, path)
            else:
                _leave_out(member)
            continue
        data = archive.extractfile(member)
        assert data is not None, "it is a regular file"
        with open(path, "wb") as file:
            while chunk := data.read(CHUNK_BYTES):
                file.write(chunk)
        os.chmod(path, member.mode & 0o777)
        if exact:
            os.utime(path, (member.mtime, member.mtime))
    _make_links(links, target)


def _make_links(links: dict[Path, str], target: Path) -> None:
    """Create symbolic links, the deepest first, so that none is created through another."""
    for path in sorted(links, key=lambda link: -len(link.parts)):
        if path != target and not path.parent.resolve().is_relative_to(target.resolve()):
            raise Failure(f"refused {path}: its path in {target} contains a link")
        path.unlink(missing_ok=True)
        path.symlink_to(links[path])


def _leads_out(path: Path, target: Path) -> bool:
    """Whether an existing local link would lead the path outside `target`."""
    return path.is_symlink() or not path.parent.resolve().is_relative_to(target.resolve())


def _members(archive: tarfile.TarFile, *, with_links: bool) -> Iterator[tarfile.TarInfo]:
    for member in archive:
        if member.isreg() or member.isdir() or member.islnk() or (with_links and member.issym()):
            yield member
        else:
            _leave_out(member)


def _leave_out(member: tarfile.TarInfo) -> None:
    sys.stderr.write(f"edgek: {member.name!r} is skipped: it is not a file or a folder\n")


def _inside(name: str, root: str) -> str:
    """The path below `root`. Raises Failure."""
    parts = posixpath.normpath(name)
    if name.startswith("/") or ".." in name.split("/"):
        raise Failure(f"refused {name!r}: it points outside the copied path")
    if root in (".", parts):
        return parts if root == "." else "."
    if not parts.startswith(f"{root}/"):
        raise Failure(f"refused {name!r}: it is not part of the copied path")
    return parts[len(root) + 1 :]
