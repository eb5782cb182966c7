"""The file drop's loop: read the files that are due, plan, and commit each file separately.

A file that was found by a listing and is younger than SETTLE_S may be half-written, so it is read
again later. A file that admission refuses is reported, and retried when it is saved again, a
Namespace, Service or Member changes, or a Deployment is deleted.

Temporary failures (a full disk, a race) are retried with growing delays. A change to another node's
record also starts a round, because that node may have dropped an object. Waiting deletions
are kept in the file's record, so they survive a restart.
"""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

import trio
from attrs import evolve

from edgek import __version__
from edgek.api.cluster import Member
from edgek.api.codec import structure_lenient
from edgek.api.core import Namespace, Node, Service
from edgek.api.kinds.node import MANIFEST_HELD, MANIFEST_MOVED, MANIFEST_PENDING, MANIFESTS_APPLIED
from edgek.api.manifest import Manifest
from edgek.api.meta import ObjectKey, get_condition
from edgek.api.registry import KINDS
from edgek.api.relations import pruning
from edgek.api.stored import data_switch
from edgek.api.stored.project_record import ProjectRecord
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.node_liveness import BACK_S
from edgek.cluster.store.api import Store, Write
from edgek.cluster.store.edits.authors import FILE, WRITER
from edgek.config import Config
from edgek.controllers.runtime.events import Recorder
from edgek.controllers.runtime.types import Notice
from edgek.errors import Conflict, EdgekError, Invalid, NotFound, Unavailable
from edgek.host.facts.health import HealthRegistry
from edgek.sources.filedrop import core, reading, records
from edgek.sources.filedrop.commits import Committer
from edgek.sources.filedrop.core import Applied, Apply, Complain, Delete, ManifestFile
from edgek.sources.filedrop.drift import Drift
from edgek.sources.filedrop.reading import KUSTOMIZATIONS, Read, identity_of, read, shown, sync
from edgek.sources.filedrop.status import FileStatus, health, ignored, status
from edgek.sources.filedrop.watching import QUIET_S, SETTLE_S, DirectoryWatcher
from edgek.util.backoff import backoff_s
from edgek.util.humanize import counted

if TYPE_CHECKING:
    from edgek.sources.cluster import Images
    from edgek.sources.filedrop.projects import Projects

log = logging.getLogger(__name__)

RETRY_S = 1.0  # first delay after the store could not take a commit; doubles
RETRY_MAX_S = 60.0  # a full disk costs one attempt a minute
# A round normally takes three steps: apply, hand over, delete. A plan that does not converge waits
# for the next event instead of spinning.
STEPS_MAX = 8
# Parsed files carried from the look to the commit; beyond it a file is parsed a second time.
PARSED_FILES_MAX = 64
MOVED_S = 5.0  # between looks at a file that was moved into a subfolder, which is not watched
CONDITION_WAIT_S = 5.0  # The node controller normally needs milliseconds.
THE_DIRECTORY = ""  # the file name for problems of the directory itself


class FileDrop:
    """All state of the file drop of one node."""

    _nursery: trio.Nursery  # while it runs

    def __init__(
        self,
        config: Config,
        store: Store,
        cache: Cache,
        registry: HealthRegistry | None = None,
        images: Images | None = None,
    ) -> None:
        self._config = config
        self._store = store
        self._cache = cache
        self._registry = registry
        self._images = images
        self._committer = Committer(config, store, cache)
        self._index, self._elsewhere = self._committer.index()
        self._seen: dict[str, ManifestFile | None] = {}  # None: looked for, and not there
        self._parsed: dict[str, tuple[Manifest, ...]] = {}
        self._again: set[str] = set()  # saved anew: applied even if unchanged
        self._refused: dict[str, str] = {}  # file -> hash the store refused
        self._postponed: dict[str, str] = {}  # file -> hash to try again when the folder is quiet
        self._kept: set[ObjectKey] = set()  # by the rule of all sources, at the last plan
        self._busy = True  # the folder was not quiet at the last plan
        self._complaints: dict[str, Complain] = {}
        self._events: list[Write] = []
        self._failures = 0  # rounds in a row that the store could not take
        self._recorder = Recorder(config.node_name)
        self._thread = trio.CapacityLimiter(1)  # one file at a time: parsing is for the CPU
        self._projects: Projects | None = None  # until the folder has one
        self._watching = DirectoryWatcher(
            config.manifests_dir,
            trio.current_time,
            lambda: {*self._seen, *self._index, *(self._projects.parts if self._projects else ())},
            self._on_listed,
            self._on_unlisted,
        )
        self._drift = Drift(
            config, store, cache, lambda: self._index, lambda: self._watching.retry_in(0.0)
        )

    def status(self) -> tuple[FileStatus, ...]:
        """The status of the directory, then of each file by name."""
        there = {name for name, file in self._seen.items() if file is not None}
        awaited = self._rule()
        found = (
            status(
                name,
                self._seen.get(name),
                self._index.get(name),
                self._complaints.get(name),
                self._elsewhere,
                self._deleted,
                lambda key: self._inherited(key) or awaited(key) or self._awaited(key),
            )
            for name in sorted({*there, *self._index, *self._complaints})
        )
        unused = self._projects.unused if self._projects else {}
        return (*filter(None, found), *ignored(self._watching.listing, unused))

    def _rule(self) -> Callable[[ObjectKey], str]:
        return self._committer.awaited(k for file in self._seen.values() if file for k in file.keys)

    def _inherited(self, key: ObjectKey) -> str:
        is_it = any(one.objects.get(key) == core.INHERITED for one in self._index.values())
        return "a file lists it again or you delete it, as its folder was replaced" if is_it else ""

    def _awaited(self, key: ObjectKey) -> str:
        """What in the folder the deletion of an object waits for."""
        for name, file in sorted(self._seen.items()):
            if file is not None and name in self._complaints and file.may_list(key):
                return f"{shown(name)} is corrected or removed"
        return f"the folder has been quiet for {QUIET_S:g} s"

    async def level(self) -> None:
        """Waits until all earlier changes to the directory are applied or reported as errors."""
        await self._watching.wait_level()
        with trio.move_on_after(CONDITION_WAIT_S), self._cache.changes({Node}) as changes:
            while not self._is_published():
                await changes.wait()

    def _is_published(self) -> bool:
        """Whether the Node's condition says what is known here."""
        node = self._cache.snapshot.get(Node, "", self._config.node_name)
        if node is None or self._registry is None or self._registry.manifests is None:
            return True
        said = get_condition(node.status.conditions, MANIFESTS_APPLIED)
        return (said.message if said is not None else "") == self._registry.manifests.message

    async def run(
        self, *, task_status: trio.TaskStatus[FileDrop] = trio.TASK_STATUS_IGNORED
    ) -> None:
        if self._index:  # those a crash left incomplete; the others are no change
            await self._committer.complete(list(self._index.values()))
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            nursery.start_soon(self._watching.follow)
            nursery.start_soon(self._follow_the_store)
            task_status.started(self)
            while True:
                due = await self._watching.wait_due()
                await self._cache.wait_current()
                for name, saved in due:
                    await self._look(name, saved)
                if new := [name for name, _ in due if self._is_unapplied(name)]:
                    directory = self._config.manifests_dir
                    await trio.to_thread.run_sync(sync, directory, new, limiter=self._thread)
                await self._round()

    async def _follow_the_store(self) -> None:
        """Starts a round when a change in the store may unblock a file or a deletion."""
        with self._cache.changes(kind.cls for kind in KINDS.kinds) as changes:
            while True:
                keys = await changes.wait()
                freed = (self._refused or self._failures) and any(map(self._may_end_refusal, keys))
                if freed:
                    self._refused.clear()
                released = any(core.may_release(key, self._kept) for key in keys)
                released = released and not all(map(self._rule(), self._kept))
                if freed or released or any(self._is_of_another(key) for key in keys):
                    self._watching.retry_in(0.0)

    def _may_end_refusal(self, changed: ObjectKey) -> bool:
        if changed.kind == "Deployment":
            return self._store.get(changed) is None
        return changed.kind in (Namespace.KIND, Service.KIND, Member.KIND)

    def _is_of_another(self, key: ObjectKey) -> bool:
        return key.kind == Member.KIND or records.of_another(key, self._config.node_name)

    # --- reading -----------------------------------------------------------------------------

    async def _look(self, name: str, saved: bool) -> None:
        """Bring `_seen[name]` up to date, unless the file may be half-written."""
        known = self._seen.get(name) or self._as_applied(name)
        found = await self._read(name, known)
        if self._watching.postpone_if_open(name) or name in self._watching.due():
            return  # it changed while we looked
        if not self._watching.identity:
            self._watching.look_again(name, saved)
            return
        if found.changing:
            self._watching.look_again(name, saved, SETTLE_S / 2)
        elif found.seen is None:
            self._seen[name] = None
            self._again.discard(name)
        elif not saved and found.seen is not known and found.age_s < SETTLE_S:
            self._watching.look_at(name, SETTLE_S)
        else:
            self._seen[name] = found.seen
            if found.manifests and len(self._parsed) < PARSED_FILES_MAX:
                self._parsed[name] = found.manifests
            if saved:
                self._again.add(name)

    def _is_unapplied(self, name: str) -> bool:
        seen, applied = self._seen.get(name), self._index.get(name)
        return seen is not None and seen.hash not in ("", applied.hash if applied else "")

    def _as_applied(self, name: str) -> ManifestFile | None:
        """At start: a file unchanged since it was applied need not be parsed."""
        applied = self._index.get(name)
        return ManifestFile(applied.hash, applied.listed) if applied is not None else None

    async def _read(self, name: str, known: ManifestFile | None) -> Read:
        directory, bytes_max = self._config.manifests_dir, self._config.body_bytes_max
        found = await trio.to_thread.run_sync(
            read, directory, name, bytes_max, known, time.time(), limiter=self._thread
        )
        if found.seen and found.seen.hash and not found.head and (lost := self._lost_head(name)):
            message = (
                f"{shown(name)}: not applied by itself, because {shown(lost)} is missing, whose "
                "objects stay; put it back, or delete them by removing its other files or its link"
            )
            return Read(ManifestFile("", error=message, mentions=None))
        if found.head and self._projects is None:
            from edgek.sources.cluster import SourceCluster
            from edgek.sources.filedrop.projects import Projects

            self._projects = Projects(
                self._config,
                self._watching,
                lambda head: self._index.get(head),
                SourceCluster(self._store, self._images),
                self._nursery,
            )
        if self._projects is not None:
            applied = name in self._index
            found = await self._projects.resolve(name, found, applied=applied, parse=known is None)
        return await self._guarded(name, found)

    async def _guarded(self, name: str, found: Read) -> Read:
        """Turn a change or removal of a linked file into an error, if a pod may have made it."""
        applied = self._index.get(name)
        before = applied.hash if applied and applied.hash else None
        is_held = found.seen is not None and found.seen.reason == MANIFEST_HELD
        if found.changing or is_held or before == (found.seen.hash if found.seen else None):
            return found
        writer = await self._writer_behind_link(name)
        if not writer:
            return found
        link = self._config.manifests_dir.absolute() / name.partition("/")[0]
        message = (
            f"{name}: this change is not applied, because {writer}; its objects stay; check the "
            f"files, copy them to a folder that no pod mounts, and point the link {link} there"
        )
        return Read(ManifestFile("", error=shown(message)))

    async def _writer_behind_link(self, name: str) -> str:
        """Say which workload may have written a linked file, and remember it. Return "" if none."""
        directory = self._config.manifests_dir.absolute()
        link = directory / name.partition("/")[0]
        if not await trio.to_thread.run_sync(os.path.islink, link, limiter=self._thread):
            return ""
        from edgek.sources.filedrop import exposure

        paths = [str(directory / name)]
        if self._projects is not None:
            paths += self._projects.definitions(name)
        return await exposure.writer(self._config, self._store, paths)

    def _lost_head(self, name: str) -> str:
        """For a file without a kustomization beside it: the one whose objects are still there."""
        if name in self._index and self._index[name].listed:
            return ""
        for head in (os.path.join(os.path.dirname(name), one) for one in KUSTOMIZATIONS):
            # Earlier releases wrote no UNSURE. They kept only what the rule keeps, or were unsure.
            last = self._index.get(head)
            if last and (last.hash or not all(map(self._committer.awaited(), last.objects))):
                return head
        return ""

    # --- one round ---------------------------------------------------------------------------

    async def _round(self) -> None:
        """Plan and carry out until nothing is left to do."""
        complaints: list[Complain] = []
        refusals: list[Complain] = []
        unfinished: list[Applied] = []
        failed = False
        for _ in range(STEPS_MAX):
            moved = await self._moved()
            identity = await self._listed_identity()
            if not identity:
                break
            planned = self._plan(identity, moved)
            complaints = [a for a in planned if isinstance(a, Complain)]
            todo = [a for a in planned if not isinstance(a, Complain)]
            for action in todo:
                if action.deletes and not self._watching.is_quiet():
                    continue  # the folder changed since the plan was made
                try:
                    unfinished += await self._carry_out(action, identity)
                except EdgekError as error:
                    if isinstance(error, Invalid) and self._awaits_a_deletion(action):
                        self._postponed[action.file] = self._hash(action.file)
                        self._again.discard(action.file)
                        continue
                    # Hosts that delete the same object often race, so a race is reported only if
                    # it repeats. A full disk and a full queue are temporary too.
                    race = isinstance(error, Conflict | NotFound)
                    failed = failed or race or error.retryable
                    if self._failures or not race:
                        refusals.append(self._refuse(action.file, error, race or error.retryable))
            if failed or not todo:
                break
        if unfinished:
            await self._committer.complete(unfinished)
        if not identity:
            return
        await self._note_drift()
        self._parsed.clear()
        if self._projects is not None:
            self._projects.release()
        self._retry(failed)
        if any(complaint.reason == MANIFEST_MOVED for complaint in complaints):
            self._watching.retry_in(MOVED_S)
        waiting = self._postponed or any(applied.held for applied in self._index.values())
        self._watching.retry_when_quiet(self._busy and bool(waiting))
        await self._report(complaints + refusals)

    async def _note_drift(self) -> None:
        """Record how objects differ from their files. A file that is not applied has to wait."""
        self._drift.due &= self._index.keys()
        for name in sorted(self._drift.due):
            applied = self._index[name]
            if not applied.hash or applied.hash != self._hash(name):
                continue
            self._drift.due.discard(name)
            if self._projects is not None and self._projects.is_head(name):
                found = await self._projects.rebuilt(name)
            else:
                found = await self._read(name, None)
            if found.seen is None or found.seen.hash != applied.hash:
                continue  # It is being saved, which ends the drift.
            lines = await self._drift.lines(applied, found.manifests, self._elsewhere)
            if lines != applied.drift:
                self._index[name] = evolve(applied, drift=lines)
                if not await self._committer.complete([self._index[name]]):
                    self._drift.due.add(name)
                    self._watching.retry_in(RETRY_MAX_S)

    def _awaits_a_deletion(self, action: Apply | Delete) -> bool:
        """Return whether a renamed object may need the old one's port, address or data.

        The file is then tried again together with that deletion, before any error is reported."""
        return self._busy and any(
            key.kind in (Service.KIND, "Deployment") for key, _ in action.held
        )

    async def _moved(self) -> dict[str, str]:
        """Where in a subfolder the missing files are. A record without a hash is past that."""
        moved, config, folders = {}, self._config, [*self._watching.listing.folders]
        for name, applied in self._index.items() if folders else ():
            if applied.hash and self._seen.get(name) is None:
                where = config.manifests_dir, folders, name, applied.hash, config.body_bytes_max
                moved[name] = await trio.to_thread.run_sync(reading.find_moved, *where)
        return moved

    def _origin(self, name: str) -> core.FileOrigin:
        folders = sorted({"", os.path.dirname(name)})
        births = tuple(self._watching.listing.births.get(folder, 0) for folder in folders)
        is_compose = self._projects is not None and self._projects.is_compose(name)
        return core.FileOrigin(
            self._store.node_id, births, release=__version__ if is_compose else ""
        )

    def _plan(self, identity: str, moved: dict[str, str]) -> list[core.Action]:
        before = self._elsewhere
        self._index, self._elsewhere = self._committer.index()
        self._again |= core.outlasting(self._index, before, self._elsewhere)
        self._seen = {n: s for n, s in self._seen.items() if s is not None or n in self._index}
        self._busy = not self._watching.is_quiet()
        if not self._busy:
            self._again |= {n for n, h in self._postponed.items() if self._hash(n) == h}
            self._postponed.clear()
        due = self._watching.due()
        self._kept, awaited = set(), self._rule()
        return core.plan(
            # What is due has changed since it was seen: nothing is known of it.
            {name: file for name, file in self._seen.items() if name not in due},
            self._index,
            identity,
            again=self._again,
            settled=self._refused | self._postponed,
            elsewhere=self._elsewhere,
            pending=bool(due or (self._projects and self._projects.take_over(self._index))),
            busy=self._busy,
            linked=self._watching.listing.linked,
            is_kept=lambda key: awaited(key) and self._note_kept(key),
            origin=self._origin,
            exists=self._store.get,
            moved=moved,
        )

    def _note_kept(self, key: ObjectKey) -> bool:
        self._kept.add(key)
        presence = self._cache.snapshot.presence
        if presence.back or presence.unheard:  # These can end without a change of any object.
            self._watching.retry_in(BACK_S)
        return True

    async def _listed_identity(self) -> str:
        """The directory's identity if it is still the one that was listed, else ""."""
        try:
            status = await trio.Path(self._config.manifests_dir).stat()
        except OSError:
            status = None
        identity = self._watching.identity
        if status is not None and identity == identity_of(status):
            return identity
        if identity:
            self._watching.start_over()
        return ""

    async def _carry_out(self, action: Apply | Delete, identity: str) -> list[Applied]:
        """Returns the file's record if it still lacks the uids of new objects."""
        name, origin = action.file, self._origin(action.file)
        WRITER.set(FILE + shown(name))
        if isinstance(action, Delete):
            left = await self._committer.remove(self._index[name], action, origin)
            self._index.pop(name)
            if left is not None:
                self._index[name] = left
            self._report_applied(name, len(left.listed) if left else 0, 0, len(action.deletes))
            return []
        manifests = await self._manifests(name)
        own_files = await self._own_files(name)
        before, digest = self._index.get(name), self._hash(name)
        there = {m.key for m in manifests if m.key in self._elsewhere and self._store.get(m.key)}
        location = core.location(name, identity, self._watching.listing.linked)
        applied, changed = await self._committer.apply(
            name, digest, location, manifests, action.deletes, action.held, own_files, origin
        )
        self._index[name] = applied
        self._again.discard(name)
        self._report_applied(name, len(manifests), len(changed), len(action.deletes))
        if self._projects is not None and any(key.kind == pruning.CLAIM for key in changed):
            self._parsed.clear()  # A project that was built before may name the same volume.
            self._projects.release()
        self._report_contested(name, [k for k in changed if k in there])
        await self._writer_behind_link(name)  # The file's own pods may write as they are deleted.
        return [applied] if before is None or applied.objects != before.objects else []

    async def _own_files(self, name: str) -> tuple[ProjectRecord, ...]:
        """Return the record of a Compose project's files, unless a pod may have written them.

        `_guarded` does not stop an edit that leaves the project's objects as they are."""
        if self._projects is None:
            return ()
        own_files = self._projects.records(name, self._hash(name))
        if not own_files:
            return ()
        from edgek.sources.filedrop import exposure

        writer = await exposure.writer(self._config, self._store, self._projects.definitions(name))
        return () if writer else own_files

    async def _manifests(self, name: str) -> tuple[Manifest, ...]:
        parsed = self._parsed.pop(name, None)
        if parsed is not None:
            return parsed
        found = await self._read(name, None)
        if found.seen is None or found.seen.hash != self._hash(name):
            self._watching.look_at(name, SETTLE_S)
            raise Unavailable(f"apply {name}: it is being changed")
        return found.manifests

    def _refuse(self, name: str, error: EdgekError, passing: bool) -> Complain:
        if passing:
            return Complain(name, MANIFEST_PENDING, f"{name}: {error}")
        self._refused[name] = self._hash(name)
        self._again.discard(name)
        if error.reason == data_switch.REASON:
            return Complain(name, error.reason, f"{name}: {error}", error.facts)
        return Complain(name, "ManifestRefused", str(error))

    def _retry(self, failed: bool) -> None:
        self._failures = self._failures + 1 if failed else 0
        if failed:
            self._watching.retry_in(backoff_s(self._failures, RETRY_S, RETRY_MAX_S))

    # --- reporting ---------------------------------------------------------------------------

    def _on_listed(self, ignored: list[str], folders: list[str]) -> None:
        """Files beyond the limit are not read. What they applied earlier stays."""
        for name in ignored:
            if name in self._index:
                message = f"{name}: beyond the first {core.FILES_MAX} manifests"
                self._seen[name] = ManifestFile("", error=message)
        if ignored:
            message = (
                f"{len(ignored)} manifests beyond the first {core.FILES_MAX} by name are not "
                f"read (first: {ignored[0]})"
            )
            self._complain(Complain(THE_DIRECTORY, "ManifestLimit", message))
        elif folders := [f for f in folders if not (self._projects and self._projects.uses(f))]:
            message = (
                f"{counted(len(folders), 'folder')} not read (first: {shown(folders[0])}): "
                f"only files directly in {self._config.manifests_dir}, or in a folder "
                "that is linked into it, are applied"
            )
            self._complain(Complain(THE_DIRECTORY, "ManifestFoldersIgnored", message))
        else:
            self._complaints.pop(THE_DIRECTORY, None)

    async def _on_unlisted(self, error: OSError) -> None:
        kept = sum(len(applied.objects) for applied in self._index.values())
        message = (
            f"list {self._config.manifests_dir}: {error.strerror or error}; "
            f"what was applied from it stays ({counted(kept, 'object')})"
        )
        self._complain(Complain(THE_DIRECTORY, "ManifestsUnavailable", message))
        await self._publish()

    async def _report(self, complaints: list[Complain]) -> None:
        """Reports new problems and forgets those that are solved."""
        self._refused = {n: h for n, h in self._refused.items() if self._hash(n) == h}
        keep = {THE_DIRECTORY, *self._refused, *(c.file for c in complaints)}
        self._complaints = {n: c for n, c in self._complaints.items() if n in keep}
        for complaint in complaints:
            self._complain(complaint)
        await self._publish()

    async def _publish(self) -> None:
        if self._registry is not None:
            self._registry.report_manifests(health(self._complaints.values()))
        events, self._events = self._events, []
        if events:
            try:
                await self._store.commit(events)
            except EdgekError as error:
                log.warning("filedrop.events_lost count=%d cause=%s", len(events), error)

    def _complain(self, complaint: Complain) -> None:
        complaint = evolve(complaint, message=_clean(complaint.message))
        if self._complaints.get(complaint.file) == complaint:
            return
        self._complaints[complaint.file] = complaint
        log.warning("filedrop.refused reason=%s %s", complaint.reason, complaint.message)
        self._notice("Warning", complaint.reason, complaint.message)

    def _report_applied(self, name: str, objects: int, changed: int, deleted: int) -> None:
        many = counted(objects, "object")
        message = f"{shown(name)}: {many} applied, {changed} changed, {deleted} deleted"
        log.info("filedrop.applied %s", message)
        if changed or deleted:
            self._notice("Normal", "ManifestApplied", message)

    def _report_contested(self, name: str, keys: list[ObjectKey]) -> None:
        """Warns that this file changed objects that another node's file also lists."""
        if not keys:
            return
        more = f" and {counted(len(keys) - 1, 'more object')}" if len(keys) > 1 else ""
        other = next(iter(self._elsewhere[keys[0]].values()))
        message = (
            f"{shown(name)}: it changed {keys[0]}{more}, which {shown(other)} "
            "also defines; the last one applied wins, so make the files equal or remove one"
        )
        log.warning("filedrop.contested %s", message)
        self._notice("Warning", "ManifestContested", message)

    def _notice(self, type_: str, reason: str, message: str) -> None:
        """Queues an Event about this node, if its Node object exists yet."""
        doc = self._store.get(ObjectKey(Node.KIND, "", self._config.node_name))
        if doc is None:
            return
        notice = Notice(structure_lenient(doc), type_, reason, message)
        event = self._recorder.record(notice, "filedrop", time.time(), trio.current_time())
        if event is not None:
            self._events.append(event)

    def _deleted(self, key: ObjectKey, uid: str) -> bool:
        return self._store.tombstoned(uid) or self._store.is_deleted(key)

    def _hash(self, name: str) -> str:
        seen = self._seen.get(name)
        return seen.hash if seen is not None else ""


def _clean(message: str) -> str:
    """Escapes terminal codes and other unprintable characters."""
    return "".join(c if c.isprintable() or c == "\n" else repr(c)[1:-1] for c in message)


async def run(
    config: Config,
    store: Store,
    cache: Cache,
    registry: HealthRegistry | None = None,
    images: Images | None = None,
    *,
    task_status: trio.TaskStatus[FileDrop] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Runs until cancelled."""
    await FileDrop(config, store, cache, registry, images).run(task_status=task_status)
