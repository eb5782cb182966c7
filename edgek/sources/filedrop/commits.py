"""Admits and writes one file in one transaction: its objects, its deletions and its record.

Others may write between the read and the commit. Each deletion names a uid, so such a race gives an
error that the caller retries, and never deletes the wrong object.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING

from attrs import evolve

from edgek.api.cluster import Member
from edgek.api.codec import structure_lenient, unstructure
from edgek.api.document import Document
from edgek.api.manifest import Manifest
from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.relations import config_references, pruning
from edgek.api.stored.project_record import ProjectRecord
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Apply, Create, Delete, Replace, Store, Write
from edgek.config import Config
from edgek.controllers.admission import gate
from edgek.controllers.admission.batch import Batch
from edgek.controllers.admission.request import field_errors
from edgek.controllers.admission.reserved import RECORDS_NAMESPACE, is_ensured
from edgek.controllers.lifecycle.namespace import content_kinds
from edgek.controllers.runtime import writes
from edgek.errors import Conflict, EdgekError, FieldError, Invalid, Unavailable
from edgek.sources.filedrop import core, records
from edgek.sources.filedrop.core import Applied, Elsewhere, FileOrigin, Keyed
from edgek.sources.filedrop.reading import ERRORS_SHOWN_MAX, shown
from edgek.util.tasks.timeslice import TimeSlice

if TYPE_CHECKING:
    from edgek.sources.data_switch import Accepted

log = logging.getLogger(__name__)


class Committer:
    def __init__(self, config: Config, store: Store, cache: Cache) -> None:
        self._config = config
        self._store = store
        self._cache = cache
        self._node = config.node_name

    def index(self) -> tuple[dict[str, Applied], Elsewhere]:
        """This node's records by file name, and the objects that other nodes' files list."""
        docs = self._store.list("ConfigMap", RECORDS_NAMESPACE).docs
        index, elsewhere = records.split(docs, self._node, self._removed)
        return {name: self._complete(applied) for name, applied in index.items()}, elsewhere

    def _removed(self, node: str) -> bool:
        return self._store.is_deleted(ObjectKey(Member.KIND, "", node))

    async def apply(
        self,
        name: str,
        hash_: str,
        directory: str,
        manifests: tuple[Manifest, ...],
        deletes: Keyed,
        held: Keyed,
        own_files: Collection[ProjectRecord] = (),
        origin: FileOrigin = FileOrigin(),  # noqa: B008
    ) -> tuple[Applied, tuple[ObjectKey, ...]]:
        """Applies a file. Returns its record and the keys of the objects that changed. The stored
        record lacks the uids of new objects until `complete` is called.

        Raises Invalid with every error, Unavailable while one of the objects is terminating,
        Unanswered, or the store's errors. Nothing has changed then.
        """
        used = self._used_by(manifests, deletes)
        held = (*held, *used)
        deletes = tuple(each for each in deletes if each not in used)
        self.refuse_second_writer(name, manifests, deletes)
        admitted = await self.admitted(name, manifests, deletes)
        switches = self.accepted_switches(manifests)
        keys = [write.key for write in admitted]
        objects = {**{key: self._uid(key) for key in keys}, **dict(held)}
        applied = Applied(name, hash_, directory, objects, frozenset(dict(held)), origin)
        # Deletions come first, so that a renamed Service can reuse its address and ports.
        going = self.deletes(deletes)
        writes = [*going, *admitted, self._record(applied)]
        writes += self.project_records(author_of(name, self._node), own_files)
        writes += self.histories(writes) if own_files else []
        done = await gate.commit(self._store, self._cache, writes)
        await self.conclude_switches(switches)
        now = dict(zip(keys, done[len(going) :], strict=False))
        complete = {key: uid or now[key].doc["metadata"]["uid"] for key, uid in objects.items()}
        changed = tuple(key for key, written in now.items() if written.changed)
        return evolve(applied, objects=complete), changed

    def _used_by(self, manifests: Collection[Manifest], deletes: Keyed) -> Keyed:
        """Return the ConfigMaps and Secrets among `deletes` that the arriving objects use."""
        awaited = self.awaited(arriving=manifests)
        values = (each for each in deletes if each[0].kind in ("ConfigMap", "Secret"))
        return tuple((key, uid) for key, uid in values if awaited(key))

    def refuse_second_writer(
        self, name: str, manifests: Collection[Manifest], deletes: Keyed
    ) -> None:
        """Raise Invalid if a renamed Compose service would run beside its old Deployment."""
        created = [
            manifest
            for manifest in manifests
            if _is_compose_service(manifest.doc) and self._store.get(manifest.key) is None
        ]
        if not created:
            return
        from edgek.projects.compose.data import changes

        handled = {manifest.key for manifest in manifests} | dict(deletes).keys()
        staying = []
        for doc in filter(_is_compose_service, self._store.list("Deployment").docs):
            meta = doc["metadata"]
            key = ObjectKey("Deployment", meta["namespace"], meta["name"])
            if key not in handled and not meta.get("deletionTimestamp"):
                staying.append(doc)
        for manifest in created:
            danger = changes.second_writer(staying, [unstructure(manifest.obj)])
            if danger:
                error = _placed(FieldError("", danger.message, danger.hint), name, manifest)
                raise Invalid(str(error), (error,))

    def accepted_switches(self, manifests: Collection[Manifest]) -> Sequence[Accepted]:
        """Raise Unanswered if a Compose service would leave its data without a person's word."""
        projects = {m.key.namespace for m in manifests if COMPOSE_SERVICE in m.obj.metadata.labels}
        if not projects:
            return ()
        from edgek.sources import data_switch

        return data_switch.check(self._store, manifests, projects)

    async def conclude_switches(self, accepted: Sequence[Accepted]) -> None:
        """Use up the answers of `accepted_switches`, after the commit."""
        if accepted:
            from edgek.sources import data_switch

            await data_switch.conclude(self._store, accepted, time.time())

    def project_records(self, author: str, own_files: Collection[ProjectRecord]) -> list[Write]:
        """Return the writes that record Compose projects' own files, and log what is left out."""
        if not own_files:
            return []
        from edgek.controllers.admission.project_records import Recorder

        def warn(message: str) -> None:
            log.warning("filedrop.warning file=%s %s", author, message)

        return Recorder(self._cache.snapshot, self._config, author, warn).writes(own_files)

    def histories(self, applied: Sequence[Write]) -> list[Write]:
        """Return the writes for the histories of the Compose projects that these writes apply."""
        from edgek.projects.updates.triggers import on_apply

        added = on_apply.writes(applied, self._cache.snapshot, self._config, by_hand=False)
        # The cache may not have the previous apply yet.
        return [w for w in added if not (isinstance(w, Create) and self._store.get(w.key))]

    async def remove(
        self, before: Applied, removal: core.Delete, origin: FileOrigin
    ) -> Applied | None:
        """Deletes a file's objects. Returns what remains of its record, if anything."""
        changes = self.deletes(removal.deletes)
        left = _left(evolve(before, origin=origin), removal)
        if left is not None:
            changes.append(self._record(left))
        else:
            changes.append(Delete(records.key_of(self._node, before.file)))
        await self._store.commit(changes)
        return left

    async def complete(self, applied: list[Applied]) -> bool:
        """Rewrites records with the uids of new objects. If this fails, `index` fills them in.
        Returns whether it succeeded.

        A record of an earlier release is left as it is, since its last write is its origin."""
        try:
            if changes := [self._record(a) for a in applied if a.origin.births]:
                await self._store.commit(changes)
        except EdgekError as error:
            log.warning("filedrop.record_incomplete files=%d cause=%s", len(applied), error)
            return False
        return True

    async def admitted(
        self, name: str, manifests: tuple[Manifest, ...], deletes: Keyed
    ) -> list[Write]:
        """An object that is also among `deletes` is admitted as a new one."""
        going = dict(deletes)
        errors: list[FieldError] = []
        admitted: list[Write] = []
        documents, deleting = (m.doc for m in manifests), (uid for _, uid in deletes)
        batch = Batch(self._store, self._config, self._cache, documents, deleting, from_file=True)
        terminating: list[ObjectKey] = []
        turn = TimeSlice()
        for manifest in sorted(manifests, key=lambda m: m.key.kind != "Namespace"):
            key = manifest.key
            old = None if key in going else self._store.get(key)
            if old is not None and old["metadata"].get("deletionTimestamp"):
                terminating.append(key)
            elif ObjectKey("Namespace", "", key.namespace) not in terminating:
                try:
                    doc = await batch.admit(manifest.doc, old, apply=True, validated=manifest.obj)
                    admitted.append(Apply(key, doc))
                except EdgekError as error:
                    errors += [_placed(e, name, manifest) for e in field_errors(error)]
            await turn.rest()
        if errors:
            raise Invalid("\n".join(map(str, errors[:ERRORS_SHOWN_MAX])), tuple(errors))
        if terminating:
            raise Unavailable(
                f"{terminating[0]} is being deleted; the file is applied once it is gone"
            )
        for warning in batch.warnings:
            log.warning("filedrop.warning file=%s %s", shown(name), warning)
        return admitted

    def deletes(self, keyed: Keyed, replaced: Keyed = ()) -> list[Write]:
        """Deletions for the objects that still have these uids and are not terminating. Nothing
        keeps one that is `replaced`.

        Raises as the admission chain does.
        """
        found: list[Write] = []
        owners, awaited = set[str](), self.awaited()
        batch = Batch(self._store, self._config, self._cache)
        for key, uid in (*keyed, *replaced):
            doc = self._store.get(key)
            meta = doc["metadata"] if doc is not None else {}
            lives = bool(uid) and meta.get("uid") == uid and not meta.get("deletionTimestamp")
            if doc is not None and lives and not is_ensured(key):
                batch.admit_delete(doc)
                if (key, uid) not in replaced and (until := awaited(key)):
                    raise Conflict(f"delete {key}: it is now kept until {until}")
                # The deletion of a claim fails if the claim is bound before the commit.
                unchanged = key.kind == pruning.CLAIM
                found.append(writes.delete(structure_lenient(doc), expected=unchanged))
                owners |= {uid} if key.kind != "Pod" else set()
        going = {write.key for write in found}
        return [*(w for w in self._disown(owners) if w.key not in going), *found]

    def awaited(
        self, listed: Iterable[ObjectKey] = (), arriving: Collection[Manifest] = ()
    ) -> Callable[[ObjectKey], str]:
        """A function that completes "It is kept until ..." as things are now, or returns "" if the
        object may be deleted. The `listed` objects count as content of their Namespaces. Those
        `arriving` in the same commit count as users of ConfigMaps and Secrets."""
        store, presence = self._store, self._cache.snapshot.presence
        filled = {key.namespace for key in listed}

        def is_empty(name: str) -> bool:
            stored = (store.list(cls.KIND, name, limit=1).docs for cls in content_kinds())
            return name not in filled and not any(stored)

        def docs(kind: str, namespace: str) -> list[Document]:
            users = arriving if kind in config_references.USERS else ()
            new = (m for m in users if m.key.kind == kind and namespace in ("", m.key.namespace))
            return [*store.list(kind, namespace).docs, *(unstructure(m.obj) for m in new)]

        behind = {*presence.away, *presence.back}
        cluster = pruning.PruningView(
            docs, is_empty=is_empty, behind=behind, unheard=presence.unheard
        )

        def until(key: ObjectKey) -> str:
            doc = None if is_ensured(key) else store.get(key)
            return kept.until if doc and (kept := pruning.why_kept(doc, cluster)) else ""

        return until

    def _disown(self, uids: set[str]) -> Iterator[Write]:
        """Writes that keep deleted owners, such as a StatefulSet, from taking claims along."""
        for claim in self._store.list(pruning.CLAIM).docs if uids else ():
            meta, refs = claim["metadata"], claim["metadata"].get("ownerReferences") or ()
            if len(others := [ref for ref in refs if ref["uid"] not in uids]) < len(refs):
                doc = {**claim, "metadata": {**meta, "ownerReferences": others}}
                yield Replace(structure_lenient(claim).key, doc, uid=meta["uid"], base=claim)

    def _record(self, applied: Applied) -> Write:
        key = records.key_of(self._node, applied.file)
        folder = shown(str(self._config.manifests_dir.absolute()))
        return Apply(key, records.document(self._node, applied, folder))

    def _complete(self, applied: Applied) -> Applied:
        """Fills in uids that a crash kept out of the record. Nothing could replace the objects
        while the agent was down. Also fills in the origin, which earlier releases did not note."""
        if not applied.origin.installation:
            stamp = self._store.last_write(records.key_of(self._node, applied.file))
            applied = evolve(applied, origin=FileOrigin(stamp.node, written_s=stamp.wall_ms / 1000))
        if "" not in applied.objects.values():
            return applied
        return evolve(
            applied, objects={k: uid or self._uid(k) for k, uid in applied.objects.items()}
        )

    def _uid(self, key: ObjectKey) -> str:
        doc = self._store.get(key)
        return str(doc["metadata"].get("uid") or "") if doc is not None else ""


def author_of(file: str, node: str) -> str:
    """Return the author that the record of a project's own files names for a file."""
    return f"{shown(file)} on {node}"


def _is_compose_service(doc: Document) -> bool:
    return doc["kind"] == "Deployment" and pruning.PROJECT in (doc["metadata"].get("labels") or {})


def _left(before: Applied, removal: core.Delete) -> Applied | None:
    held = frozenset(k for k, _ in removal.held)
    if not removal.gone:
        kept = {k: before.objects[k] for k in before.listed}
        return evolve(before, objects={**kept, **dict(removal.held)}, held=held)
    # Without its hash: the same file put back is a new one.
    hash_ = core.UNSURE if removal.unsure and before.hash else ""
    return (
        evolve(before, hash=hash_, objects=dict(removal.held), held=held, drift=())
        if held
        else None
    )


def _placed(error: FieldError, name: str, manifest: Manifest) -> FieldError:
    spot = manifest.positions(error.path)
    return evolve(error, file=getattr(spot, "file", name), line=spot[0], column=spot[1])
