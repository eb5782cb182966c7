"""One node's copies. The agent relays the workers' stream, and pauses the volume."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import trio
from attrs import evolve, fields_dict

from edgek.api.codec import structure_lenient, unstructure
from edgek.api.kinds.persistentvolume import CREATED, FROM_COPY, MOVED, PersistentVolume
from edgek.cluster.cache import claims
from edgek.controllers.claims import replicas
from edgek.controllers.runtime.writes import with_annotations
from edgek.controllers.storage import emptied, retention
from edgek.errors import BadRequest, Conflict, EdgekError, NotFound, PeerUnavailable, Unavailable
from edgek.network import pacing
from edgek.projects.wording import claim_title, is_of_compose
from edgek.storage.context import DIRECTORY, Context
from edgek.storage.copies import relay
from edgek.storage.copies.interface import (
    SNAPSHOT_PREFIX,
    TEMPORARY,
    Copy,
    Located,
    Pause,
    Progress,
    Stage,
)
from edgek.storage.copies.staged import StagedCopies, Unchanged
from edgek.storage.copies.workers import Workers
from edgek.storage.layout import checks, on_disk, records
from edgek.storage.local import room
from edgek.storage.local.directories import Directories, directory_of
from edgek.storage.worker import jobs, wire
from edgek.util.humanize import first_few

if TYPE_CHECKING:
    from edgek.storage.worker.folders import content_check

OFFER_TIMEOUT_S = 30.0
STARTING_S = 30.0  # for which an offer waits for a host that has just booted
_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9._-]{0,254}")

PrepareMove = Callable[[PersistentVolume, bool], Awaitable[None]]  # see `FolderRestore`


class NodeCopies:
    """Methods raise an EdgekError that names the cause and the remedy."""

    def __init__(
        self, context: Context, volumes: Directories, prepare_move: PrepareMove | None = None
    ) -> None:
        self._context = context
        self._prepare_move = prepare_move
        self._volumes = volumes
        self._me = context.config.node_name
        self._sending = set[tuple[str, str]]()  # by node and name
        self._receiving: dict[str, trio.CancelScope] = {}  # by name
        self._staged = StagedCopies(volumes)
        self.workers = Workers(context, volumes)
        self.serve_results: Callable[[wire.Message, str, relay.Connection], Awaitable[None]]

    async def send(
        self,
        volume: PersistentVolume,
        node: str,
        name: str,
        *,
        pause: Pause | None,
        verify: bool = False,
        bytes_per_s: int = 0,
        progress: Callable[[Progress], None] = lambda _: None,
        basis: str | None = None,
        left_out: Sequence[str] = (),
        folder: str = "",
        stage: Stage | None = None,
    ) -> Copy:
        """Copy a local volume to the replica or snapshot `name` on `node`. `node` may be this one,
        and reflinks are then used where the file system has them.

        Files are copied while the pods run, and the rest inside `pause`. With `verify`, files of
        the previous copy are compared by content too, and any difference after the last pass is an
        error. After a failure or a cancellation the previous copy is untouched, and the next call
        resumes. A source with a lower epoch than the receiver knows for the claim is a Conflict.

        A restore point's snapshot has a `basis`: the copy on this node with which it shares its
        unchanged files, or "" if there is none. Its caller has checked the room. It lacks the
        sub-folders in `left_out`. A copy that is meant for a `folder` of `node` goes to its disk.
        With `stage`, the previous copy stays in place until `switch`.
        """
        what = f"copy the volume {volume.metadata.name} to node {node}"
        if (claim := claims.claim_of(volume, self._context.snapshot)) and is_of_compose(claim):
            what = f"copy {claim_title(*claim.key[1:], self._context.snapshot)} to host {node}"
        if (node, _valid(name)) in self._sending:
            raise Conflict(f"{what}: {name} is already being sent", hint="wait until that ends")
        offer: dict[str, Any] = {
            "name": name,
            "claim_uid": volume.claim_uid(),
            "epoch": volume.epoch(),
            "class": claims.volume_class(volume, self._context.snapshot),
            "pauses": pause is not None,
            "verify": verify,
            "moved": volume.metadata.annotations.get(MOVED, ""),
            "version": wire.VERSION,
        }
        if folder:
            offer["folder"] = folder
        if stage:
            offer |= {"point": stage.point, "spec": stage.spec}
            offer["skips_unchanged"] = stage.skips_unchanged
        local = node == self._me
        node_pacer = pacing.Pacer() if local else pacing.of_node(self._context.config)
        pacer = node_pacer.limited(bytes_per_s)
        self._volumes.check_not_rewound(volume)
        self._sending.add((node, name))
        try:
            source = await self._volumes.source_of(volume)
            job = jobs.SEND(source=source, only=volume.only(), left_out=left_out)
            if left_out:
                offer["left_out"] = left_out
            target = (
                self._local_receiver(offer, volume, source, basis)
                if local
                else self.connect(offer, node)
            )
            check = partial(self._check_source, volume)
            async with target as receiver, await self.workers.start(job) as sender:
                record = await relay.send(
                    relay.Worker(sender), receiver, what, pause, pacer, progress, check
                )
        finally:
            self._sending.remove((node, name))
        return _copy(record)

    async def ask_to_prepare(self, successor: PersistentVolume, *, has_arrived: bool) -> None:
        """Have a move's target node prepare the folder for a new volume that is not stored yet."""
        node = successor.node()
        request = {
            "name": successor.metadata.annotations[FROM_COPY],
            "successor": unstructure(successor),
            "has_arrived": has_arrived,
        }
        if node == self._me:
            await self._prepare_folder(request)
            return
        async with self.connect(request, node) as target:
            await relay.await_done(target, f"prepare node {node}")

    async def _prepare_folder(self, request: Mapping[str, Any]) -> None:
        """Do what `ask_to_prepare` asks for. Like a transfer, it ends when its copy changes."""
        successor = structure_lenient(request["successor"])
        assert isinstance(successor, PersistentVolume)
        assert self._prepare_move is not None
        name = request["name"]
        self._interrupt(name)
        with trio.CancelScope() as scope:
            self._receiving[name] = scope
            await self._prepare_move(successor, request["has_arrived"])
        if scope.cancelled_caught:
            raise Conflict(f"use the copy {name}: it was removed or sent anew")

    async def switch(
        self, node: str, names: Sequence[str], point: str, unchanged: Sequence[Copy] = ()
    ) -> None:
        """Have another node commit the versions of these replicas that are staged for the restore
        point, after staging those that were `unchanged`. If this fails, that node has committed all
        of them or none."""
        skipped = {copy.name: {copy.same_as: copy.taken_at} for copy in unchanged}
        request = {"switch": names, "point": point, "unchanged": skipped}
        async with self.connect(request, node) as receiver:
            await relay.await_done(receiver, f"complete the copies on node {node}")

    async def _check_source(self, volume: PersistentVolume) -> None:
        """Raise Unavailable if a volume was taken away or rewound while it was being copied."""
        await self._volumes.ensure(with_annotations(volume, {CREATED: "true"}))
        self._volumes.check_not_rewound(volume)

    def freeze(
        self, volume: PersistentVolume, limit_s: float
    ) -> AbstractAsyncContextManager[object]:
        """Freeze the containers that mount the volume, start no others, and pause their probes.

        They thaw at the end of the block or after `limit_s`, even if the agent dies. The block
        raises Unavailable if they thawed before its end.
        """
        from edgek.storage.copies.freeze import freeze

        return freeze(self._context, volume, limit_s)

    def freeze_together(
        self, volumes: Sequence[PersistentVolume], limit_s: float
    ) -> AbstractAsyncContextManager[object]:
        """As `freeze`, for several local volumes of one namespace. Of a project with a history, it
        freezes all containers on this node."""
        from edgek.storage.copies.freeze import freeze_together

        return freeze_together(self._context, volumes, limit_s)

    @asynccontextmanager
    async def kept(self, names: Sequence[str]) -> AsyncIterator[None]:
        """Keep transfers from refreshing these replicas' copies during the block."""
        async with self._staged.kept(names):
            for name in names:
                self._interrupt(name)
            yield

    async def spec_of(self, name: str) -> Any:
        """Return the RestorePointSpec that is stored with a copy, as JSON data, or None."""
        stored = await self._staged.stored()
        record = stored.get(_directory_with(stored, name), {}).get(name)
        return record.get("spec") if record else None

    async def list(self) -> list[Copy]:
        """Return the complete replicas, snapshots and other copies on this node, by name."""
        stored = await self._staged.stored()
        complete = [copy for copies in stored.values() for copy in copies.values() if copy]
        return sorted(map(self._as_confirmed, complete), key=lambda copy: copy.name)

    async def located(self, directory: str = "") -> dict[str, Located]:
        """Return the complete copies by name, of one class directory or else of all."""
        if directory:
            stored = {directory: await self._volumes.disks.change("copies", directory)}
        else:
            stored = await self._staged.stored()
        return {
            name: Located(
                self._as_confirmed(record), f"{home}/{on_disk.COPIES}/{name}/{record['generation']}"
            )
            for home, copies in stored.items()
            for name, record in copies.items()
            if record
        }

    def _as_confirmed(self, record: Mapping[str, Any]) -> Copy:
        """Return a stored copy with the time of the last pass that found it up to date."""
        return _copy(on_disk.as_confirmed(record, self._confirmed(record["name"])))

    def _confirmed(self, name: str) -> dict[str, float]:
        return replicas.confirmed(name, self._me, self._context.snapshot)

    async def path(self, name: str) -> Path:
        """Return a replica's or snapshot's directory, valid until its renewal. Raises NotFound."""
        for directory, copies in (await self._staged.stored()).items():
            if record := copies.get(name):
                return Path(directory, on_disk.COPIES, name, str(record["generation"]), "data")
        raise self._not_found(name)

    async def damage(self, name: str, shown: int = 10) -> str:
        """Compare a replica or snapshot with its listing, once a running pass has ended, and return
        the `damage_summary`. This reads no content and writes nothing. Raises NotFound."""
        job = jobs.DAMAGE(place=await self._place(name))
        return damage_summary(await self.workers.query(f"check the copy {name}", job), shown)

    async def complete_digests(self, name: str) -> None:
        """Hash the files of a new snapshot that its transfer has not hashed. Raises NotFound."""
        job = jobs.COMPLETE_DIGESTS(place=await self._place(name))
        await self.workers.query(f"record the digests of {name}", job)

    async def check_contents(self, name: str, live: str, checked: str) -> content_check.Answer:
        """Compare all files of a snapshot with their digests: see `content_check.check_all`."""
        with suppress(Unavailable):  # A full or damaged disk must not hinder the check.
            await self.complete_digests(name)
        job = jobs.CHECK_CONTENTS(place=await self._place(name), live=live, checked=checked)
        return await self.workers.query(f"check the copy {name}", job)

    async def _place(self, name: str) -> str:
        """Return the directory that has a copy's record and generations. Raises NotFound."""
        return str((await self.path(name)).parents[1])

    async def refetch(self, name: str, paths: Sequence[str] = ()) -> None:
        """Have a replica's next pass take these files anew from the source, and also all that
        differ from its listing. The request is stored with the replica. Raises NotFound."""
        job = jobs.REFETCH(place=await self._place(name), paths=paths)
        await self.workers.run(f"prepare the repair of {name}", job)

    async def ask_for_check(self, node: str, name: str, step: str, **job: Any) -> Any:
        """Have another node do one step of a check on its replica `name`, and return the answer."""
        async with self.connect({"check": step, "name": name, "job": job}, node) as holder:
            return (await relay.await_done(holder, f"check the copy on node {node}"))["answer"]

    async def _check(self, step: str, name: str, job: Mapping[str, Any]) -> Any:
        """Do what `ask_for_check` asks for."""
        if step == "damage":
            return await self.damage(name, shown=3)
        if step == "refetch":
            return await self.refetch(name, job["paths"])
        if step == "digests":
            place = await self._place(name)
            call = jobs.DIGESTS(
                place=place, tenth=job["tenth"], only=job["only"], after=job["after"]
            )
            return await self.workers.query(f"read the copy {name}", call, is_large=True)
        raise BadRequest(f"node {self._me} knows no step {step[:50]!r} of a check")

    async def require_room(
        self, name: str, volume: PersistentVolume, *, keep: bool = False, trashes: bool = False
    ) -> None:
        """Raise Unavailable if `activate` would duplicate the copy and lacks the room for that.
        `trashes` says that the claim's present volume will go to the trash."""
        source = await self.path(name)
        home = directory_of(volume)
        if keep or not source.is_relative_to(Path(home, on_disk.COPIES)):
            what = f"duplicate the copy on node {self._me}"
            await room.require(self._volumes, home, source, what, trashes=trashes)

    async def activate(
        self, name: str, volume: PersistentVolume, *, keep: bool = False, trashes: bool = False
    ) -> None:
        """Make a copy on this node the directory of `volume`, a provisioned volume that is not in
        the store yet. With `keep`, the copy stays and is duplicated. It can be repeated after a
        crash. Create the PersistentVolume afterwards, so that a crash leaves only an orphan.
        It calls `require_room` first, unless the claim has been switched already."""
        volumes = self._volumes
        home = directory_of(volume)
        target = volume.metadata.name
        what = f"make the copy {name} the volume {target}"
        if not home:
            raise BadRequest(f"{what}: that is not a provisioned volume")
        self._interrupt(name)
        stored = await self._staged.stored()
        directory = _directory_with(stored, name)
        is_complete = bool(stored.get(directory, {}).get(name))
        if not is_complete:
            if target not in (await volumes.inspect_directory(home, volume.is_shared())).names:
                raise self._not_found(name)
            directory = directory or home  # An earlier call was interrupted near its end.
        await self.prepare(home, shared=volume.is_shared())
        known = self._context.snapshot.get(PersistentVolume, "", target)
        if is_complete and known is None:
            await self.require_room(name, volume, keep=keep, trashes=trashes)
        # Without a uid, no tombstone can apply to it.
        unborn = evolve(volume, metadata=evolve(volume.metadata, uid=None))
        job = jobs.ACTIVATE(
            directory=directory,
            name=name,
            target=f"{home}/{target}",
            keep=keep,
            record=records.record(unborn, records.claim_in(volumes.record(volume))),
            in_use=known is not None and FROM_COPY not in known.metadata.annotations,
        )
        await self.workers.run(what, job)
        volumes.problems.pop(target, None)
        volumes.touched.add(target)

    async def discard(self, name: str, former: Any = None, about: Mapping[str, Any] = {}) -> None:
        """Move a replica or snapshot to the trash, and remove any unfinished transfer. `former` is
        the metadata of its source volume, and `about` has further keys for the trash entry."""
        self._interrupt(name)
        for directory, copies in (await self._staged.stored()).items():
            if name not in copies:
                continue
            copy = copies[name] or {"claim_uid": "", "epoch": 0}  # It may yet become complete.
            if not former:
                former = await self._owner_record(copy)
            owner = records.of_copy(former, directory, self._me, copy["epoch"]) | dict(about)
            confirmed = self._confirmed(name)
            job = jobs.DISCARD(directory=directory, name=name, owner=owner, confirmed=confirmed)
            await self.workers.run(f"move the copy {name} to the trash", job)

    async def _owner_record(self, copy: Mapping[str, Any]) -> Any:
        """Return the metadata of the volume that `copy` was taken from, wherever found, or None."""
        if owner := copy.get("owner"):
            return owner
        if former := self._stored_owner(copy):
            return former
        return await self._owner_on_disk(copy)

    def _stored_owner(self, copy: Mapping[str, Any]) -> Any:
        """Return the record of the newest stored volume of a copy's claim, or None."""
        volumes = self._context.snapshot.list(PersistentVolume)
        of_claim = [volume for volume in volumes if _has_same_claim(volume, copy)]
        return self._volumes.record(max(of_claim, key=PersistentVolume.epoch)) if of_claim else None

    async def _owner_on_disk(self, copy: Mapping[str, Any]) -> Any:
        """Search this node's disks for the record of a volume of the copy's claim, and return it or
        None. Older versions kept no owner with a copy."""
        for directory, shared in self._volumes.directories().items():
            with suppress(Unavailable):
                inspection = await self._volumes.inspect_directory(directory, shared, records=True)
                for stored in (*inspection.records.values(), *inspection.trash.values()):
                    volume = records.volume_in(stored)
                    if volume is not None and _has_same_claim(volume, copy):
                        return stored
        return None

    async def remove(self, name: str) -> None:
        """Delete a replica, snapshot or temporary copy from this node, without the trash."""
        self._interrupt(name)
        for directory, copies in (await self._staged.stored()).items():
            if name in copies:
                job = jobs.REMOVE(directory=directory, name=name)
                await self.workers.run(f"remove the copy {name}", job)

    async def serve(self, stream: trio.abc.Stream, node: str) -> None:
        """Receive a copy of a volume from another member."""
        sender = relay.Connection(stream)
        pacer = pacing.of_node(self._context.config)
        try:
            with trio.move_on_after(OFFER_TIMEOUT_S) as waiting:
                offer = await relay.Frames(sender, "receive a volume").message()
            if waiting.cancelled_caught:
                return
            with trio.move_on_after(STARTING_S):
                await self._context.pods.adopted.wait()  # Podman's namespaces exist by then.
            if "results" in offer:
                await self.serve_results(offer, node, sender)
                return
            if "successor" in offer:
                await self._prepare_folder(offer)
                await relay.confirm(sender)
                return
            if "switch" in offer:
                await self._switch(offer["switch"], offer["point"], offer["unchanged"])
                await relay.confirm(sender)
                return
            if "check" in offer:
                answer = await self._check(offer["check"], offer["name"], offer["job"])
                await relay.confirm(sender, answer=answer)
                return
            _refuse_old_stream(offer, node)
            self._refuse_superseded(offer, node)
            directory = await self._directory(offer, "")
            with self.while_reachable(node):
                async with self._receiver(offer, directory, node, "") as worker:
                    await relay.receive(worker, sender, pacer)
        except EdgekError as error:
            await relay.refuse(sender, error)

    # --- the receiving side --------------------------------------------------------------------

    async def _switch(self, names: Sequence[str], point: str, unchanged: Unchanged) -> None:
        """Commit the staged replicas of a restore point. Raises Conflict if it cannot."""
        if any(replicas.is_being_promoted(name, self._context.snapshot) for name in names):
            raise Conflict("one of the project's copies is being promoted")
        await self._staged.switch(names, point, unchanged)

    def _refuse_superseded(self, offer: Mapping[str, Any], node: str) -> None:
        """Raise Conflict if the claim has a newer volume than the one that is offered."""
        for volume in self._context.snapshot.list(PersistentVolume):
            if _has_same_claim(volume, offer) and volume.epoch() > offer["epoch"]:
                raise Conflict(
                    f"the volume on node {node} has been "
                    f"replaced by {volume.metadata.name} on node {volume.node()}"
                )

    async def _directory(self, offer: Mapping[str, Any], preferred: str) -> str:
        """Choose and prepare the class directory for an offered copy. A copy stays where it is, or
        else goes to the disk of its future folder, to `preferred` or to the disk of its class. A
        copy is never on a shared disk."""
        volumes = self._volumes
        if "folder" in offer:
            preferred = volumes.beside(offer["folder"]) or preferred
        class_ = volumes.classes().get(offer["class"])
        of_class = volumes.class_directory(class_) if class_ and not class_.is_shared() else ""
        default = str(self._context.config.state_dir / DIRECTORY)
        present = _directory_with(await self._staged.stored(), offer["name"])
        directory = present or preferred or of_class or default
        await self.prepare(directory, shared=False)
        return directory

    async def prepare(self, directory: str, *, shared: bool) -> None:
        """Check a class directory, and create it if this node has never used it."""
        volumes = self._volumes
        inspection = await volumes.inspect_directory(directory, shared)
        if not inspection.marked:
            problem = checks.provisioning(inspection, shared=shared, user=volumes.user)
            if problem:
                raise Unavailable(problem)
            await volumes.disks.change("prepare", directory)
        volumes.state.directories.setdefault(directory, {})
        await volumes.state.save()

    @asynccontextmanager
    async def _receiver(
        self, offer: Mapping[str, Any], directory: str, sender: str, source: str, basis: str = ""
    ) -> AsyncIterator[relay.Worker]:
        """Start and yield the worker that receives an offered copy.

        A new transfer replaces an old one, whose sender may have vanished.
        """
        name = offer["name"]
        record = {key: offer[key] for key in ("name", "claim_uid", "epoch")} | {"node": self._me}
        owner = records.of_copy(self._stored_owner(offer), directory, self._me, offer["epoch"])
        record |= {"sender": sender, "owner": owner}
        record |= {key: offer[key] for key in ("left_out", "point") if key in offer}
        claim = retention.claim_with(offer["claim_uid"], self._context.snapshot)
        is_replica = name.startswith(replicas.PREFIX)
        if is_replica:
            await self._staged.expect(name, offer.get("point", ""))
        self._interrupt(name)
        job = jobs.RECEIVE(
            directory=directory,
            name=name,
            record=record,
            source=source,
            pauses=offer["pauses"],
            verify=offer["verify"],
            moved=offer["moved"],
            guarded=is_replica,
            basis=basis,
            records_digests=_is_lasting_snapshot(name, offer["claim_uid"]),
            is_inbox=emptied.is_inbox(claim),
            skips_unchanged=offer.get("skips_unchanged", False),
            confirmed=self._confirmed(name),
        )
        scope = self._receiving[name] = trio.CancelScope()
        try:
            with scope:
                async with await self.workers.start(job) as session:
                    worker = relay.Worker(session)
                    if "point" in offer:  # Templates may have passwords, which argv would show.
                        with suppress(trio.BrokenResourceError):  # The relay reports why.
                            await worker.send(wire.message("spec", spec=offer["spec"]))
                    yield worker
        finally:
            if self._receiving.get(name) is scope:
                del self._receiving[name]
            self._volumes.recheck()
        if scope.cancelled_caught:
            raise Conflict(f"make the copy {name}: it was removed, activated or sent anew")

    def _interrupt(self, name: str) -> None:
        """Cancel the transfer that is writing the copy `name`, if there is one."""
        if scope := self._receiving.get(_valid(name)):
            scope.cancel()

    # --- the sending side ----------------------------------------------------------------------

    @asynccontextmanager
    async def _local_receiver(
        self, offer: Mapping[str, Any], volume: PersistentVolume, source: str, basis: str | None
    ) -> AsyncIterator[relay.End]:
        """Yield the receiving end for a copy on this node: a local worker."""
        own = self._volumes.beside(volume.path()) if volume.is_folder() else directory_of(volume)
        directory = await self._directory(offer, "" if volume.is_shared() else own)
        if offer["name"].startswith(SNAPSHOT_PREFIX) and basis is None:
            what = f"take a snapshot on node {self._me}"
            await room.require(self._volumes, directory, Path(source, volume.only()), what)
        async with self._receiver(offer, directory, self._me, source, basis or "") as worker:
            yield worker

    @asynccontextmanager
    async def connect(self, offer: Mapping[str, Any], node: str) -> AsyncIterator[relay.End]:
        """Yield the receiving end for a copy on another node: a connection that got the offer."""
        assert self._context.connect is not None, "only a member has another node"
        with self.while_reachable(node):
            stream = await self._context.connect(node)
            try:
                receiver = relay.Connection(stream)
                with suppress(trio.BrokenResourceError):  # The next read fails too.
                    await receiver.send(wire.message("offer", **offer))
                yield receiver
            finally:
                await trio.aclose_forcefully(stream)

    @contextmanager
    def while_reachable(self, node: str) -> Iterator[None]:
        """Cancel the block and raise PeerUnavailable if the node becomes unreachable.

        TCP alone may wait for a dead host for a quarter of an hour.
        """
        cache = self._context.cache
        scope = trio.CancelScope()

        def look(_names: frozenset[str]) -> None:
            if node in cache.presence.away:
                scope.cancel()

        look(frozenset())
        with scope, cache.attending(look):
            yield
        if scope.cancelled_caught:
            hint = "try again when `edgek members` shows that it is back; the copy then resumes"
            raise PeerUnavailable(f"copy a volume: node {node} is unreachable", hint=hint)

    def _not_found(self, name: str) -> NotFound:
        return NotFound(f"node {self._me} has no complete copy {name}")


def damage_summary(found: Mapping[str, Any], shown: int = 10) -> str:
    """Return the first files of a `damage.Answer` as printable text, or "" if it has none."""
    first = [f"{path[-200:]!r} {problem}" for path, problem in found["first"][:shown]]
    return first_few(first, found["count"])


def _is_lasting_snapshot(name: str, claim_uid: str) -> bool:
    prefix = f"{SNAPSHOT_PREFIX}{claim_uid}-"
    return name.startswith(prefix) and not name.startswith(prefix + TEMPORARY)


def _has_same_claim(volume: PersistentVolume, copy: Mapping[str, Any]) -> bool:
    """Return whether the volume belongs to the claim that a copy's record or an offer names."""
    uid: str = copy["claim_uid"]
    return uid != "" and volume.claim_uid() == uid


def _directory_with(stored: Mapping[str, Mapping[str, Any]], name: str) -> str:
    """Return the directory that has the copy, or else an unfinished pass of it, or ""."""
    holders = (directory for directory, copies in stored.items() if name in copies)
    return max(holders, key=lambda directory: bool(stored[directory][name]), default="")


def _copy(record: Mapping[str, Any]) -> Copy:
    copy = Copy(**{key: record[key] for key in fields_dict(Copy) if key in record})
    return evolve(copy, left_out=tuple(copy.left_out))


def _refuse_old_stream(offer: Mapping[str, Any], node: str) -> None:
    """Raise Unavailable if the sender's stream is older than this version reads."""
    if offer.get("version", 1) < wire.VERSION:
        raise Unavailable(
            f"node {node} runs a version of edgek that is too old to send copies to this one",
            hint=f"upgrade edgek on node {node}",
        )


def _valid(name: str) -> str:
    """Return the name of a copy, or raise BadRequest if it is not valid."""
    if not _NAME.fullmatch(name):
        raise BadRequest(f"{name[:300]!r} is not a valid name for a copy of a volume")
    return name
