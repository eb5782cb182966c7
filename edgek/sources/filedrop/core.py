"""The rules of the file drop: a pure plan from the directory's files and their records.

1. A file is applied completely or not at all. If it is unreadable or invalid, what it applied
   before stays.
2. An object belongs to the first file, by name, that lists it. A later file that lists it too is
   refused, and what that file applied before stays.
3. An object is deleted when its file no longer lists it or is removed. The deletion waits while:
     - another file lists it (after a rename or a move, that file takes it over),
     - another node's file lists it (the last node to drop it deletes it),
     - an unreadable file may list it (see `ManifestFile.may_list`),
     - the directory is still changing (`busy`), or a file has not been read yet (`pending`),
     - the rule of all sources keeps it (`api/pruning.py`), or
     - the directory is not the one that the file was applied from (unmounted or replaced).
4. A file is applied when it is new or saved, so later changes by users stay. It is also applied
   when the last differing file on another node drops one of its objects (`outlasting`), because
   that file's version may be the stored one.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping

from edgek.api.config_references import ACROSS_NAMESPACES
from edgek.api.meta import ObjectKey
from edgek.util.classes import field, frozen

FILES_MAX = 1000  # manifests of one directory; each costs a read at start, and 1 kB of memory
OBJECTS_MAX = 50_000  # of all files together: what the store of a small machine can hold
UNSURE = "-"  # the hash in the record of a missing file, until its removal is known to be meant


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
        if not self.error:
            return key in self.keys
        return self.mentions is None or key.name in self.mentions or key.kind == "Namespace"


@frozen
class Applied:
    """The record of one file. `objects` maps keys to uids ("" until the store has assigned one).
    `held` are objects that the file no longer lists and whose deletion is waiting."""

    file: str
    hash: str
    directory: str  # identity of the directory it lay in
    objects: Mapping[ObjectKey, str] = field(factory=dict)
    held: frozenset[ObjectKey] = frozenset()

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
    reason: str  # ManifestInvalid, ManifestConflict, ManifestLimit, ManifestKept
    message: str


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
) -> list[Action]:
    """The actions in the order to carry them out: files by name, then removals.

    `seen` has None for a missing file. Nothing is concluded about a file that is only in `index`.
    `directory` is the directory's identity, or "" if it cannot be listed. Files in `again` are
    applied even if unchanged. `settled` maps files to a hash that was already refused. `elsewhere`
    are the objects of other nodes' files. For `linked`, see `location`.
    """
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
                actions += _tidy(before, keep)
            else:
                actions.append(_apply(name, file, index.get(name), keep))
    if directory and not keep.pending:
        for name, applied in sorted(index.items()):
            if name not in files:
                actions += _removal(applied, location(name, directory, linked), keep)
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


def _replaced(before: str, now: str) -> bool:
    """Whether another directory is at the same path, as after an unmount. A link that was removed
    or points to another path is a deliberate change, and does not count."""
    old, new = before.split("\n"), now.split("\n")
    return old[0] != new[0] or (old[1:2] == new[1:2] and old != new)


def outlasting(index: Mapping[str, Applied], before: Elsewhere, now: Elsewhere) -> set[str]:
    """The files that differed from another node's version before, and no longer do."""

    def contested(one: Applied, elsewhere: Elsewhere) -> bool:
        return any(elsewhere.get(key, {}).keys() - {one.hash} for key in one.listed)

    return {n for n, one in index.items() if contested(one, before) and not contested(one, now)}


class _Claims:
    """Assigns each object to the first file that lists it, and refuses the other files. A refusal
    is None, and not reported, while the first file has not been read."""

    def __init__(
        self,
        files: Mapping[str, ManifestFile],
        index: Mapping[str, Applied],
        unknown: Collection[str],
    ) -> None:
        self.owners: dict[ObjectKey, str] = {}
        self.refused: dict[str, Complain | None] = {}
        for name in sorted({*files, *unknown}):
            before = index[name].listed if name in index else ()
            file = files.get(name)
            if file is None or file.error:
                # It may still list what it applied, so later files cannot take that.
                self._claim(name, before)
                continue
            self._judge(name, file.keys, unknown)
            refused = name in self.refused
            self._claim(name, [k for k in file.keys if k in before or not refused])

    def _claim(self, name: str, keys: Iterable[ObjectKey]) -> None:
        for key in keys:
            self.owners.setdefault(key, name)

    def _judge(self, name: str, keys: tuple[ObjectKey, ...], unknown: Collection[str]) -> None:
        taken = [k for k in keys if k in self.owners]
        if len(self.owners) + len(keys) - len(taken) > OBJECTS_MAX:
            message = f"{name}: the limit of {OBJECTS_MAX} objects in all files would be exceeded"
            self.refused[name] = Complain(name, "ManifestLimit", message)
        elif taken:
            known = [k for k in taken if self.owners[k] not in unknown]
            self.refused[name] = _conflict(name, known, self.owners) if known else None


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

    def passed_on(self, key: ObjectKey) -> bool:
        """Whether another file on this node has taken the object over."""
        owner = self.index.get(self.owners.get(key, ""))
        return owner is not None and key in owner.objects

    def waits(self, key: ObjectKey) -> bool:
        """Whether another file may take the object over, or another node's file lists it. That node
        may be dropping it at the same moment, so this node must remember it too."""
        listed = key in self.owners or key in self.waiting or key in self.elsewhere
        unsure = self.pending or self.unsure or any(f.may_list(key) for f in self.unread)
        return listed or unsure or bool(self.is_kept(key))

    def part(self, dropped: Mapping[ObjectKey, str]) -> tuple[Keyed, Keyed]:
        """Splits objects into those to delete now and those to hold. Those that another file has
        taken over are in neither."""
        mine = {k: uid for k, uid in dropped.items() if not self.passed_on(k)}
        held = tuple((k, uid) for k, uid in mine.items() if self.waits(k))
        deletes = [(k, uid) for k, uid in mine.items() if not self.waits(k)]
        # A Namespace is deleted after its content.
        deletes.sort(key=lambda one: one[0].kind == "Namespace")
        return tuple(deletes), held


def _conflict(name: str, taken: list[ObjectKey], owners: Mapping[ObjectKey, str]) -> Complain:
    first = taken[0]
    more = f" and {len(taken) - 1} more of its objects" if len(taken) > 1 else ""
    message = (
        f"{name}: {first}{more} is also in {owners[first]}, which comes first by name; "
        f"nothing of {name} is applied until only one of them has it"
    )
    return Complain(name, "ManifestConflict", message)


def _in_force(file: ManifestFile, applied: Applied, directory: str) -> bool:
    same = applied.hash == file.hash and applied.directory == directory
    return same and set(applied.listed) == set(file.keys)


def _apply(name: str, file: ManifestFile, before: Applied | None, keep: _Keep) -> Apply:
    objects = before.objects if before is not None else {}
    listed = set(file.keys)
    return Apply(name, *keep.part({k: uid for k, uid in objects.items() if k not in listed}))


def _tidy(applied: Applied, keep: _Keep) -> list[Action]:
    """Deletes the held objects of an applied file that no longer need to wait."""
    deletes, held = keep.part({k: applied.objects[k] for k in applied.held})
    if len(held) == len(applied.held):
        return []
    return [Delete(applied.file, deletes, held, gone=False)]


def _removal(applied: Applied, directory: str, keep: _Keep) -> list[Action]:
    left = [k for k in applied.objects if not keep.passed_on(k)]
    if left and _replaced(applied.directory, directory):
        message = (
            f"{applied.file}: the file is missing, but the directory was replaced or unmounted, so "
            f"its {len(left)} objects stay (to delete them, restore the file and remove it)"
        )
        return [Complain(applied.file, "ManifestKept", message)]
    deletes, held = keep.part(applied.objects)
    is_noted = keep.unsure or not applied.hash
    if applied.held and is_noted and len(held) == len(applied.objects) == len(applied.held):
        return []  # waiting, as before
    return [Delete(applied.file, deletes, held, unsure=keep.unsure)]
