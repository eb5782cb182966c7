"""Leads the runs of each BackupSchedule whose home node this is.

A run takes the objects, has each node send its sources in turn, and then writes a point in time.
Only after a complete point and a check of the repository does it remove anything. The status names
the snapshots that are done, so a run continues after a failure, a restart or a change of its home.
"""

from __future__ import annotations

import logging
import math
import os
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple
from urllib.parse import quote, unquote

import orjson
import trio
from attrs import asdict, evolve

from edgek.api.codec import unstructure_part
from edgek.api.core import Secret
from edgek.api.home import HOME
from edgek.api.kinds.backupschedule import FAILED, NO_FILES, RUN, RUNNING, SUCCEEDED, BackupSchedule
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.backup import offsite
from edgek.backup.contents import contents
from edgek.backup.context import Context, Job, Members
from edgek.cache.cache import Cache
from edgek.controllers.partition.home import may_act
from edgek.controllers.storage import places
from edgek.errors import EdgekError, RepositoryMissing, Unavailable
from edgek.storage.offsite import layout, sender
from edgek.storage.offsite.layout import Saved
from edgek.store.api import Document, PutStatus, Store
from edgek.util.backoff import next_backoff_s
from edgek.util.safe_text import shown

log = logging.getLogger(__name__)

RETRY_S_MIN = 30.0
RETRY_S_MAX = 3 * 3600.0
RECHECK_S = 300.0  # A change of the wall clock is noticed within this time.
ATTEMPT_S = 86400.0  # after which a run that may hang is interrupted, and then continued
LISTED_MAX = 20  # problems and warnings in the status
GAPS_MAX = 10  # of those warnings, about places without a consistent copy


class Hosts:
    """All that a run does outside the store. The simulation replaces it."""

    def __init__(self, context: Context, members: Members) -> None:
        self._context = context
        self._members = members
        self._start = context.pod_io.start_as_root

    async def contents(self) -> list[Document]:
        """Return a backup's documents: a list of images and volumes, the CA, and every object."""
        return await contents(self._context, self._members)

    async def send(self, node: str, job: Job) -> str:
        """Have the node save one source to the repository, and return the snapshot's id."""
        if node == self._context.config.node_name:
            return await offsite.send(self._context, job)
        return await self._members.send(node, job)

    async def put(self, schedule: BackupSchedule, tags: str, docs: Sequence[Document]) -> str:
        """Save the documents as a snapshot in the repository, and return its id."""
        text = "".join(orjson.dumps(doc).decode() + "\n" for doc in docs)
        return await offsite.put(self._context, schedule, layout.OBJECTS, tags, text)

    async def listing(self, schedule: BackupSchedule) -> list[Saved]:
        """Return the snapshots in the schedule's repository."""
        return await sender.listing(self._start, offsite.access(self._context, schedule))

    async def restic(self, schedule: BackupSchedule, *args: str) -> None:
        """Run a restic command on the schedule's repository."""
        await sender.run(self._start, offsite.access(self._context, schedule), *args)


async def run(me: str, store: Store, cache: Cache, hosts: Hosts, wall: Callable[[], float]) -> None:
    """Keep a leader running for each active BackupSchedule whose home is this node.

    A change of the spec, the annotation or the Secret interrupts a run, or the wait for one."""
    scopes: dict[object, trio.CancelScope] = {}

    def inputs(schedule: BackupSchedule) -> object:
        """Return the values whose change restarts the schedule's leader."""
        meta = schedule.metadata
        secret = cache.snapshot.find(schedule.spec.secret())
        data = frozenset(secret.data.items()) if isinstance(secret, Secret) else None
        return meta.uid, meta.generation, meta.annotations.get(RUN), schedule.saves_folders(), data

    with cache.changes({BackupSchedule, Secret}) as changes:
        async with trio.open_nursery() as nursery:
            while True:
                mine = {
                    inputs(schedule): schedule
                    for schedule in cache.snapshot.list(BackupSchedule)
                    if schedule.metadata.annotations.get(HOME) == me
                    and not (schedule.spec.suspend or schedule.metadata.deletion_timestamp)
                }
                for key in scopes.keys() - mine.keys():
                    scopes.pop(key).cancel()
                for key in (key for key in mine if key not in scopes):
                    scopes[key] = trio.CancelScope()
                    leader = _Leader(me, store, cache, hosts, wall, mine[key])
                    nursery.start_soon(leader.run, scopes[key])
                await changes.wait()


class _Source(NamedTuple):
    """A volume, a path or an image that a run saves as one snapshot."""

    group: str  # its list in the point's first line
    item: Document
    title: str
    tags: tuple[str, ...]  # The first is its own. A volume's successor shares the second.
    job: Job


class _Leader:
    """Carries out the runs of one BackupSchedule."""

    def __init__(
        self,
        me: str,
        store: Store,
        cache: Cache,
        hosts: Hosts,
        wall: Callable[[], float],
        schedule: BackupSchedule,
    ) -> None:
        self._me = me
        self._store = store
        self._cache = cache
        self._hosts = hosts
        self._wall = wall
        self._schedule = schedule

    async def run(self, scope: trio.CancelScope) -> None:
        """Begin a run whenever one is due or requested, and retry failures, until cancelled."""
        with scope:
            await self._until_allowed()
            latest = self._cache.snapshot.get(BackupSchedule, "", self._schedule.key.name)
            self._schedule = latest or self._schedule
            retry_s = 0.0
            while True:
                requested = self._schedule.is_requested()
                if requested or self._left_s() <= 0:
                    meta = self._schedule.metadata
                    problems = self._schedule.status.problems
                    await self._report(
                        phase=RUNNING,
                        start_time=self._now(),
                        requested=requested,
                        sent=(),
                        point=None,
                        problems=() if requested else problems,
                        request=meta.annotations.get(RUN),
                        observed_generation=meta.generation,
                    )
                if self._schedule.status.phase != SUCCEEDED:
                    await self._attempt()
                failed = self._schedule.status.phase == FAILED
                retry_s = next_backoff_s(retry_s, RETRY_S_MIN, RETRY_S_MAX) if failed else 0.0
                with trio.move_on_after(retry_s or math.inf):
                    while (left_s := self._left_s()) > 0:  # noqa: ASYNC110
                        await trio.sleep(min(left_s, RECHECK_S))

    async def _attempt(self) -> None:
        """Try once to complete the run, and record Succeeded or Failed in the status."""
        problems = list[str]()
        key = self._schedule.key
        with trio.move_on_after(ATTEMPT_S) as limit:
            try:
                await self._back_up(problems)
            except EdgekError as error:
                problems.insert(0, f"on node {self._me}: {error}")
            except Exception as error:  # A repository must not stop one agent after another.
                log.exception("offsite.bug key=%s", key)
                problems.insert(0, f"{type(error).__name__}; see the log of node {self._me}")
        if limit.cancelled_caught:
            problems.append("it has taken a day, and is continued")
        if problems:
            log.warning("offsite.failed key=%s error=%s", key, shown(problems[0]))
            await self._report(phase=FAILED, problems=_listed(problems))
        else:
            log.info("offsite.succeeded key=%s point=%s", key, self._schedule.status.point)
            await self._report(phase=SUCCEEDED, problems=(), sent=())

    async def _back_up(self, missing: list[str]) -> None:
        """Send the sources that are not saved yet, and write the point in time. What could not be
        saved is added to `missing`. If nothing is missing, check and prune the repository."""
        schedule = self._schedule
        hosts = self._hosts
        await self._until_allowed()
        saved = await self._open()
        about, *docs = await hosts.contents()
        gaps = places.gaps_of(schedule, self._cache.snapshot)
        own = f"cluster={about['header']['cluster']}", f"schedule={schedule.key.name}"
        saved = [each for each in saved if set(own) <= set(each.tags)]
        tags = ("edgek", *own, f"run={os.urandom(6).hex()}")
        points = layout.points(saved)
        earlier = [part for point in points for part in point.parts]
        done = [each for each in saved if each.id in schedule.status.sent]
        done += (each for each in earlier if each.get("image"))
        ids = {tag: each.id for each in done for tag in each.tags}
        facts = about["missingFacts"] | _absent(schedule, docs[1:])
        missing += facts.keys()
        parts: dict[str, list[Document]] = {"volumes": [], "paths": [], "images": []}
        for source in _sources(schedule, about, docs[1:]):
            try:
                name = source.tags[0]
                if name not in ids:
                    ids[name] = await self._send(source, tags, earlier)
                parts[source.group].append({**source.item, "snapshot": ids[name]})
            except EdgekError as error:
                problem = f"{source.title} on node {source.item['node']}: {error}"
                missing.append(problem)
                facts[problem] = layout.subject(source.group, source.item)
        named = {f"part={item['snapshot']}": None for items in parts.values() for item in items}
        marks = [layout.POINT, *named]
        if missing:
            marks.append(layout.PARTIAL)
        marks += layout.gap_tags([(place.title(), as_path) for place, as_path in gaps])
        same = (p.saved for p in points if p.saved.id == schedule.status.point)
        if not any(set(marks) == set(each.tags[len(tags) :]) for each in same):  # of a retry
            header = {**about["header"], "format": layout.FORMAT, "withVolumes": True}
            lines = [{"header": header, **parts, "missing": missing, "missingFacts": facts}, *docs]
            point = await hosts.put(schedule, ",".join((*tags, *marks)), lines)
            warnings = [places.lack(schedule, *gap) for gap in gaps[:GAPS_MAX]]
            if more := len(gaps[GAPS_MAX:]):
                warnings.append(f"{more} more have no consistent copy; see `edgek data -A`")
            warned_of = {place.volume for place, _ in gaps}
            warnings += (*about["warnings"], *layout.other_notes(about, warned_of))
            if schedule.spec.selector is not None and not _claims(schedule, docs[1:]):
                warnings.insert(0, "no claim matches spec.selector")
            await self._report(point=point, warnings=_listed(warnings), facts={"emptyPaths": ""})
        if not missing:
            await self._maintain(set(own))

    async def _open(self) -> list[Saved]:
        """Return the repository's snapshots, and create the repository at the first run only. A
        repository that is gone later may be on an absent disk, and so may a missing directory."""
        schedule = self._schedule
        repository = self._schedule.spec.repository
        saved = list[Saved]()
        try:
            saved = await self._hosts.listing(schedule)
        except RepositoryMissing:
            if schedule.status.repository == repository:
                raise
            await self._hosts.restic(schedule, "init")
        if schedule.status.repository != repository:  # The times are those of the former one.
            await self._report(repository=repository, last_success_time=None, last_check_time=None)
        return saved

    async def _send(self, source: _Source, tags: Sequence[str], earlier: Sequence[Saved]) -> str:
        """Have the source's node save it. Note the snapshot's id in the status, and return it."""
        job = evolve(source.job, schedule=self._schedule.key.name)
        job = evolve(job, tags=",".join((*tags, *source.tags)))
        parents = (each for tag in source.tags for each in reversed(earlier) if tag in each.tags)
        if parent := next(parents, None):
            job = evolve(job, parent=parent.id, filled=layout.EMPTY not in parent.tags)
        id_ = await self._hosts.send(source.item["node"], job)
        await self._report(sent=(*self._schedule.status.sent, id_))
        return id_

    async def _maintain(self, own: set[str]) -> None:
        """Check the repository, and then remove what has expired."""
        schedule = self._schedule
        hosts = self._hosts
        spec = schedule.spec
        status = schedule.status
        saved = [each for each in await hosts.listing(schedule) if own <= set(each.tags)]
        new = next((p for p in layout.points(saved) if p.saved.id == status.point), None)
        if new is None or not new.complete:
            await self._report(point=None)
            raise Unavailable("the repository lacks snapshots that have just been sent to it")
        paths = (unquote(part.get("path")) for part in new.parts if layout.EMPTY in part.tags)
        empty = [path for path in paths if path]
        facts = {"emptyPaths": "\n".join(_listed(empty))}
        warnings = dict.fromkeys((*(f"path {p} {NO_FILES}" for p in empty), *status.warnings))
        time = times.from_epoch(int(new.saved.time))
        await self._report(last_success_time=time, warnings=_listed([*warnings]), facts=facts)
        claims = (claim.key for claim in self._cache.snapshot.list(PersistentVolumeClaim))
        names = {f"{key.namespace}/{key.name}" for key in claims}
        old = layout.expired(saved, new.saved, asdict(spec.keep), names)
        last = status.last_check_time
        checks = status.checks or 0
        since_s = abs(self._wall() - times.to_epoch(last)) if last else math.inf
        if spec.check_interval is None or since_s >= spec.check_interval.seconds:
            part = f"{checks % spec.check_parts + 1}/{spec.check_parts}"
            await hosts.restic(schedule, "check", f"--read-data-subset={part}")
            await self._report(last_check_time=self._now(), checks=checks + 1)
        elif old:
            await hosts.restic(schedule, "check", "--with-cache")
        if old:
            await self._until_allowed()
            await hosts.restic(schedule, "forget", "--prune", *(each.id for each in old))

    async def _report(self, **changes: Any) -> None:
        """Write these fields of the schedule's status. A failed write is only logged."""
        await self._until_allowed()
        schedule = self._schedule
        status = evolve(self._schedule.status, **changes)
        self._schedule = evolve(schedule, status=status)
        uid = schedule.metadata.uid
        try:
            write = PutStatus(schedule.key, unstructure_part(status), uid, durable=True)
            await self._store.commit([write])
        except EdgekError as error:  # A host whose disk is full still needs its backup.
            log.warning("offsite.unreported key=%s %s", schedule.key, error)

    async def _until_allowed(self) -> None:
        """Wait until the cache has caught up, and this node may act as the schedule's home."""
        await self._cache.wait_revision(self._store.revision())
        while not may_act(self._schedule, self._cache.snapshot, self._me):  # noqa: ASYNC110
            await trio.sleep(1)

    def _left_s(self) -> float:
        """Return the seconds until the next scheduled run."""
        now = self._wall()
        return self._schedule.next_run(now) - now

    def _now(self) -> Any:
        """Return the present time in whole seconds, as a status holds it."""
        return times.from_epoch(int(self._wall()))


def _claims(schedule: BackupSchedule, docs: Sequence[Document]) -> dict[str, Document]:
    """Return the selected claims by their volumes' names."""
    return {
        doc["spec"].get("volumeName", ""): doc["metadata"]
        for doc in docs
        if doc["kind"] == PersistentVolumeClaim.KIND and _selects(schedule, doc["metadata"])
    }


def _selects(schedule: BackupSchedule, meta: Document) -> bool:
    """Return whether the schedule covers a claim with this namespace and these labels."""
    return places.selects(schedule, meta["namespace"], meta.get("labels", {}))


def _absent(schedule: BackupSchedule, docs: Sequence[Document]) -> dict[str, Document]:
    """Return a problem and its facts for each selected namespace or claim's volume that is gone."""
    problems = dict[str, Document]()
    known = {(doc["kind"], doc["metadata"]["name"]) for doc in docs}
    for name in schedule.spec.namespaces:
        if ("Namespace", name) not in known:
            problems[f"the namespace {name} of spec.namespaces does not exist"] = {}
    for volume, meta in _claims(schedule, docs).items():
        if volume and ("PersistentVolume", volume) not in known:
            problem = f"claim {meta['namespace']}/{meta['name']}: its volume {volume} is lost"
            problems[problem] = {"namespace": meta["namespace"]}
    return problems


def _sources(
    schedule: BackupSchedule, about: Document, docs: Sequence[Document]
) -> Iterator[_Source]:
    """Yield the volumes, paths and images that the schedule saves.

    Volumes come first, so that their data is as close as possible to the objects in time."""
    claims = _claims(schedule, docs)
    used = {d["spec"].get("volumeName") for d in docs if d["kind"] == PersistentVolumeClaim.KIND}
    for item in about["volumes"]:
        name = item["name"]
        claim = f"{item['namespace']}/{item['claim']}"
        if "folder" in item and not schedule.saves_folders():
            continue
        if name in claims or (name not in used and _selects(schedule, item)):  # or it is retained
            tags = f"volume={name}", f"claim={claim}"
            yield _Source("volumes", item, f"claim {claim}", tags, Job(volume=name))
    for each in schedule.spec.paths:
        tag = f"path={each.node}:{quote(each.path, errors='replace')}"
        yield _Source("paths", asdict(each), f"path {each.path}", (tag,), Job(path=each.path))
    for item in about["images"]:
        tag = f"image={item['id']}"
        title = f"image {item['name']}"
        yield _Source("images", item, title, (tag,), Job(image=item["id"]))


def _listed(lines: Sequence[str]) -> tuple[str, ...]:
    """Return the first LISTED_MAX lines, made safe to show in the status."""
    return tuple(shown(line) for line in lines[:LISTED_MAX])
