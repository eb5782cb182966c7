"""Rewrites a docker or OCI image archive while it is streamed to Podman.

Podman versions name an archive's images differently, and report the names only after storing them.
So the archive's index is held back, given full names and sent last. The caller then knows every
name, and can reject the archive, before Podman stores anything. Memory use does not depend on the
size of the archive. An image for another architecture gets its name from `architectures.py`.

Podman takes from an OCI archive only one image, and from a nested index only that of its own
architecture. Any other OCI archive therefore gets Docker's table, which names the same files.
"""

from __future__ import annotations

import bz2
import gzip
import io
import json
import lzma
import posixpath
import re
import tarfile
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import IO, Any

from edgek.errors import BadRequest
from edgek.host.runtime import image_names
from edgek.images.architectures import OWN, normalised, stored_name

CHUNK_BYTES = 256 << 10
CONTENTS_BYTES_MAX = 1 << 20  # a table of contents takes about 1 kB an image
NOTES_BYTES_MAX = 16 << 20  # a config takes about 10 kB
_DOCKER, _OCI = "manifest.json", "index.json"
_OCI_NAME, _CONTAINERD_NAME = "org.opencontainers.image.ref.name", "io.containerd.image.name"
_COMPRESSED: dict[bytes, Callable[[Any], Any]] = {
    b"\x1f\x8b": gzip.open,
    b"BZh": bz2.open,
    b"\xfd7zXZ": lzma.open,
}
_ZSTD = b"\x28\xb5\x2f\xfd"
_DESCRIPTION = re.compile(rb'\s*\{.*"(rootfs|schemaVersion)"', re.DOTALL)
_SPLIT = "save one image at a time"
_MAKE_ONE = "make one with `podman save NAME` or `docker save NAME`"


class _Source(io.RawIOBase):
    """A file that reads from `receive`, which returns b"" at the end."""

    def __init__(self, receive: Callable[[], bytes]) -> None:
        self._receive = receive
        self._rest = b""

    def readable(self) -> bool:
        return True

    def starts_with(self, magic: bytes) -> bool:
        while len(self._rest) < len(magic) and (more := self._receive()):
            self._rest += more
        return self._rest.startswith(magic)

    def readinto(self, buffer: Any) -> int:
        data = self._rest or self._receive()
        size = min(len(buffer), len(data))
        buffer[:size], self._rest = data[:size], data[size:]
        return size


def rewrite(
    receive: Callable[[], bytes],
    name: str,
    named: Callable[[Sequence[str]], None],
    layered: Callable[[Sequence[str]], None] = lambda _: None,
) -> Iterator[bytes]:
    """The archive as a plain tar. `name`, unless empty, replaces the names in it. `named` is called
    with the full names before the last bytes are given out, and before that `layered` with the
    digests of each image's layers. Raises BadRequest."""
    contents: dict[str, bytes] = {}
    notes: dict[str, bytes] = {}
    try:
        source = _decompressed(_Source(receive))
        yield from _members(source, contents, notes)
        while source.read(CHUNK_BYTES):  # a checksum comes last
            pass
    except (tarfile.TarError, EOFError, OSError, zlib.error, lzma.LZMAError) as error:
        message = (
            f"import image: this is not a tar archive, or it is damaged or cut short ({error})"
        )
        raise BadRequest(message, hint=_MAKE_ONE) from error
    if not contents:
        message = f"import image: this is not an image archive: it has no {_DOCKER} and no {_OCI}"
        raise BadRequest(message, hint=f"{_MAKE_ONE}, not with `export`")
    try:
        file, table, names = _table(contents, name, notes)
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError) as error:
        message = f"import image: the archive's {max(contents)} does not describe images"
        raise BadRequest(message, hint=_MAKE_ONE) from error
    for note in notes.values():
        with suppress(ValueError, LookupError, TypeError, RecursionError):  # It is no config.
            layered(list(json.loads(note)["rootfs"]["diff_ids"]))
    named(names)
    data, last = json.dumps(table).encode(), tarfile.TarInfo(file)
    last.size = len(data)
    yield last.tobuf() + data + bytes(-last.size % tarfile.BLOCKSIZE + 2 * tarfile.BLOCKSIZE)


def checked(name: str) -> str:
    """The full name. Raises BadRequest if no image can have it."""
    if not image_names.is_tagged(image_names.full(name)):
        message = f"import image: {name[:300]!r} is not a valid image name"
        raise BadRequest(message, hint="give one in lower case, such as --name myapp:1")
    return image_names.full(name)


def _decompressed(source: _Source) -> IO[bytes]:
    if source.starts_with(_ZSTD):
        hint = "unpack it on the way: zstd -dc FILE | edgek image import -"
        raise BadRequest("import image: the archive is compressed with zstd", hint=hint)
    opener = next((o for magic, o in _COMPRESSED.items() if source.starts_with(magic)), None)
    plain = io.BufferedReader(source, CHUNK_BYTES)
    return opener(plain) if opener else plain


def _members(
    source: IO[bytes], contents: dict[str, bytes], notes: dict[str, bytes]
) -> Iterator[bytes]:
    """Every member but the tables of contents, which are put into `contents`. `notes` gets each
    config, manifest and index by its path, and no bytes for any other blob."""
    room = NOTES_BYTES_MAX
    with tarfile.open(fileobj=source, mode="r|", bufsize=CHUNK_BYTES // 4) as tar:
        while (member := tar.next()) is not None:
            tar.members.clear()  # type: ignore[attr-defined]  # tarfile would remember them all
            path = posixpath.normpath(member.name)
            file = tar.extractfile(member) if member.isreg() else None
            if file is not None and path in (_DOCKER, _OCI):
                contents[path] = file.read(CONTENTS_BYTES_MAX)
                continue
            first = file.read(CONTENTS_BYTES_MAX) if file else b""
            is_note = len(first) < CONTENTS_BYTES_MAX and _DESCRIPTION.match(first)
            if is_note or path.startswith("blobs/"):
                notes[path] = first if is_note else b""
                if (room := room - len(notes[path]) - len(path) - tarfile.BLOCKSIZE) < 0:
                    raise BadRequest("import image: the archive holds too many images", hint=_SPLIT)
            header = tarfile.TarInfo(member.name)  # without owners, which Podman cannot give
            header.mode, header.linkname = member.mode, member.linkname
            if file is None:
                header.type = member.type
                yield header.tobuf()
                continue
            header.size = member.size
            yield header.tobuf()
            yield first
            while chunk := file.read(CHUNK_BYTES):
                yield chunk
            if padding := -member.size % tarfile.BLOCKSIZE:
                yield bytes(padding)


def _table(
    contents: dict[str, bytes], name: str, notes: dict[str, bytes]
) -> tuple[str, Any, list[str]]:
    """Return the path and the content of the table that Podman gets, and the names in it."""
    index = json.loads(contents.get(_OCI, b"{}"))
    tags: dict[str, list[str]] = {}
    for entry in index.get("manifests") or ():
        marks = entry.get("annotations") or {}
        own = marks.get(_CONTAINERD_NAME) or marks.get(_OCI_NAME, "")
        tagged = tags.setdefault(entry["digest"], [])
        if ":" in own or "/" in own:  # a bare word is only a tag
            tagged.append(own)
    builds = {digest: _builds(digest, notes) for digest in tags}
    images = [{**image, "RepoTags": tags[d]} for d in tags for image in builds[d].values()]
    if _DOCKER in contents:  # Docker writes both, and lists only one architecture in its own.
        images = max(json.loads(contents[_DOCKER]), images, key=len)
    elif lost := {t for d in tags for t in tags[d]} - {t for i in images for t in i["RepoTags"]}:
        message = f"import image: the archive has no whole Linux image for {min(lost)[:300]!r}"
        raise BadRequest(message, hint=_MAKE_ONE)
    names = _name(images, name, notes)
    if _DOCKER in contents or [list(each) for each in builds.values()] != [[OWN]]:
        return _DOCKER, images, names
    # Podman takes one name from an OCI archive; the caller adds the others.
    index["manifests"] = [{**index["manifests"][0], "annotations": {_OCI_NAME: names[0]}}]
    return _OCI, index, names


def _builds(digest: str, notes: dict[str, bytes]) -> dict[str, Any]:
    """Return the Linux images below an OCI manifest or index by their architectures, as entries of
    Docker's table. An index also lists attestations, and images whose files were not saved. Of two
    variants, such as ARMv6 and ARMv7, the older one runs on both."""
    found, pending, unread = [], [digest], dict(notes)
    while pending:
        manifest = json.loads(unread.pop(_blob(pending.pop()), b"") or b"{}")
        pending += (entry["digest"] for entry in manifest.get("manifests") or ())
        if "config" in manifest:
            path = _blob(manifest["config"]["digest"])
            layers = [_blob(layer["digest"]) for layer in manifest.get("layers") or ()]
            config = json.loads(notes.get(path) or b"{}")
            if config and config.get("os") in ("linux", "", None) and notes.keys() >= set(layers):
                kind = config.get("variant") or "", normalised(config.get("architecture"))
                found.append((*kind, {"Config": path, "Layers": layers}))
    found.sort(key=lambda build: build[:2], reverse=True)
    return {architecture: image for _, architecture, image in found}


def _blob(digest: str) -> str:
    return "blobs/" + digest.replace(":", "/")


def _name(images: Any, name: str, notes: dict[str, bytes]) -> list[str]:
    if not images:
        raise ValueError("no images")
    for image in images:
        config = json.loads(notes.get(posixpath.normpath(image.get("Config") or "")) or b"{}")
        image["RepoTags"] = _chosen(image.get("RepoTags") or (), name, config.get("architecture"))
    names = [tag for image in images for tag in image["RepoTags"]]
    if len(set(names)) < len(names):
        message = (
            f"import image: the archive holds {len(images)} images, and two would share a name"
        )
        raise BadRequest(message, hint=_SPLIT + (", or leave --name out" if name else ""))
    return names


def _chosen(own: Sequence[str], name: str, architecture: str) -> list[str]:
    if not name and not own:
        hint = "give it one, such as --name myapp:1"
        raise BadRequest("import image: an image in the archive has no name", hint=hint)
    names = map(checked, [name] if name else own)
    return list(dict.fromkeys(stored_name(each, architecture) for each in names))
