"""Follows each GitSource whose home node this is: polls, applies, repairs drift and reports.

A commit is applied only right after the server has named it, so a node that was away never brings
an old one back. The applied commit's objects stay in memory, to be compared with each change.
"""

from __future__ import annotations

import base64
import logging
import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from hashlib import blake2b

import trio

from edgek import __version__
from edgek.api.codec import unstructure_part
from edgek.api.core import Secret
from edgek.api.kinds import gitsource as kind
from edgek.api.kinds.gitsource import GitSource, GitSourceStatus
from edgek.api.machinery import times
from edgek.api.meta import Condition, Object, ObjectKey, get_condition, set_condition
from edgek.api.podspec.spec import LocalObjectReference
from edgek.api.stored import data_switch
from edgek.api.stored.home import HOME
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import PutStatus, Store, Write
from edgek.cluster.store.edits.authors import GIT, WRITER
from edgek.config import Config
from edgek.controllers.partition.home import may_act
from edgek.controllers.runtime.events import Recorder
from edgek.controllers.runtime.types import Notice
from edgek.errors import EdgekError, Invalid
from edgek.sources import upgrade_hold
from edgek.sources.filedrop.core import may_release
from edgek.sources.filedrop.reading import ERRORS_SHOWN_MAX, shown
from edgek.sources.gitsource import held_projects, marks
from edgek.sources.gitsource.applier import Applier, Changes, Commit
from edgek.sources.gitsource.errors import GitRefused, Unreachable
from edgek.sources.gitsource.hiding import hidden
from edgek.sources.gitsource.repository import Repositories
from edgek.util.backoff import next_backoff_s
from edgek.util.classes import evolve
from edgek.util.tasks.timeslice import TimeSlice

log = logging.getLogger(__name__)

PAUSE_S = 0.25  # between steps, so that a burst of changes is compared once
RETRY_S = 1.0  # for what no event announces; it doubles up to the interval after a failure
LISTED_MAX = 20  # entries of each list in the status
# What the releases have put at the end of a commit's digest. The first one is written today.
_DIGEST_ENDINGS = (b"4sc", b"4s", b"4", b"sc", b"s", b"")

Data = Mapping[str, bytes]


class _NowRefused(EdgekError):
    """Another release has applied this very commit, and this one refuses it."""


class Sources:
    def __init__(
        self,
        config: Config,
        store: Store,
        cache: Cache,
        git: Repositories,
        wall: Callable[[], float],
    ) -> None:
        self.config, self.store, self.cache, self.git, self.wall = config, store, cache, git, wall
        self._followers: dict[str | None, _Follower] = {}  # by uid
        cache.observe(self._observe)

    def _observe(self, obj: Object, prev: Object | None) -> None:
        for follower in self._followers.values():
            follower.observe(obj, prev)

    async def run(self) -> None:
        with self.cache.changes({GitSource}) as changes:
            async with trio.open_nursery() as nursery:
                while True:
                    mine = {
                        source.metadata.uid: source
                        for source in self.cache.snapshot.list(GitSource)
                        if source.metadata.annotations.get(HOME) == self.config.node_name
                        and not (source.spec.suspend or source.metadata.deletion_timestamp)
                    }
                    for uid in self._followers.keys() - mine.keys():
                        self._followers.pop(uid).scope.cancel()
                    for uid in sorted(mine.keys() - self._followers.keys(), key=str):
                        self._followers[uid] = _Follower(self, mine[uid])
                        nursery.start_soon(self._followers[uid].run)
                    await changes.wait()


class _Follower:
    def __init__(self, agent: Sources, source: GitSource) -> None:
        self.scope = trio.CancelScope()
        self._agent, self._source = agent, source
        self._wake = trio.Event()
        self._inputs: object = None  # what the last poll was based on
        self._poll_at, self._retry_s = -math.inf, 0.0
        self._read: tuple[object, Commit | EdgekError] | None = None  # the last checkout
        self._good: Commit | None = None  # the applied commit
        self._conditions = source.status.conditions
        self._changed: set[ObjectKey] = set()  # since they were compared
        self._drift: dict[ObjectKey, str] = {}
        self._held: frozenset[ObjectKey] = frozenset()  # no longer listed, and not deleted yet
        self._recorder = Recorder(agent.config.node_name)
        self._events: list[Write] = []  # for the end of this step

    def observe(self, obj: Object, prev: Object | None) -> None:
        key = obj.key
        if (
            key == self._source.key
            or key in self._source.spec.secrets()
            or may_release(key, self._held)
        ):
            self._wake.set()
        if data_switch.ANSWER in obj.metadata.annotations and self._awaits_answer():
            self._poll_at = -math.inf
            self._wake.set()
        if self._good and key in self._good.manifests and _edits(obj) != (prev and _edits(prev)):
            self._changed.add(key)
            self._wake.set()

    def _awaits_answer(self) -> bool:
        return any(condition.reason == data_switch.REASON for condition in self._conditions)

    async def run(self) -> None:
        agent = self._agent
        WRITER.set(f"{GIT}{self._source.key}")
        with self.scope:
            while True:
                self._wake, wake_at = trio.Event(), trio.current_time() + RETRY_S
                source = agent.cache.snapshot.get(GitSource, "", self._source.key.name)
                if source and may_act(source, agent.cache.snapshot, agent.config.node_name):
                    self._source = source
                    try:
                        wake_at = await self._step(source)
                    except EdgekError as error:  # The store takes no status.
                        log.warning("gitsource.unreported key=%s %s", source.key, error)
                        wake_at = self._poll_at
                await trio.sleep(PAUSE_S)
                with trio.move_on_at(wake_at):
                    await self._wake.wait()

    async def _step(self, source: GitSource) -> float:
        """Returns when the next one is due."""
        agent, now = self._agent, trio.current_time()
        request = source.metadata.annotations.get(kind.SYNC)
        inputs = source.metadata.generation, request, [*map(self._version, source.spec.secrets())]
        if now >= self._poll_at or inputs != self._inputs:
            self._inputs = inputs
            interval_s = source.spec.interval.seconds if source.spec.interval else math.inf
            passing = await self._poll(source)
            self._retry_s = next_backoff_s(self._retry_s, RETRY_S, interval_s) if passing else 0.0
            self._poll_at = now + (self._retry_s or interval_s)
        await self._maintain(source)
        await agent.cache.wait_revision(agent.store.revision())
        if not may_act(source, agent.cache.snapshot, agent.config.node_name):
            return now + RETRY_S
        applier = self._applier(source)
        drift = [f"{key} {how}" for key, how in sorted(self._drift.items())]
        warnings = source.status.warnings
        if self._good:
            objects = (m.obj for m in self._good.manifests.values())
            notes = map(self._hidden, marks.warnings(objects, agent.cache.snapshot.find))
            warnings = (*self._good.warnings, *_listed([*notes]))
        status = GitSourceStatus(
            commit=applier.commit or None,
            objects=len(applier.listed),
            drift=_listed(drift),
            kept=_listed(applier.kept()),
            conditions=self._conditions,
            observed_generation=source.metadata.generation,
            last_handled_sync=request,
            warnings=warnings,
        )
        events, self._events = self._events, []
        if status != source.status:
            write = PutStatus(source.key, unstructure_part(status), source.metadata.uid, None, True)
            await agent.store.commit([write])
        if events:
            await agent.store.commit(events)
        return self._poll_at

    async def _poll(self, source: GitSource) -> bool:
        """Applies the newest commit. Returns whether a failure is worth an early retry."""
        generation, about = source.metadata.generation, ""
        try:
            secret = self._data(source.spec.secret_ref)
            head = await self._agent.git.head(source.spec, secret)
            about = held_projects.refusal_of(head)
            commit = await self._commit(source, head, secret)
            commit, waits = await self._apply(source, commit)
        except Unreachable as error:
            known = get_condition(self._conditions, kind.READY)
            if known is None or known.observed_generation != generation:
                self._note(kind.READY, "False", error.reason, str(error))
            self._note(kind.REACHABLE, "False", error.reason, str(error))
            return False
        except _NowRefused as error:
            kept = f"commit {head[:12]} keeps its objects as they are"
            message = f"{kept}, because {upgrade_hold.REFUSED}: {self._hidden(str(error))}"
            self._note(kind.READY, "True", kind.HELD, message)
            passing = False
        except EdgekError as error:
            reason = kind.PENDING if error.retryable else error.reason
            if isinstance(error, Invalid) and data_switch.is_in_docker(error.errors):
                reason = data_switch.IN_DOCKER
            facts = error.facts if reason == data_switch.REASON else {}
            if reason == Invalid.reason:
                facts = {held_projects.REFUSED_BY: __version__}
            self._note(kind.READY, "False", reason, about + self._hidden(_text(error)), **facts)
            passing = error.retryable
        except Exception as error:  # A repository must not stop one agent after another.
            log.exception("gitsource.bug key=%s", source.key)
            self._note(kind.READY, "False", "InternalError", f"{about}{type(error).__name__}")
            passing = False
        else:
            if commit is not self._good:
                self._good, self._changed, self._drift = commit, set(commit.manifests), {}
            self._note_applied(commit, waits)
            passing = False
        self._note(kind.REACHABLE, "True", "Reachable", "")
        return passing

    async def _apply(self, source: GitSource, commit: Commit) -> tuple[Commit, list[EdgekError]]:
        """Apply what is new. Return the commit as it is applied, and why projects of it wait."""
        applier = self._applier(source)
        is_new = applier.applied.hash != commit.digest
        if not is_new and held_projects.WAITS not in applier.held_projects.values():
            return commit, []
        commit, waits = held_projects.past_unanswered(self._agent.store, commit)
        if is_new or commit.held != applier.held_projects:
            applier.check_parts(commit)
            self._report(await applier.apply(commit))
        return commit, waits

    def _note_applied(self, commit: Commit, waits: Sequence[EdgekError]) -> None:
        if not waits:
            reason = kind.HELD if commit.held else "Applied"
            self._note(kind.READY, "True", reason, _applied(commit))
            return
        first = waits[0]  # The step of `edgek status` answers one project at a time.
        names = ", ".join(wait.facts[data_switch.PROJECT] for wait in waits)
        message = f"commit {commit.id[:12]} is applied without {names}: {self._hidden(str(first))}"
        self._note(kind.READY, "False", data_switch.REASON, message, **first.facts)

    async def _commit(self, source: GitSource, head: str, secret: Data) -> Commit:
        """Fetches only if something has changed. A lasting error is remembered likewise."""
        if self._read is None or self._read[0] != (head, self._inputs):
            variables = self._data(source.spec.variables_ref)
            try:
                commit = await self._checkout(source, head, secret, variables)
            except EdgekError as error:
                if error.retryable:
                    raise
                self._read = (head, self._inputs), error
            else:
                self._read = (commit.id, self._inputs), commit
        if isinstance(found := self._read[1], EdgekError):
            raise found.with_traceback(None)
        return found

    async def _checkout(
        self, source: GitSource, head: str, secret: Data, variables: Data
    ) -> Commit:
        """Read the newest commit, and find the projects that it must leave as they are."""
        spec = source.spec
        version = spec.variables_ref and self._version(spec.secrets()[-1])
        request = source.metadata.annotations.get(kind.SYNC)

        def digest(id_: str, applied: str) -> str:
            parts = repr((id_, spec.path, spec.namespace, version, request)).encode()
            known = [blake2b(parts + end, digest_size=16).hexdigest() for end in _DIGEST_ENDINGS]
            return applied if applied in known else known[0]

        try:
            id_, built = await self._agent.git.read(source, secret, variables)
        except Invalid as error:
            applier = self._applier(source)
            is_applied = digest(head, applier.applied.hash) == applier.applied.hash
            if is_applied and applier.is_of_another_release:
                raise _NowRefused(_text(error)) from error
            raise
        if not built.manifests:
            raise Invalid(f"{spec.path or 'it'} has no objects, so nothing is deleted")
        applier = self._applier(source)
        commit = Commit(
            id_,
            digest(id_, applier.applied.hash),
            {manifest.key: manifest for manifest in built.manifests},
            _listed([self._hidden(str(warning)) for warning in built.warnings]),
            spec.path or "",
            built.units,
            built.records,
        )
        held = await held_projects.find(self._agent.store, source, applier, commit)
        return evolve(commit, held=held)

    async def _maintain(self, source: GitSource) -> None:
        """Finds and repairs drift, and deletes what no longer needs to be kept."""
        good, applier, turn = self._good, self._applier(source), TimeSlice()
        self._held = applier.applied.held if source.spec.prune else frozenset()
        if good is None or good.digest != applier.applied.hash:
            self._good, self._drift = None, {}
            return
        changed, self._changed = self._changed | self._drift.keys(), set()
        for key in sorted(changed):
            self._drift.pop(key, None)
            manifest = good.manifests[key]
            if not good.is_held(manifest.doc) and (how := await applier.drift(manifest)):
                other = applier.elsewhere.get(key)
                self._drift[key] = f"{how}, and is also in {other}" if other else how
            await turn.rest()
        # Two sources that each put their own version back would never end.
        repairs = self._drift.keys() - applier.elsewhere.keys() if source.spec.self_heal else set()
        try:
            changes = await applier.apply(good, repairs)
        except EdgekError as error:
            cause = shown(self._hidden(_text(error)))
            log.warning("gitsource.unrepaired key=%s %s", source.key, cause)
        else:
            changes["Repaired"] = [f"{key} {self._drift.pop(key)}" for key in sorted(repairs)]
            self._report(changes)

    def _note(self, type_: str, status: str, reason: str, message: str, **facts: str) -> None:
        generation = self._source.metadata.generation
        old = get_condition(self._conditions, type_)
        same = old and (old.reason, old.observed_generation) == (reason, generation)
        if same and reason == Unreachable.reason:
            return  # The words of a network error vary, and each change would be a write.
        new = Condition(
            type=type_,
            status=status,
            reason=reason,
            message=shown(message) or None,
            observed_generation=generation,
            facts=facts,
        )
        if new.message and new.message != (old and old.message):
            self._event(reason, new.message, "Normal" if status == "True" else "Warning")
        now = times.from_epoch(int(self._agent.wall()))
        self._conditions = set_condition(self._conditions, new, now)

    def _report(self, changes: Changes) -> None:
        for reason, phrases in changes.items():
            if phrases:
                self._event(reason, "; ".join(phrases))

    def _event(self, reason: str, message: str, type_: str = "Normal") -> None:
        """The log has the whole message, while Events are limited in length and rate."""
        notice = Notice(self._source, type_, reason, shown(message))
        log.info("gitsource.%s key=%s %s", reason.lower(), self._source.key, notice.message)
        if event := self._recorder.record(notice, "git", self._agent.wall(), trio.current_time()):
            self._events.append(event)

    def _hidden(self, text: str) -> str:
        with suppress(GitRefused):
            return hidden(text, self._data(self._source.spec.variables_ref))
        return text

    def _applier(self, source: GitSource) -> Applier:
        return Applier(self._agent.config, self._agent.store, self._agent.cache, source)

    def _version(self, key: ObjectKey) -> object:
        secret = self._agent.cache.snapshot.find(key)
        return secret and (secret.metadata.uid, secret.metadata.generation)

    def _data(self, ref: LocalObjectReference | None) -> Data:
        if ref is None:
            return {}
        secret = self._agent.cache.snapshot.get(Secret, kind.SECRETS_NAMESPACE, ref.name)
        if secret is None:
            raise GitRefused(f"there is no Secret {ref.name} in {kind.SECRETS_NAMESPACE}")
        return {name: base64.b64decode(value) for name, value in secret.data.items()}


def _applied(commit: Commit) -> str:
    message = f"commit {commit.id[:12]} is applied"
    if not commit.held:
        return message
    if len(commit.held) == 1:
        kept = f"the project {min(commit.held)} keeps its objects as they are"
    else:
        kept = f"each of the projects {', '.join(commit.held)} keeps its objects as they are"
    return f"{message}, but {kept}, because {upgrade_hold.DIFFERS}"


def _edits(obj: Object) -> object:
    meta = obj.metadata
    return meta.uid, meta.generation, meta.labels, meta.annotations


def _text(error: EdgekError) -> str:
    errors = error.errors[:ERRORS_SHOWN_MAX] if isinstance(error, Invalid) else ()
    return "; ".join(map(str, errors)) or str(error)


def _listed(lines: Sequence[object]) -> tuple[str, ...]:
    more = [f"and {len(lines) - LISTED_MAX} more"] if len(lines) > LISTED_MAX else []
    return tuple(shown(str(line)) for line in (*lines[:LISTED_MAX], *more))
