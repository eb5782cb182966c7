"""The rules of the file drop: a pure plan from the directory's files and their records.

1. A file is applied completely or not at all. If it is unreadable or invalid, what it applied
   before stays.
2. The file that has an object keeps it, and a new object belongs to the first file, by name, that
   lists it. Another file that lists it too is refused, and what that file applied before stays.
3. An object is deleted when its file no longer lists it or is removed. The deletion waits while:
     - another file lists it (after a rename or a move, that file takes it over),
     - another node's file lists it (the last node to drop it deletes it),
     - an unreadable file may list it (see `ManifestFile.may_list`),
     - the directory is still changing (`busy`), or a file has not been read yet (`pending`),
     - the rule of all sources keeps it (`api/relations/pruning.py`), or
     - the file was moved into a subfolder, where it is not read.
   It is never deleted unless this installation has seen it in this very directory (`_replaced`).
4. A file is applied when it is new or saved, so later changes by users stay. It is also applied
   when the last differing file on another node drops one of its objects (`outlasting`), because
   that file's version may be the stored one.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping

from edgek.api.kinds.node import MANIFEST_CONFLICT, MANIFEST_HELD, MANIFEST_MOVED
from edgek.api.meta import ObjectKey
from edgek.api.relations.config_references import ACROSS_NAMESPACES
from edgek.util.classes import evolve, field, frozen
from edgek.util.humanize import first_few

FILES_MAX = 1000  # manifests of one directory; each costs a read at start, and 1 kB of memory
OBJECTS_MAX = 50_000  # of all files together: what the store of a small machine can hold
UNSURE = "-"  # the hash in the record of a missing file, until its removal is known to be meant
INHERITED = "-"  # in place of a uid: only a replaced directory had the object, so it is not deleted


@frozen
class ManifestFile:
    """The current state of one manifest file. With `error`, only the words of its text are known
    (`mentions`, or None if the text could not be searched)."""

    hash: str
    keys: tuple[ObjectKey, ...] = ()
    error: str = ""
    mentions: frozenset[str] | None = frozenset()
    reason: str = "ManifestInvalid"  # under which `error` is reported

    def may_list(self, key: ObjectKey) -> bool:
        """Whether the object may have been moved into this file. A broken file may have been cut
        short, so it protects every Namespace: deleting one also deletes what no file restores."""
        if not self.error or self.reason == MANIFEST_HELD:
            return key in self.keys
        return self.mentions is None or key.name in self.mentions or key.kind == "Namespace"


@frozen
class FileOrigin:
    """Who saw a file in which directory. Cards from one image have the same inode numbers."""

    installation: str = ""  # the node's id, which is new when a host is installed anew
    births: tuple[int, ...] = ()  # of the directory and a linked folder, in ns; 0 if unknown
    written_s: float = math.inf  # when a release that noted no births wrote the record
    release: str = ""  # of a Compose project: the release that reads it as it is applied


@frozen
class Applied:
    """The record of one file. `objects` maps keys to uids ("" until the store has assigned one).
    `held` are objects that the file no longer lists and whose deletion is waiting."""

    file: str
    hash: str
    directory: str  # identity of the directory it lay in
    objects: Mapping[ObjectKey, str] = field(factory=dict)
    held: frozenset[ObjectKey] = frozenset()
    origin: FileOrigin = field(factory=FileOrigin)
    drift: tuple[str, ...] = ()  # how its objects differ from it, one line for each

    @property
    def listed(self) -> tuple[ObjectKey, ...]:
        return tuple(k for k in self.objects if k not in self.held)


Keyed = tuple[tuple[ObjectKey, str], ...]  # objects with their uids


@frozen
class Apply:
    """Apply the file's objects, delete `deletes` and remember `held`."""

    file: str
    deletes: Keyed = ()
    held: Keyed = ()


@frozen
class Delete:
    """Delete objects that the file no longer lists. With `gone` the file was removed, and its
    record keeps only `held`."""

    file: str
    deletes: Keyed = ()
    held: Keyed = ()
    gone: bool = True
    unsure: bool = field(default=False, eq=False)  # as `_Keep.unsure`


@frozen
class Complain:
    """Report why this file is not applied."""

    file: str
    reason: str  # ManifestInvalid, ManifestConflict, ManifestLimit, ManifestKept, ManifestMoved
    message: str
    facts: Mapping[str, str] = field(factory=dict)  # for the Node's condition


Action = Apply | Delete | Complain

# Objects that files of other nodes list: the file's hash -> its name and node.
Elsewhere = Mapping[ObjectKey, Mapping[str, str]]


def plan(
    seen: Mapping[str, ManifestFile | None],
    index: Mapping[str, Applied],
    directory: str,
    *,
    again: Collection[str] = (),
    settled: Mapping[str, str] | None = None,
    elsewhere: Collection[ObjectKey] = (),
    pending: bool = False,
    busy: bool = False,
    linked: Mapping[str, str] | None = None,
    is_kept: Callable[[ObjectKey], object] = lambda key: False,
    origin: Callable[[str], FileOrigin] = lambda name: FileOrigin(),
    exists: Callable[[ObjectKey], object] = lambda key: True,
    moved: Mapping[str, str] | None = None,
) -> list[Action]:
    """The actions in the order to carry them out: files by name, then removals.

    `seen` has None for a missing file. Nothing is concluded about a file that is only in `index`.
    `directory` is the directory's identity, or "" if it cannot be listed. Files in `again` are
    applied even if unchanged. `settled` maps files to a hash that was already refused. `elsewhere`
    are the objects of other nodes' files. For `linked`, see `location`. `origin` gives what a
    file's record would note now, and `moved` where in a subfolder a missing file is.
    """
    replaced = {
        name: evolve(one, objects=dict.fromkeys(one.objects, INHERITED))
        for name, one in index.items()
        if _replaced(one, location(name, directory, linked), origin(name))
    }
    index = {**index, **replaced}
    unknown = index.keys() - seen.keys()
    files = {name: file for name, file in seen.items() if file is not None}
    claims = _Claims(files, index, unknown)
    keep = _Keep(
        claims.owners,
        index,
        unread=tuple(s for s in files.values() if s.error),
        waiting=frozenset(k for name in claims.refused for k in files[name].keys),
        elsewhere=elsewhere,
        pending=pending or bool(unknown),
        unsure=busy or any(s.error and s.mentions is None for s in files.values()),
        is_kept=is_kept,
        exists=exists,
    )
    actions: list[Action] = []
    for name, file in sorted(files.items()):
        if file.error:
            actions.append(Complain(name, file.reason, file.error))
        elif name in claims.refused:
            complaint = claims.refused[name]
            actions += [complaint] if complaint is not None else []
        elif (settled or {}).get(name) != file.hash or name in again:
            before = None if name in again else index.get(name)
            if before is not None and _in_force(file, before, location(name, directory, linked)):
                actions += _tidy(before, origin(name), keep)
            else:
                actions.append(_apply(name, file, index.get(name), keep))
    if directory and not keep.pending:
        for name, applied in sorted(index.items()):
            if name not in files:
                actions += _removal(applied, name in replaced, (moved or {}).get(name), keep)
    return actions


def location(name: str, directory: str, linked: Mapping[str, str] | None) -> str:
    """What `Applied.directory` records for a file: the directory's identity. For a file of a
    linked folder two more lines follow, from `linked`: that folder's real path and identity."""
    folder = (linked or {}).get(name.rpartition("/")[0])
    return f"{directory}\n{folder}" if folder else directory


def may_release(changed: ObjectKey, kept: Iterable[ObjectKey]) -> bool:
    """Whether a change of one object can end the reason why one of the others is kept."""
    far_reaching = ("PersistentVolumeClaim", "StatefulSet", *ACROSS_NAMESPACES)
    anywhere = not changed.namespace or changed.kind in far_reaching
    return any(anywhere or changed.namespace == (key.namespace or key.name) for key in kept)


def _replaced(applied: Applied, directory: str, now: FileOrigin) -> bool:
    """Whether another directory is at the same path, as after an unmount, or the host was installed
    anew. A link that was removed or points to another path is deliberate, and does not count."""
    old, new, then = applied.directory.split("\n"), directory.split("\n"), applied.origin
    is_same_link = old[1:2] == new[1:2]
    births = now.births if is_same_link else now.births[:1]
    return (
        then.installation != now.installation
        or old[0] != new[0]
        or (is_same_link and old != new)
        or any(a and b and a != b for a, b in zip(then.births, births, strict=False))
        or any(birth // 10**9 > then.written_s for birth in births)
    )


def outlasting(index: Mapping[str, Applied], before: Elsewhere, now: Elsewhere) -> set[str]:
    """The files that differed from another node's version before, and no longer do."""

    def contested(one: Applied, elsewhere: Elsewhere) -> bool:
        return any(elsewhere.get(key, {}).keys() - {one.hash} for key in one.listed)

    return {n for n, one in index.items() if contested(one, before) and not contested(one, now)}


class _Claims:
    """Assigns each object to one file that lists it, and refuses the other files. A refusal is
    None, and not reported, while the file that has the object has not been read."""

    def __init__(
        self,
        files: Mapping[str, ManifestFile],
        index: Mapping[str, Applied],
        unknown: Collection[str],
    ) -> None:
        self.owners: dict[ObjectKey, str] = {}
        self.refused: dict[str, Complain | None] = {}
        for name in sorted(index.keys() & {*files, *unknown}):
            file, before = files.get(name), index[name].listed
            # A file that is not read may still list what it applied.
            self._claim(name, before if file is None or file.error else {*before} & {*file.keys})
        for name in sorted(name for name, file in files.items() if not file.error):
            self._judge(name, files[name].keys, unknown)

    def _claim(self, name: str, keys: Iterable[ObjectKey]) -> None:
        for key in keys:
            self.owners.setdefault(key, name)

    def _judge(self, name: str, keys: tuple[ObjectKey, ...], unknown: Collection[str]) -> None:
        taken = [k for k in keys if self.owners.get(k, name) != name]
        if len(self.owners) + sum(k not in self.owners for k in keys) > OBJECTS_MAX:
            message = f"{name}: the limit of {OBJECTS_MAX} objects in all files would be exceeded"
            self.refused[name] = Complain(name, "ManifestLimit", message)
        elif taken:
            known = [k for k in taken if self.owners[k] not in unknown]
            self.refused[name] = _conflict(name, known, self.owners) if known else None
        else:
            self._claim(name, keys)


@frozen
class _Keep:
    """Decides whether an object that its file no longer lists is deleted now."""

    owners: Mapping[ObjectKey, str]
    index: Mapping[str, Applied]
    unread: tuple[ManifestFile, ...]  # files that cannot be read
    waiting: frozenset[ObjectKey]  # listed by files that are refused
    elsewhere: Collection[ObjectKey]
    pending: bool  # files are still to be looked at
    unsure: bool  # the folder is still changing, or a file may list any object
    is_kept: Callable[[ObjectKey], object]
    exists: Callable[[ObjectKey], object]

    def passed_on(self, key: ObjectKey) -> bool:
        """Whether another file on this node has taken the object over."""
        owner = self.index.get(self.owners.get(key, ""))
        return owner is not None and key in owner.objects

    def waits(self, key: ObjectKey, uid: str) -> bool:
        """Whether another file may take the object over, or another node's file lists it. That node
        may be dropping it at the same moment, so this node must remember it too."""
        listed = key in self.owners or key in self.waiting or key in self.elsewhere
        unsure = self.pending or self.unsure or any(f.may_list(key) for f in self.unread)
        return listed or unsure or uid == INHERITED or bool(self.is_kept(key))

    def part(self, dropped: Mapping[ObjectKey, str]) -> tuple[Keyed, Keyed]:
        """Splits objects into those to delete now and those to hold. Those that another file has
        taken over are in neither."""
        mine = {k: uid for k, uid in dropped.items() if not self.passed_on(k)}
        mine = {k: uid for k, uid in mine.items() if uid != INHERITED or self.exists(k)}
        held = tuple((k, uid) for k, uid in mine.items() if self.waits(k, uid))
        deletes = [(k, uid) for k, uid in mine.items() if not self.waits(k, uid)]
        # A Namespace is deleted after its content.
        deletes.sort(key=lambda one: one[0].kind == "Namespace")
        return tuple(deletes), held


def _conflict(name: str, taken: list[ObjectKey], owners: Mapping[ObjectKey, str]) -> Complain:
    first = taken[0]
    more = f" (like {len(taken) - 1} more of its objects)" if len(taken) > 1 else ""
    message = (
        f"{name}: {first}{more} is also in {owners[first]}, which keeps it, so nothing of {name} "
        f"is applied; take the duplicates out of {name}, or remove it if it is a spare copy"
    )
    return Complain(name, MANIFEST_CONFLICT, message)


def _in_force(file: ManifestFile, applied: Applied, directory: str) -> bool:
    same = applied.hash == file.hash and applied.directory == directory
    return same and set(applied.listed) == set(file.keys)


def _apply(name: str, file: ManifestFile, before: Applied | None, keep: _Keep) -> Apply:
    objects = before.objects if before is not None else {}
    listed = set(file.keys)
    return Apply(name, *keep.part({k: uid for k, uid in objects.items() if k not in listed}))


def _tidy(applied: Applied, origin: FileOrigin, keep: _Keep) -> list[Action]:
    """Deletes the held objects of an applied file that no longer need to wait. A new origin is
    noted without applying the file, which would undo changes by hand and run Jobs again."""
    deletes, held = keep.part({k: applied.objects[k] for k in applied.held})
    if len(held) == len(applied.held) and applied.origin == origin:
        return []
    return [Delete(applied.file, deletes, held, gone=False)]


def _removal(applied: Applied, is_replaced: bool, moved: str | None, keep: _Keep) -> list[Action]:
    left = [str(k) for k in applied.objects if not keep.passed_on(k) and keep.exists(k)]
    if left and is_replaced:
        message = (
            f"{applied.file}: the file is missing, but the directory was replaced or unmounted, or "
            f"this host was installed anew, so its objects stay ({first_few(left[:5], len(left))})"
            "; put the file back, or delete those that you no longer need with `edgek delete`"
        )
        return [Complain(applied.file, "ManifestKept", message)]
    if left and moved:
        message = (
            f"{applied.file}: it is now {moved}, and subfolders are not read, so its objects stay; "
            "move it back, or move it out of the manifests folder if you want them deleted"
        )
        return [Complain(applied.file, MANIFEST_MOVED, message)]
    deletes, held = keep.part(applied.objects)
    is_noted = keep.unsure or not applied.hash
    if applied.held and is_noted and len(held) == len(applied.objects) == len(applied.held):
        return []  # waiting, as before
    return [Delete(applied.file, deletes, held, unsure=keep.unsure)]
