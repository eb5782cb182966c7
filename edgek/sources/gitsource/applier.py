"""Writes a commit's objects, its deletions and its record in one transaction, and finds drift.

A record has the file drop's format, so neither deletes what the other lists. Each apply replaces
the record with one of a new name. If two nodes have both acted as the home node, both records
therefore survive. Their objects are then taken together, and the newest commit is applied again.

Replicas that an autoscaler sets or the manifest omits are no drift. Nor are added labels and
annotations, a `rollout restart`, or a Job that its TTL has removed, which runs again only when the
objects of its own file change. A GitSource that is created again or restored knows its objects by
their annotation, and leaves those that have left the repository meanwhile. After a restart or a
takeover, drift is found only once a good commit has been fetched.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Mapping
from functools import cached_property
from hashlib import blake2b

from edgek import __version__
from edgek.api.codec import unstructure_part
from edgek.api.document import Document
from edgek.api.kinds.gitsource import CREATOR, GitSource
from edgek.api.manifest import Manifest
from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.stored.project_record import ProjectRecord
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Apply, Delete, Store, Write
from edgek.config import Config
from edgek.controllers.admission import gate
from edgek.controllers.admission.reserved import RECORDS_NAMESPACE
from edgek.controllers.partition import home
from edgek.controllers.runtime.writes import controller_of
from edgek.errors import Conflict, Invalid
from edgek.sources.difference import FIXED, difference
from edgek.sources.filedrop import core, records
from edgek.sources.filedrop.commits import Committer
from edgek.sources.filedrop.reading import shown
from edgek.sources.gitsource import marks
from edgek.sources.process import file_of
from edgek.util.classes import evolve, field, frozen
from edgek.util.tasks.timeslice import TimeSlice

ADOPTED = "-"  # In place of a uid: the object existed before, so it is never deleted.
Changes = dict[str, list[str]]  # a phrase for each object, by the reason of their Event


@frozen(slots=False)
class Commit:
    id: str
    digest: str  # of everything that decides what is applied
    manifests: Mapping[ObjectKey, Manifest]
    warnings: tuple[str, ...]
    path: str  # as in the spec
    units: Mapping[str, list[str]]  # as in `Built`
    own_files: tuple[ProjectRecord, ...] = ()  # of its Compose projects
    held: Mapping[str, str] = field(factory=dict)  # as `held_projects.find` returns them

    def is_held(self, doc: Document) -> bool:
        return project_of(doc) in self.held

    @cached_property
    def expiring(self) -> dict[ObjectKey, str]:
        """For each Job with a TTL, its line in the record: its key and a digest of its file."""
        jobs = {key: file_of(m) for key, m in self.manifests.items() if _expires(m)}
        digests = {file: blake2b(digest_size=16) for file in jobs.values()}
        for manifest in self.manifests.values() if jobs else ():
            if digest := digests.get(file_of(manifest)):
                digest.update(json.dumps(manifest.doc, default=str).encode())
        return {key: f"{key}\t{digests[file].hexdigest()}" for key, file in jobs.items()}


def project_of(doc: Document) -> str:
    """Return the Compose project that an object belongs to, or ""."""
    return str((doc["metadata"].get("labels") or {}).get(COMPOSE_PROJECT, ""))


def _expires(manifest: Manifest) -> bool:
    return "ttlSecondsAfterFinished" in manifest.doc.get("spec", {})


class Applier:
    """It is made for one step of one GitSource, and reads the records at its start."""

    def __init__(self, config: Config, store: Store, cache: Cache, source: GitSource) -> None:
        self._config, self._store, self._cache, self._source = config, store, cache, source
        self._committer = Committer(config, store, cache)
        self.elsewhere: dict[ObjectKey, str] = {}  # the file or GitSource that lists it too
        self.applied, self.commit = core.Applied(str(source.key), "", source.metadata.uid or ""), ""
        self._records: dict[ObjectKey, core.Applied] = {}
        self._projects = ""  # JSON: the path, and the parts of each kustomization
        self._expiring: set[str] = set()  # the lines of `Commit.expiring` that have been applied
        self.held_projects: dict[str, str] = {}  # as in `Commit.held`
        self.is_of_another_release = False  # It may read a Compose project differently.
        for doc in store.list("ConfigMap", RECORDS_NAMESPACE).docs:
            node, one = records.parse(doc) or ("", None)
            if one is not None and one.directory == self.applied.directory:
                key = ObjectKey("ConfigMap", RECORDS_NAMESPACE, doc["metadata"]["name"])
                self._records[key], self.applied, self.commit = one, one, doc["data"]["commit"]
                self._projects = doc["data"].get("kustomizations", "")
                self._expiring.update(doc["data"].get("expiring", "").splitlines())
                self.held_projects |= json.loads(doc["data"].get("heldProjects", "{}"))
                self.is_of_another_release |= one.origin.release != __version__
            elif one is not None and not (node and store.is_deleted(ObjectKey("Member", "", node))):
                self.elsewhere |= dict.fromkeys(one.listed, one.file)
        # A crash may have left out a uid, and an object that two nodes created may have a new one.
        forked = len(self._records) > 1
        created = {
            key: now
            for one in self._records.values()
            for key, uid in one.objects.items()
            if (now := self._uid(key)) and (uid in ("", now) or (forked and uid != ADOPTED))
        }
        self.listed, digest = self.applied.listed, "" if forked else self.applied.hash
        # Its objects are those that this GitSource created and that still exist.
        self.applied = evolve(self.applied, objects=created, hash=digest)

    def check_parts(self, commit: Commit) -> None:
        """Raises Invalid if the commit would apply the parts of a kustomization that it lacks."""
        path, units = json.loads(self._projects) if self._projects else ("", {})
        for folder in sorted(units.keys() - commit.units.keys()) if path == commit.path else ():
            if raw := min(commit.units.keys() & units[folder], default=""):
                raise Invalid(
                    f"the kustomization in {folder}/ is gone, but its part {raw} is still there; "
                    "put it back, remove its parts too, or rename them to apply them as they are"
                )

    async def apply(self, commit: Commit, only: Collection[ObjectKey] | None = None) -> Changes:
        """Applies the commit, or `only` some of its objects again, and deletes what may go now.
        Returns what became of the objects that have left the repository.

        Raises as `Committer.apply` does. Nothing has changed then."""
        before, wanted = self.applied, commit.manifests
        arriving = [m for m in wanted.values() if not commit.is_held(m.doc)]
        (action,) = core.plan(
            {before.file: core.ManifestFile(commit.digest, tuple(wanted))},
            {before.file: before},
            before.directory,
            again={before.file},
            is_kept=self._awaited(wanted, commit.held, arriving if only is None else ()),
        )
        assert isinstance(action, core.Apply)  # A source has fewer objects than the plan's limit.
        # The record of an earlier release omits kustomizations or Jobs, so it is written again.
        is_noted = self._projects or not any(commit.units.values())
        is_noted = is_noted and self._expiring.issuperset(commit.expiring.values())
        is_noted = is_noted and not (self.is_of_another_release and commit.own_files)
        is_noted = is_noted and self.held_projects == commit.held
        if only is not None and not only and not action.deletes and is_noted:
            return {}
        if only is None:
            self._committer.refuse_second_writer(before.file, arriving, action.deletes)
        manifests = tuple(m for m in arriving if only is None or m.key in only)
        manifests = tuple(m for m in manifests if not self._is_left_alone(m))
        due = await self._hooks_due(commit, bool(action.deletes))
        done = {k for k, line in commit.expiring.items() if line in self._expiring and k not in due}
        manifests = tuple(m for m in manifests if m.key not in done or self._uid(m.key))
        replaced = tuple([(m.key, u) for m in manifests if (u := await self._to_replace(m, due))])
        going = (*action.deletes, *replaced)
        admitted = await self._committer.admitted(before.file, manifests, going)
        switches = self._committer.accepted_switches(manifests)
        if not home.may_act(self._source, self._cache.snapshot, me := self._config.node_name):
            raise Conflict(f"apply {before.file}: it has changed, or this node may not decide")
        new = {m.key for m in manifests if not self._uid(m.key)} | dict(replaced).keys()
        objects = {k: "" if k in new else before.objects.get(k) or self._claim(k) for k in wanted}
        admitted = [w if objects[w.key] == ADOPTED else self._marked(w) for w in admitted]
        objects |= action.held
        held = frozenset(key for key, _ in action.held)
        origin = core.FileOrigin(release=__version__)
        after = core.Applied(before.file, commit.digest, before.directory, objects, held, origin)
        key = records.key_of(me, f"{before.directory} {commit.digest} {sorted(self._records)}")
        writes = [*self._committer.deletes(action.deletes, replaced), *admitted]
        writes += [*map(Delete, self._records), self._record(key, after, commit)]
        if only is None:  # A repair records nothing, since it may follow a mere upgrade.
            own_files = [evolve(record, folder="") for record in commit.own_files]
            own_files = [record for record in own_files if record.project not in commit.held]
            writes += self._committer.project_records(before.file, own_files)
            writes += self._committer.histories(writes) if own_files else []
        await gate.commit(self._store, self._cache, writes)
        await self._committer.conclude_switches(switches)
        if new:
            after = evolve(after, objects=objects | {k: self._uid(k) for k in new})
            await self._store.commit([self._record(key, after, commit)])
        left = (k for k in self.listed if k not in wanted and k not in before.objects)
        return {
            "Deleted": [f"{k} has left the repository" for k, _ in action.deletes],
            "Replaced": [f"{k} runs again as a new Job" for k, _ in replaced],
            "NotDeleted": [f"{k} was not created by this GitSource" for k in left if self._uid(k)],
        }

    def _is_left_alone(self, manifest: Manifest) -> bool:
        return bool(marks.left_alone(manifest.obj, self._cache.snapshot.find(manifest.key)))

    async def _hooks_due(self, commit: Commit, deletes: bool) -> Collection[ObjectKey]:
        """The hooks that run again because the commit is new and changes something. They are
        written with the record that names the commit, so it is never new twice."""
        if commit.id == self.commit or not self.applied.hash:  # There is no record, or two.
            return ()
        find, turn = self._cache.snapshot.find, TimeSlice()
        due = [key for key, m in commit.manifests.items() if marks.is_due_again(m.obj, find(key))]
        for manifest in commit.manifests.values() if due else ():
            if deletes or (not commit.is_held(manifest.doc) and await self.drift(manifest)):
                return due
            await turn.rest()
        return ()

    async def _to_replace(self, manifest: Manifest, due: Collection[ObjectKey]) -> str:
        """The uid of the stored object if a new one must and may take its place, or ""."""
        old = self._store.get(manifest.key) if marks.is_replaceable(manifest.obj) else None
        if old is None or old["metadata"].get("finalizers"):  # A deletion would not remove it.
            return ""
        is_needed = manifest.key in due or await self.drift(manifest) == FIXED
        return old["metadata"]["uid"] if is_needed else ""

    def _awaited(
        self,
        listed: Collection[ObjectKey],
        held_projects: Collection[str],
        arriving: Collection[Manifest] = (),
    ) -> Callable[[ObjectKey], str]:
        """As `Committer.awaited`, with the reasons that only a GitSource has."""
        if not self._source.spec.prune:
            return lambda _: "spec.prune is true"
        rule, others = self._committer.awaited(listed, arriving), self.elsewhere

        def until(key: ObjectKey) -> str:
            doc = self._store.get(key)
            if doc is not None and project_of(doc) in held_projects:
                return "its project is applied again"
            return f"it has also left {others[key]}" if key in others else rule(key)

        return until

    def kept(self) -> list[str]:
        there = sorted(self.applied.held & self.applied.objects.keys())
        reasons = zip(
            there, map(self._awaited(self.listed, self.held_projects), there), strict=True
        )
        return [f"{key} is kept until {reason}" for key, reason in reasons if reason]

    async def drift(self, manifest: Manifest) -> str:
        """How the stored object differs from what applying the manifest would make of it, or ""."""
        if self._is_left_alone(manifest):
            return ""
        old = self._store.get(manifest.key)
        if old is None or old["metadata"].get("deletionTimestamp"):
            return "" if _expires(manifest) else "was deleted"
        return await difference(manifest, old, self._store, self._config, self._cache)

    def _record(self, key: ObjectKey, applied: core.Applied, commit: Commit) -> Write:
        doc = records.document("", applied)
        owner = unstructure_part(controller_of(self._source))
        doc["metadata"] |= {"name": key.name, "ownerReferences": [owner]}
        lines = "".join(f"\n{k}\t{shown(file_of(m))}" for k, m in commit.manifests.items())
        projects = json.dumps([commit.path, {unit: p for unit, p in commit.units.items() if p}])
        doc["data"] |= {"commit": commit.id, "files": lines, "kustomizations": projects}
        doc["data"]["expiring"] = "\n".join(commit.expiring.values())
        if commit.held:
            doc["data"]["heldProjects"] = json.dumps(commit.held)
        return Apply(key, doc)

    def _marked(self, write: Write) -> Write:
        assert isinstance(write, Apply)
        meta = write.doc["metadata"]
        noted = {**meta.get("annotations", {}), CREATOR: self._source.key.name}
        return Apply(write.key, {**write.doc, "metadata": {**meta, "annotations": noted}})

    def _claim(self, key: ObjectKey) -> str:
        """A record ends with its GitSource and is not restored from a backup, unlike the mark."""
        doc = self._store.get(key) or {"metadata": {}}
        is_own = doc["metadata"].get("annotations", {}).get(CREATOR) == self._source.key.name
        return self._uid(key) if is_own else ADOPTED

    def _uid(self, key: ObjectKey) -> str:
        doc = self._store.get(key)
        return str(doc["metadata"]["uid"]) if doc is not None else ""
