"""Receives a tree of inputs, for an upload and for a fetch. `sender.py` describes the stream.

The sender is not trusted. Its files arrive in `incoming` under names that are made of their
digests, and each is checked against its digest. Then is the tree made, of hard links to them and
to the files of older trees. It is synced before it gets its name. What is left in `incoming` is
checked anew by the next transfer, so it need not outlast a power cut.

The agent runs one receiver at a time for a namespace, and removes none of its trees meanwhile.
"""

from __future__ import annotations

import errno
import json
import os
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from itertools import batched
from pathlib import Path
from typing import NamedTuple

from edgek.storage.inputs import listing, on_disk
from edgek.storage.inputs.basis import Basis, Place, content_of, own_bytes
from edgek.storage.inputs.listing import Entry, Kind, Listing
from edgek.storage.trees.by_descriptor import opened
from edgek.storage.worker import blocks, host
from edgek.storage.worker.blocks import Piece
from edgek.storage.worker.transfer import digest_file, pages
from edgek.storage.worker.wire import PIECE, Failed, Wire
from edgek.util import atomic
from edgek.util.humanize import binary_size

BATCH_FILES, BATCH_BYTES = 1000, 64 << 20  # of one `fetch`
_FLUSH_BYTES = 16 << 20
_DRAFT = "draft"
_MODES = {Kind.FILE: 0o644, Kind.EXECUTABLE: 0o755, Kind.DIRECTORY: 0o755}


class Full(Failed):
    """The disk has no room for the tree."""


class Changed(Failed):
    """A file has arrived with another content than the listing names."""

    def __init__(self, entry: Entry) -> None:
        super().__init__(f"{entry.shown} changed while it was sent", "send the inputs again")


class Order(NamedTuple):
    """What the agent asks of a receiver."""

    owner: str  # the namespace's directory
    digest: str
    reserve_bytes: int = 0  # that must stay free on the disk
    quota: str = ""  # the name of the ResourceQuota that leaves least, if there is one
    quota_bytes: int = 0  # what that leaves for all of the namespace's trees
    counted: Collection[str] = ()  # the digests of the trees that count against it


def receive(wire: Wire, order: Order, comparing: Callable[[int], None] = lambda _: None) -> None:
    """Return once the tree is whole and synced. Raises Failed or OSError.

    `comparing` gets the bytes that the sender may have to read before it sends the next ones."""
    os.umask(0o022)
    owner = Path(order.owner)
    incoming = owner / on_disk.INCOMING
    for directory in (owner.parent, owner, incoming):
        directory.mkdir(0o700, exist_ok=True)
    host.remove(str(incoming / _DRAFT))
    basis = Basis(owner, order.counted)
    tree = _receive_listing(wire, basis, order.digest)
    numbers = {content_of(e): n for n, e in enumerate(tree.entries) if e.is_file and e.size}
    spare_bytes = _check_quota(order, basis, tree, numbers)
    places: dict[Entry, Place] = {}
    missing = []
    begun = set(os.listdir(incoming))
    for content, number in numbers.items():
        place = basis.files.get(content)
        if place is None or not place.has(content):
            name = _name(content)
            place = Place(incoming, name.encode())
            if name not in begun or not place.has(content):
                missing.append(number)
        places[content] = place
    _check_room(order, tree, missing, spare_bytes)
    _fetch(wire, tree, missing, basis, incoming, comparing)
    _build(incoming / _DRAFT, tree, places)
    atomic.sync_file_system(owner)
    os.rename(incoming / _DRAFT, on_disk.tree_path(owner, order.digest))
    atomic.sync_directory(owner)
    with opened(str(incoming), os.O_RDONLY | os.O_DIRECTORY) as fd:
        for name in set(os.listdir(fd)).intersection(map(_name, numbers)):
            os.unlink(name, dir_fd=fd)
    with suppress(OSError):  # It may have files of another transfer.
        incoming.rmdir()


def _name(entry: Entry) -> str:
    """Return the name of a file in `incoming`."""
    return f"{entry.value.hex()}.{entry.size}.{entry.kind:d}"


def _receive_listing(wire: Wire, basis: Basis, digest: str) -> Listing:
    """Ask for the pages that no other tree has, and return the listing with this digest."""
    wire.send("list")
    run = _read_run(wire, listing.ENTRIES_MAX * pages.DIGEST_BYTES)
    digests = [run[at : at + pages.DIGEST_BYTES] for at in range(0, len(run), pages.DIGEST_BYTES)]
    found = [basis.pages.get(it, b"") for it in digests]
    unknown = [number for number, page in enumerate(found) if not page]
    length = sum(map(len, found))
    listing.check_length(length)
    wire.send("pages")
    wire.write_run(json.dumps(unknown).encode())
    for number in unknown:
        found[number] = _read_run(wire, listing.LISTING_BYTES_MAX - length)
        length += len(found[number])
    tree = Listing.parse(found)
    if tree.digest != digest:
        raise listing.damaged()
    return tree


def _read_run(wire: Wire, bytes_max: int) -> bytes:
    run = bytearray()
    for chunk in wire.chunks():
        run += chunk
        if len(run) > bytes_max:
            raise listing.damaged()
    return bytes(run)


def _check_quota(order: Order, basis: Basis, tree: Listing, contents: Collection[Entry]) -> int:
    """Raise Failed if the tree exceeds the quota. Return what is left for unfinished transfers."""
    if not order.quota:
        return listing.BYTES_MAX
    used = basis.counted_own_bytes + sum(content.size for content in basis.counted)
    added = sum(content.size for content in contents if content not in basis.counted)
    added += own_bytes(tree.pages, tree.entries)
    if used + added > order.quota_bytes:
        left = binary_size(max(0, order.quota_bytes - used))
        raise Failed(
            f"exceeded quota: {order.quota}: the inputs need {binary_size(added)} of "
            f"requests.storage, and {left} are left beside the namespace's claims and "
            f"{binary_size(used)} of other inputs",
            "send less, raise the quota, or delete Jobs; inputs without a Job count for an hour",
        )
    return order.quota_bytes - used - added


def _check_room(order: Order, tree: Listing, missing: Sequence[int], spare_bytes: int) -> None:
    """Raise Full unless the tree fits. Files of other transfers go first if they are in the way."""
    incoming = Path(order.owner, on_disk.INCOMING)
    left = {file.name: file.stat() for file in os.scandir(incoming)}
    needed = own_bytes(tree.pages, tree.entries)
    for entry in (tree.entries[number] for number in missing):
        begun = left.get(_name(entry))
        needed += max(0, entry.size - (begun.st_blocks * 512 if begun else 0)) + blocks.PAGE
    inodes = len(missing) + sum(not entry.size for entry in tree.entries)

    def lacking() -> str:
        room = os.statvfs(incoming)
        free = max(0, room.f_bavail * room.f_frsize - order.reserve_bytes)
        if needed > free:
            return f"the inputs need {binary_size(needed)}, and the disk has {binary_size(free)}"
        if room.f_files and inodes > room.f_favail:
            return f"the inputs need {inodes:,} inodes, and the disk has {room.f_favail:,}"
        return ""

    others = left.keys() - map(_name, tree.entries) if left else set()
    if lacking() or sum(left[name].st_size for name in others) > spare_bytes:
        for name in others:
            (incoming / name).unlink()
    if problem := lacking():
        raise Full(f"{problem} to spare", "send less, or make room on that host")


def _fetch(
    wire: Wire,
    tree: Listing,
    missing: Sequence[int],
    basis: Basis,
    incoming: Path,
    comparing: Callable[[int], None],
) -> None:
    """Make the files of these entries whole in `incoming`."""
    done, total = 0, sum(tree.entries[number].size for number in missing)
    begun = set(os.listdir(incoming))

    def sums_of(entry: Entry) -> blocks.Sums:
        name, older = _name(entry), basis.large.get(entry.path)
        return _begin(incoming / name, entry, older) if older or name in begun else {}

    for batch in _batches(tree, missing):
        entries = [tree.entries[number] for number in batch]
        sums = list(map(sums_of, entries))
        comparing(sum(it.size for it, known in zip(entries, sums, strict=True) if known))
        wire.send("fetch", done=done, total=total)
        wire.write_run(json.dumps(list(zip(batch, sums, strict=True))).encode())
        for entry, known in zip(entries, sums, strict=True):
            _receive_file(wire, f"{incoming}/{_name(entry)}", entry, is_blank=not known)
            done += entry.size


def _batches(tree: Listing, numbers: Sequence[int]) -> Iterator[Sequence[int]]:
    for some in batched(numbers, BATCH_FILES, strict=False):
        batch, size = list[int](), 0
        for number in some:
            batch.append(number)
            size += tree.entries[number].size
            if size >= BATCH_BYTES or number == some[-1]:
                yield batch
                batch, size = [], 0


def _begin(path: Path, entry: Entry, older: Place | None) -> blocks.Sums:
    """Create a file from what has arrived of it, or from its older version. Return its sums."""
    with suppress(FileNotFoundError):
        if path.stat().st_nlink > 1:  # A tree has it too, and never changes.
            path.unlink()
    fd = os.open(path, os.O_RDWR | os.O_CREAT, _MODES[entry.kind])
    with open(fd, "rb", buffering=0):
        if older and not os.fstat(fd).st_size:
            with suppress(FileNotFoundError), older.open() as source:
                _copy(source, fd, entry.size)
        if not os.fstat(fd).st_size:
            return {}
        os.ftruncate(fd, entry.size)
        return blocks.sums(fd)


def _receive_file(wire: Wire, path: str, entry: Entry, *, is_blank: bool) -> None:
    """Write a file's pieces, and check its digest. One that `is_blank` need not be read again."""
    hasher = digest_file.Hasher()
    fd = os.open(path, os.O_RDWR | os.O_CREAT, _MODES[entry.kind])
    try:
        os.ftruncate(fd, entry.size)
        end = flushed = 0
        for frame in wire.chunks():
            if len(frame) < PIECE.size:
                raise Changed(entry)
            offset, length = PIECE.unpack_from(frame)
            data = frame[PIECE.size :]
            is_valid = 0 < length <= blocks.BLOCK and len(data) in (0, length)
            if not is_valid or offset < end or offset + length > entry.size:
                raise Changed(entry)
            piece = Piece(offset, length, data)
            blocks.write(fd, piece)
            if is_blank:
                hasher.add(piece)
            end = offset + length
            if end - flushed >= _FLUSH_BYTES:  # This starts the write to the disk, without waiting.
                os.posix_fadvise(fd, flushed, end - flushed, os.POSIX_FADV_DONTNEED)
                flushed = end
        digest = hasher.digest(entry.size) if is_blank else digest_file.digest_of(fd)
    finally:
        os.close(fd)
    if digest != entry.value:
        os.unlink(path)
        raise Changed(entry)


def _build(draft: Path, tree: Listing, places: dict[Entry, Place]) -> None:
    """Make the tree. Links come last, so that none is followed even if names ignore case."""
    files = draft / on_disk.FILES
    files.mkdir(_MODES[Kind.DIRECTORY], parents=True)
    on_disk.write_pages(draft, tree.pages)
    with opened(str(files), os.O_PATH | os.O_DIRECTORY) as top:
        for entry in tree.entries:
            if entry.kind is Kind.DIRECTORY:
                os.mkdir(entry.path, _MODES[entry.kind], dir_fd=top)
            elif entry.is_file:
                content = content_of(entry)
                if not _put_file(top, entry, places.get(content)) and entry.size:
                    places[content] = Place(files, entry.path)
        for entry in tree.entries:
            if entry.kind is Kind.LINK:
                os.symlink(entry.value, entry.path, dir_fd=top)


def _put_file(top: int, entry: Entry, source: Place | None) -> bool:
    """Make a file, which is empty without a `source`. Return whether it is a hard link of that."""
    if source is not None:
        try:
            source.call(lambda fd: os.link(source.path, entry.path, src_dir_fd=fd, dst_dir_fd=top))
        except OSError as error:
            if error.errno != errno.EMLINK:
                raise
        else:
            return True
    fd = os.open(entry.path, os.O_RDWR | os.O_CREAT | os.O_EXCL, _MODES[entry.kind], dir_fd=top)
    with open(fd, "rb", buffering=0):
        if source is not None:
            with source.open() as original:
                _copy(original, fd, entry.size)
        elif digest_file.digest_of(fd) != entry.value:
            raise Changed(entry)
    return False


def _copy(source: int, target: int, size: int) -> None:
    if not blocks.clone(source, target):
        os.ftruncate(target, size)
        blocks.catch_up(source, target, 0, size)
