"""Checks the tags of some workloads, and records what is new.

Workloads that share a tag and its credentials share the request. Each registry gets one request at
a time.

A tag costs one HEAD request. A change for an architecture that no node has is no update.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

import trio
from attrs import define, evolve

from edgek.api.core import Node, Secret
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.image import Image
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.stored import digests, offers
from edgek.api.stored.offers import Offer
from edgek.api.stored.update_record import as_run
from edgek.api.workload import Workload
from edgek.cluster.accounts import pull_secret_names
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Store, Write
from edgek.controllers.scheduling.images import architecture
from edgek.errors import EdgekError
from edgek.host.runtime import image_names
from edgek.host.runtime.credentials import Credentials, credentials_for
from edgek.images.architectures import OWN
from edgek.images.tags.registry import Registries, Tag
from edgek.images.tags.version_search import Newer, Question, VersionSearch
from edgek.projects.updates import probation
from edgek.projects.updates.triggers import followed_tags


@define
class Use:
    """One image of one workload, and what the check has found."""

    workload: Workload
    image: str
    old: Sequence[str]  # its digests
    news: Offer | None = None  # It replaces the entry in the record.
    error: EdgekError | None = None


_Tags = dict[tuple[str, tuple[Credentials, ...]], list[Use]]  # by full name and credentials


class Checker:
    def __init__(
        self,
        cache: Cache,
        store: Store,
        node: str,
        registries: Registries,
        wall: Callable[[], float],
        imported: Callable[[], Sequence[str]] = tuple,
    ) -> None:
        """`imported` gives this host's imported names. A host on its own has no Images for them."""
        self._imported = imported
        self.cache, self.node, self.wall = cache, node, wall
        self._store, self._registries = store, registries
        self._search = VersionSearch(registries)

    async def check(self, workloads: Iterable[Workload]) -> dict[tuple[ObjectKey, str], EdgekError]:
        """Record the offers, and return the problems by workload and image. Raises EdgekError."""
        uses = await self.ask(workloads, scheduled=False)
        found = (
            (it, it.error if it.old else EdgekError("no pod has pulled it yet")) for it in uses
        )
        return {(it.workload.key, it.image): problem for it, problem in found if problem}

    async def ask(self, workloads: Iterable[Workload], *, scheduled: bool) -> list[Use]:
        """Only a scheduled check records a problem, because only that is sure to be repeated."""
        snapshot, now = self.cache.snapshot, self.wall() // 1
        imported = set(self._imported())
        found = {workload.key: _uses(workload, snapshot, imported) for workload in workloads}
        uses, by_registry = [use for each in found.values() for use in each], dict[str, _Tags]()
        for use in (use for use in uses if use.old):
            name = image_names.full(use.image)
            tags = by_registry.setdefault(name.partition("/")[0], {})
            tags.setdefault((name, _logins(use.workload, use.image, snapshot)), []).append(use)
        async with trio.open_nursery() as nursery:
            for tags in by_registry.values():
                nursery.start_soon(self._ask_registry, tags, now)
        writes: list[Write] = []
        for key, own in found.items():
            if isinstance(workload := self.cache.snapshot.find(key), Workload):
                entries = {use.image: _entry(use, workload, scheduled, self.node) for use in own}
                writes += followed_tags.record(workload, entries, self.node)
        await self.commit(writes)
        return uses

    async def newer_versions(
        self, workloads: Iterable[Workload]
    ) -> dict[tuple[ObjectKey, str], Newer]:
        """Return the findings by workload and image. A tag counts even if a digest follows it."""
        snapshot, imported = self.cache.snapshot, set(self._imported())
        questions: dict[tuple[ObjectKey, str], Question] = {}
        for workload in workloads:
            containers = digests.with_stand_ins(workload).spec.every_container
            for image in (c.image for c in containers if c.image_pull_policy != "Never"):
                if image and not _is_own(image, snapshot, imported):
                    name = image_names.full(image.partition("@")[0])
                    questions[workload.key, image] = name, _logins(workload, image, snapshot)
        found = await self._search.find(questions.values())
        return {use: found[question] for use, question in questions.items() if question in found}

    async def digest_of(self, image: str, logins: Sequence[Credentials]) -> str:
        """Return the digest that the image's tag names in its registry. Raises EdgekError."""
        return (await self._registries.look(image_names.full(image), logins, {})).digest

    async def commit(self, writes: Sequence[Write]) -> None:
        if writes:
            await self._store.commit(writes)
            await self.cache.wait_revision(self._store.revision())

    async def _ask_registry(self, tags: _Tags, now: float) -> None:
        down: dict[str, str] = {}
        for (name, logins), uses in tags.items():
            try:
                tag = await self._registries.look(name, logins, down)
                entries = [offers.known(use.workload).get(use.image, Offer()) for use in uses]
                seen = min((it.seen for it in entries if it.digest == tag.digest), default=now)
                for use, entry in zip(uses, entries, strict=True):
                    use.news = await self._news(tag, use, entry, seen)
            except EdgekError as error:
                for use in uses:
                    use.error = error

    async def _news(self, tag: Tag, use: Use, entry: Offer, seen: float) -> Offer | None:
        if entry.digest == tag.digest and {entry.over, entry.digest}.intersection(use.old):
            return None
        if tag.digest in use.old:
            return Offer()
        hosts = {architecture(node) for node in self.cache.snapshot.list(Node)} - {""} or {OWN}
        record = digests.record_of(use.workload)
        known = record.ids.items()
        ids = {id_.removeprefix("sha256:") for key, id_ in known if key.split()[-1] in use.old}
        # After a rollback, the template still names the failed image, while an earlier one runs.
        runs = digests.run_by(as_run(use.workload).template(), record).get(use.image, use.old)
        versions = {entry.over: entry.was, entry.digest: entry.version} | record.versions
        was = next(filter(None, map(versions.get, runs)), "" if runs == use.old else entry.was)
        return evolve(await tag.compare(use.old, ids, hosts), seen=seen, was=was)


def _uses(workload: Workload, snapshot: Snapshot, imported: set[str]) -> list[Use]:
    pinned, found = digests.every(workload), []
    for image in digests.pullable(digests.with_stand_ins(workload)):
        if not _is_own(image, snapshot, imported):
            old = pinned.get(image) or _pulled(workload, image, snapshot)
            found.append(Use(workload, image, old))
    return found


def _is_own(image: str, snapshot: Snapshot, imported: set[str]) -> bool:
    """Return whether it was imported or built, so that no pull would ask a registry for it."""
    is_local = image.startswith(image_names.LOCAL) or imported & {*image_names.meanings(image)}
    return bool(is_local or snapshot.indexed(Image, "reference", image))


def _pulled(workload: Workload, image: str, snapshot: Snapshot) -> list[str]:
    """Return the digest that its oldest pod runs, for a workload without a record of digests."""
    new, old = probation.pods_of(workload, snapshot)
    for pod in sorted((*new, *old), key=podstate.created_at):
        names = {each.name for each in pod.spec.every_container if each.image == image}
        for status in podstate.container_statuses(pod):
            repository, _, digest = (status.image_id or "").partition("@")
            if status.name in names and repository == image_names.repository(image):
                return [digest]
    return []


def _logins(workload: Workload, image: str, snapshot: Snapshot) -> tuple[Credentials, ...]:
    meta = workload.metadata
    names = pull_secret_names(Pod(metadata=meta, spec=workload.template().spec), snapshot)
    secrets = (snapshot.get(Secret, meta.namespace or "", name) for name in names)
    return credentials_for(image, filter(None, secrets))


def _entry(use: Use, workload: Workload, scheduled: bool, node: str) -> Offer:
    entry = offers.known(workload).get(use.image, Offer())
    if use.error is None:
        return (use.news or entry).with_problem(None)
    # Every host shows the problem, but only this one has met it. The others may reach the registry.
    failed = evolve(entry.with_problem(use.error), problem=f"on host {node}, {use.error}")
    # The details in parentheses may vary during one outage, and each change would be a write.
    lasts = entry.problem.partition(" (")[0] == failed.problem.partition(" (")[0]
    return failed if scheduled and not lasts else entry
