"""Reads and parses one manifest file.

This runs in a worker thread, because an SD card may be slow and 8 MB take seconds to parse.
"""

from __future__ import annotations

import errno
import logging
import math
import os
import re
import stat
from contextlib import suppress
from hashlib import blake2b
from itertools import islice
from pathlib import Path

from edgek.api.manifest import Manifest, load
from edgek.errors import FieldError, Invalid
from edgek.sources.filedrop.core import FILES_MAX, ManifestFile
from edgek.util.classes import evolve, frozen
from edgek.util.safe_text import decoded
from edgek.util.safe_text import shown as shown

log = logging.getLogger(__name__)

SUFFIXES = (".yaml", ".yml", ".json")
KUSTOMIZATIONS = ("kustomization.yaml", "kustomization.yml", "Kustomization")
COMPOSE_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
NO_PYTHON = (
    "not run, because the agent never runs Python; put the output of `edgek render -f FILE` here"
)
ERRORS_SHOWN_MAX = 5  # of one file, in its complaint; `edgek validate FILE` shows all
# How much of an invalid file is searched for names of objects that may have been moved into it.
MENTIONS_BYTES_MAX = 256 << 10
_WORD = re.compile(rb"[a-z0-9][a-z0-9.-]*")
_PYTHON_BASE = rb"(?i)\bbase\W[^\n]*\.py\b"
_SERVICES = re.compile(rb"""(?m)(^|")services["']?\s*:""")
_HIDDEN = (".", "#", "~")


@frozen
class Read:
    """The result of reading a file. `seen` is None if it does not exist. `age_s` is the time since
    its last write (infinite if unread): a half-written file may look valid."""

    seen: ManifestFile | None
    age_s: float = math.inf
    manifests: tuple[Manifest, ...] = ()
    head: str = ""  # the kustomization or Compose file that it is, or lies beside
    foreign: bool = False  # It must not be applied by itself, even if `head` does not use it.
    changing: bool = False  # Nothing is known, because its project's files have not settled.


def is_manifest(name: str) -> bool:
    """Excludes hidden files and editors' files, such as .web.yaml.swp, web.yaml~ and #web.yaml#."""
    named = name.lower().endswith(SUFFIXES) or name in KUSTOMIZATIONS
    return named and not name.startswith(_HIDDEN)


def is_near_miss(name: str) -> bool:
    """Whether a file is not read although it may be meant as a manifest, such as web.yaml.txt
    or an application in Python."""
    if is_manifest(name) or name.startswith(_HIDDEN) or name.endswith("~"):
        return False
    return is_python(name) or any(suffix in name.lower() for suffix in SUFFIXES)


def is_python(name: str) -> bool:
    return name.lower().endswith(".py")


def is_folder(name: str) -> bool:
    """Whether a user may expect manifests in this directory to be applied (not .git or ..data)."""
    return not name.startswith(".") and name != "lost+found" and not is_manifest(name)


def identity_of(status: os.stat_result) -> str:
    """A directory's identity is its inode number: it survives reboots, and differs when the file
    system that should be mounted here is not, or another directory took its place."""
    return f"inode {status.st_ino}"


def read(
    directory: Path, name: str, bytes_max: int, known: ManifestFile | None, now: float
) -> Read:
    """Reads one file. Content that is `known` is not parsed again, so `manifests` is empty."""
    folder = os.path.dirname(name)

    def first(names: tuple[str, ...]) -> str:
        found = (os.path.join(folder, one) for one in names)
        return next((one for one in found if os.path.lexists(directory / one)), "")

    kustomization, compose = first(KUSTOMIZATIONS), first(COMPOSE_FILES)
    if compose == name:
        known = None  # Only its text tells whether it is Compose or a manifest.
    found = _read(directory, name, bytes_max, known, now, parse=not kustomization)
    if found.seen is None or not found.seen.hash:
        return found
    if kustomization:
        return evolve(found, head=kustomization, foreign=True)
    if compose == name:
        return evolve(found, head=name if found.foreign or found.head else "")
    if compose and read(directory, compose, bytes_max, None, now).head:
        return evolve(found, head=compose)
    return found


def _read(
    directory: Path,
    name: str,
    bytes_max: int,
    known: ManifestFile | None,
    now: float,
    *,
    parse: bool,
) -> Read:
    label = shown(name)
    try:
        os.fsencode(name).decode()
    except UnicodeDecodeError:
        if not os.path.lexists(directory / name):
            return Read(None)
        return Read(ManifestFile("", error=f"{label}: the file's name is not UTF-8", mentions=None))
    try:
        data, mtime = _bytes(directory / name, bytes_max)
    except FileNotFoundError, NotADirectoryError:
        return Read(_missing(directory, name))
    except OSError as error:
        no_file = error.errno in (errno.EINVAL, errno.EISDIR, errno.ELOOP, errno.ENXIO)
        message = f"{label}: {error.strerror}{_advice(error, directory / name)}"
        return Read(ManifestFile("", error=message, mentions=frozenset() if no_file else None))
    if "/" in name and not os.path.islink((directory / name).parent):
        message = f"{label}: its folder is no longer a link and is not read; its objects stay"
        return Read(ManifestFile("", error=message))
    age_s = abs(now - mtime)
    digest = blake2b(data, digest_size=16).hexdigest()
    if not parse:
        return Read(ManifestFile(digest), age_s)
    if known is not None and known.hash == digest and known.keys:
        return Read(known, age_s)
    warnings: list[FieldError] = []
    try:
        manifests = tuple(load(data, label, bytes_max=bytes_max, warnings=warnings))
    except Invalid as error:
        mentions = _words(data) if len(data) <= bytes_max else None
        message = explain(label, error)
        if os.path.basename(name) == "overlay.yaml" and re.search(_PYTHON_BASE, data):
            message = f"{label}: its base is {NO_PYTHON.replace('-f FILE', '-k FOLDER')}"
        foreign = not (b"apiVersion" in data and b"kind" in data)
        compose = _SERVICES.search(data) and not re.search(rb"(?m)^kind:", data)
        head = name if compose and ".override." not in name else ""
        return Read(
            ManifestFile(digest, error=message, mentions=mentions), age_s, (), head, foreign
        )
    for warning in warnings[:ERRORS_SHOWN_MAX]:
        log.warning("filedrop.duplicate_key %s", warning)
    if not manifests and not decoded(data).strip():
        message = (
            f"{label}: the file is empty, which counts as a failed write, so its objects stay; "
            "to delete them, remove the file or leave only a comment in it"
        )
        return Read(ManifestFile(digest, error=message), age_s, foreign=True)
    return Read(ManifestFile(digest, tuple(m.key for m in manifests)), age_s, manifests)


def _missing(directory: Path, name: str) -> ManifestFile | None:
    """None if the file was removed. A broken link is no removal: its disk may not be mounted."""
    path = directory / name
    for link in (path, path.parent) if "/" in name else (path,):
        if os.path.islink(link) and not os.path.exists(link):
            message = (
                f"{shown(name)}: the link's target {shown(os.path.realpath(link))} does not "
                f"exist, so its objects stay; to delete them, remove the link {shown(str(link))}"
            )
            return ManifestFile("", error=message)
    return None


def find_moved(directory: Path, folders: list[str], name: str, digest: str, bytes_max: int) -> str:
    """Return a file below these subfolders with the missing file's name or content, or ""."""
    for top in sorted(folders):
        own = name.removeprefix(f"{os.path.dirname(top)}/")  # Both may be in one linked folder.
        for here, inner, files in islice(os.walk(directory / top), FILES_MAX):
            inner[:] = filter(is_folder, inner)
            for file in (own, *filter(is_manifest, files)):
                found = _read(Path(here), file, bytes_max, None, 0.0, parse=False).seen
                if found and (file == own or found.hash == digest):
                    return shown(os.path.relpath(Path(here, file), directory))
    return ""


def _bytes(path: Path, bytes_max: int) -> tuple[bytes, float]:
    # O_NONBLOCK: opening a pipe somebody left here must not wait for its other end.
    fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    with open(fd, "rb") as file:
        status = os.fstat(fd)
        if not stat.S_ISREG(status.st_mode):
            raise OSError(errno.EINVAL, "not a regular file")
        data = file.read(bytes_max + 1)  # one more: `load` then names the limit
        return data, status.st_mtime


def sync(directory: Path, names: list[str]) -> None:
    """Make these files durable, so that a power cut cannot keep their objects and lose them."""
    files = [directory / name for name in names]
    for path in (*files, *{file.parent for file in files}):
        with suppress(OSError):  # It may be gone, or on a file system that cannot sync.
            fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
            try:
                os.fsync(fd)
            finally:
                os.close(fd)


def _advice(error: OSError, path: Path) -> str:
    if error.errno != errno.EACCES:
        return ""
    advice = f"; the agent runs as uid {os.geteuid()}, which must be allowed to read it"
    # Root must not be told to open whatever a link leads to.
    if os.path.realpath(path) != str(path) or not re.fullmatch(r"[\w./-]+", str(path)):
        return advice
    return f"{advice}: sudo chgrp {os.getegid()} {path} && sudo chmod g+r {path}"


def explain(name: str, error: Invalid) -> str:
    if not error.errors:
        return f"{name}: {error}"
    shown = [str(e) for e in error.errors[:ERRORS_SHOWN_MAX]]
    more = len(error.errors) - len(shown)
    return "\n".join(shown) + (f"\n{name}: and {more} more errors" if more else "")


def _words(data: bytes) -> frozenset[str] | None:
    if len(data) > MENTIONS_BYTES_MAX:
        return None
    data = data.replace(b"\0", b"")  # Its encoding may be what makes the file invalid.
    return frozenset(word.decode().strip(".-") for word in _WORD.findall(data))
