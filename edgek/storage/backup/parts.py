"""Has the nodes send the restic snapshots (the parts) of a point in time, for one attempt.

A part that an earlier attempt has sent is reused. For a project that applies only if all its
volumes were sent together, and under the versions that the current objects have.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from functools import partial

from edgek.errors import EdgekError
from edgek.storage.backup import projects
from edgek.storage.backup.context import Job, ProjectJob
from edgek.storage.backup.hosts import Hosts
from edgek.storage.backup.run import Source
from edgek.storage.backup.status import Reporter
from edgek.storage.backup.turns import ABSENT, POSTPONED, Turns
from edgek.storage.offsite import layout
from edgek.storage.offsite.layout import Saved
from edgek.util.classes import evolve


class Parts:
    """The snapshot or the error of each source, by its first tag."""

    def __init__(
        self, nodes: Hosts, job: Job, saved: Sequence[Saved], reporter: Reporter, turns: Turns
    ) -> None:
        """`job` has the schedule and the tags of all snapshots. `saved` are the schedule's
        snapshots. The status names those of this run, and gets the further ones."""
        self._nodes = nodes
        self._job = job
        self._reporter = reporter
        self._show = reporter.show
        self._turns = turns
        self._by_id = {snapshot.id: snapshot for snapshot in saved}
        self._earlier = [part for point in layout.points(saved) for part in point.parts]
        sent = reporter.schedule.status.sent
        self._sent = [self._by_id[id_] for id_ in sent if id_ in self._by_id]
        self.ids = dict[str, str]()
        self.errors = dict[str, EdgekError]()

    async def send(self, sources: Sequence[Source], versions: Mapping[str, str]) -> None:
        """Send what is not saved yet. `versions` has the `projects.versions_id` of each project
        with data, whose volumes are saved as of one instant."""
        images = [part for part in self._earlier if part.get("image")]
        done = {tag: part.id for part in (*self._sent, *images) for tag in part.tags}
        for project, versions_id in versions.items():
            own = [source for source in sources if source.project == project]
            await self._send_project(own, versions_id)
        for source in (source for source in sources if not source.project):
            name = source.tags[0]
            try:
                if name not in done:  # An image may have several names.
                    done[name] = await self._send(source)
                self.ids[name] = done[name]
            except EdgekError as error:
                self.errors[name] = error

    def has_project_changed(self) -> bool:
        """Return whether the only failures are projects that changed, so a retry may succeed."""
        causes = {error.facts.get("cause") for error in self.errors.values()}
        return causes - {ABSENT, POSTPONED} == {projects.CHANGED}

    def has_postponed(self) -> bool:
        """Return whether a source has been postponed until after the others."""
        return any(error.facts.get("cause") == POSTPONED for error in self.errors.values())

    def awaited(self, sources: Sequence[Source]) -> dict[str, set[str]]:
        """Return the sentence about each source whose part-time host was off, with that host."""
        return {
            source.problem(error): {source.item["node"]}
            for source in sources
            if (error := self.errors.get(source.tags[0])) and error.facts.get("cause") == ABSENT
        }

    async def _send(self, source: Source) -> str:
        """Have the source's node save it alone, and return the snapshot's id."""
        tags = ",".join((self._job.tags, *source.tags))
        job = evolve(source.job, schedule=self._job.schedule, tags=tags)
        if previous := self._previous(source):
            job = evolve(job, parent=self._parent(source), filled=layout.EMPTY not in previous.tags)
        await self._show(source.title, 0, 0)
        show = partial(self._show, source.title)
        transfer = partial(self._nodes.send, source.item["node"], job, show)
        id_ = await self._turns.take([source], transfer)
        await self._reporter.note_sent([id_])
        return id_

    async def _send_project(self, sources: Sequence[Source], versions_id: str) -> None:
        """Send a project's volumes, unless an earlier attempt has sent them all.

        If it has sent only some, the others are tried first. While they still fail, the earlier
        ones stay, so that a lasting fault does not freeze the project again and again."""
        kept = self._last_instant(sources, versions_id)
        if len(kept) == len(sources):
            self.ids |= kept
            return
        tags = f"{self._job.tags},instant={os.urandom(6).hex()},versions={versions_id}"
        job = ProjectJob(self._job.schedule, tags, sources[0].project, versions_id, {})
        by_node = dict[str, list[Source]]()
        for source in sorted(sources, key=lambda source: source.tags[0] in kept):
            by_node.setdefault(source.item["node"], []).append(source)
        new = dict[str, str]()
        for node, own in by_node.items():
            if new or own[0].tags[0] not in kept:
                new |= await self._send_together(node, job, own, tries_others=not kept)
        self.ids |= new or kept
        for name in new or kept:
            self.errors.pop(name, None)
        await self._reporter.note_sent(list(new.values()))

    async def _send_together(
        self, node: str, job: ProjectJob, sources: Sequence[Source], *, tries_others: bool
    ) -> dict[str, str]:
        """Have a node save these volumes as of one instant, and return their ids. If one causes a
        failure, `tries_others` has the rest saved without it."""
        while sources:
            parents = {source.job.volume: self._parent(source) for source in sources}
            await self._show(sources[0].title, 0, 0)
            job = evolve(job, parents=parents)
            transfer = partial(self._nodes.send_project, node, job, self._show)
            try:
                ids = await self._turns.take(sources, transfer)
            except EdgekError as error:
                blamed = [s for s in sources if s.job.volume == error.facts.get("volume")]
                failed = blamed if blamed and tries_others else sources
                self.errors |= {source.tags[0]: error for source in failed}
                sources = [source for source in sources if source not in failed]
            else:
                return {source.tags[0]: ids[source.job.volume] for source in sources}
        return {}

    def _last_instant(self, sources: Sequence[Source], versions_id: str) -> dict[str, str]:
        """Return the ids of the volumes that this run has last sent together for the project."""
        names = {source.tags[0] for source in sources}
        own = [part for part in self._sent if names.intersection(part.tags)]
        if not (own and versions_id and own[-1].get("versions") == versions_id):
            return {}
        together = (part for part in own if part.get("instant") == own[-1].get("instant"))
        return {f"volume={part.get('volume')}": part.id for part in together}

    def _previous(self, source: Source) -> Saved | None:
        """Return the source's newest part, or else that of its predecessor."""
        newest_first = [*self._earlier, *self._sent][::-1]
        parts = (part for tag in source.tags for part in newest_first if tag in part.tags)
        return next(parts, None)

    def _parent(self, source: Source) -> str:
        """Return the parent snapshot with which restic skips unchanged files, or ""."""
        previous = self._previous(source)
        if previous is None:
            return ""
        return self._by_id.get(previous.get("draft"), previous).id
