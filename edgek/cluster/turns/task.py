"""Asks for turns under trio, and answers the questions of other members.

`Turns` is one host's part, and a `Turn` is one request's. A host without peers asks nobody, and one
that makes no edit opens no stream.
"""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.cache.hosts import HostState
from edgek.cluster.membership import Membership, Peer, View
from edgek.cluster.store.api import Write
from edgek.cluster.store.edits.edit_stamps import EditStamps
from edgek.cluster.store.reading import ReadSide
from edgek.cluster.turns import asking, wire
from edgek.cluster.turns.arbiter import Arbiter
from edgek.cluster.turns.link import Link
from edgek.cluster.turns.wire import Answer, End, GiveBack, Question
from edgek.errors import BadRequest, Compacted, Conflict, EdgekError, PeerUnavailable
from edgek.util.tasks.timeslice import TimeSlice

Dial = Callable[[Peer, str], Awaitable[trio.abc.Stream]]  # peer, protocol; authenticates the peer
Objects = Mapping[ObjectKey, EditStamps]


class Superseded(Exception):
    """An object was edited while the request waited, so the request must start again."""


class Turns:
    """One host's arbiter, and its links to the others. The links run in `nursery`."""

    def __init__(
        self,
        store: ReadSide,
        membership: Membership,
        state_of: Callable[[str], HostState],
        dial: Dial,
        nursery: trio.Nursery,
        chance: Callable[[], float] = random.random,
    ) -> None:
        self.store = store
        self.chance = chance
        self.arbiter = Arbiter()
        self.under_way: dict[int, Turn] = {}  # this host's requests, by ticket
        self._membership = membership
        self._state_of = state_of
        self._dial = dial
        self._nursery = nursery
        self._links: dict[str, Link] = {}
        self._answering = trio.Lock()
        membership.listen(self._close_links)

    @property
    def is_alone(self) -> bool:
        return len(self._membership.view.live) == 1

    async def serve(self, stream: trio.abc.Stream, host: str) -> None:
        """Answer an authenticated member until it closes the stream. Raises BadRequest."""
        decoder = wire.Decoder()
        while data := await stream.receive_some():
            for message in decoder.feed(data):
                if isinstance(message, Question):
                    await stream.send_all(wire.encode(await self._answer(host, message)))
                elif isinstance(message, Answer):
                    raise BadRequest("read message: it answers no question")
                else:
                    self.arbiter.take_back(host, message)

    def questions(self, ticket: int, objects: Objects) -> dict[str, Question]:
        silent = {member for member, link in self._links.items() if link.is_silent}
        members = asking.arbiters(self._membership.view, self._state_of, silent)
        return asking.questions(ticket, objects, members)

    async def ask(self, questions: Mapping[str, Question]) -> list[str]:
        """Ask all those members at once, and return the ones that said no."""
        me = self._membership.view.me
        links = {member: self._link(member) for member in questions if member != me}
        sent = {member: link.ask(questions[member]) for member, link in links.items()}
        silent_at = trio.current_time() + asking.SILENCE_S
        answers = {me: await self._answer(me, questions[me])} if me in questions else {}
        with trio.move_on_at(silent_at):
            for pending in sent.values():
                await pending.done.wait()
        for member, pending in sent.items():
            if pending.answer is not None:
                answers[member] = pending.answer
                self.arbiter.note_ticket(pending.answer.highest)
            elif not pending.done.is_set():
                links[member].note_silence(f"no answer in {asking.SILENCE_S:g} s")
        return [member for member, answer in answers.items() if not answer.is_yes]

    def tell(self, members: Collection[str], message: GiveBack | End) -> None:
        for member in members:
            if member == self._membership.view.me:
                self.arbiter.take_back(member, message)
            elif member in self._links:
                self._links[member].tell(message)

    async def stamps(self, keys: Collection[ObjectKey]) -> Objects:
        found, time_slice = {}, TimeSlice()
        for key in keys:
            found[key] = self.store.replica.edit_stamps(key)
            await time_slice.rest()
        return found

    async def _answer(self, host: str, question: Question) -> Answer:
        async with self._answering:  # Another answer could end a yes that these stamps lack.
            logs = self.store.replica.positions()
            known = await self.stamps(question.objects)
            return self.arbiter.answer(host, question, known, logs, trio.current_time())

    def _link(self, member: str) -> Link:
        if member not in self._links:
            self._links[member] = Link(member, partial(self._connect, member))
            self._nursery.start_soon(self._links[member].run)
        return self._links[member]

    async def _connect(self, member: str) -> trio.abc.Stream:
        peer = self._membership.view.peers.get(member)
        if peer is None:
            raise PeerUnavailable(f"talk to {member}: it is no longer a member")
        return await self._dial(peer, wire.PROTOCOL)

    def _close_links(self, view: View) -> None:
        for member in [member for member in self._links if member not in view.live]:
            self._links.pop(member).close()


class Turn:
    """One request's place in line. The request must `leave` it at its end.

    `can_repeat` says that the request starts again after Superseded. `names_version` says whether
    its client asked for a certain resourceVersion."""

    def __init__(
        self, turns: Turns, *, can_repeat: bool, names_version: Callable[[], Awaitable[bool]]
    ) -> None:
        self._turns = turns
        self._can_repeat = can_repeat
        self._names_version = names_version
        self._ticket = 0  # 0 until it first needs a turn
        self._deadline = 0.0
        self._keys: frozenset[ObjectKey] = frozenset()
        self._asked: set[str] = set()
        self._left = trio.Event()

    @asynccontextmanager
    async def taken(self, writes: Sequence[Write]) -> AsyncIterator[None]:
        """Wait for the turn of the objects that the writes change. The block commits them.

        Raises Superseded, or Conflict if the time is up and the client named a version."""
        objects = {} if self._turns.is_alone else await self._changed_by(writes)
        try:
            if objects:
                await self._take(objects)
            yield
        except Superseded:
            raise  # The request keeps its place in line.
        except BaseException as error:
            if not isinstance(error, EdgekError):
                self._asked.clear()  # The commit may still happen, so its yeses must expire.
            self.leave()
            raise
        replica = self._turns.store.replica
        self._end(End(self._ticket, replica.origin, replica.position(replica.origin).seq))
        self._ticket = 0

    def leave(self) -> None:
        """Give back all yeses and the place in line."""
        self._end(End(self._ticket))

    def _end(self, message: End) -> None:
        self._turns.tell(sorted(self._asked), message)
        self._asked.clear()
        if self._turns.under_way.pop(self._ticket, None) is not None:
            self._left.set()
            self._left = trio.Event()

    async def _changed_by(self, writes: Sequence[Write]) -> Objects:
        found, time_slice = {}, TimeSlice()
        for write in writes:
            stamps = self._turns.store.replica.stamps_before(write)
            if stamps is not None:
                found[write.key] = stamps
            await time_slice.rest()
        return found

    async def _take(self, objects: Objects) -> None:
        if not self._ticket:
            self._ticket = self._turns.arbiter.next_ticket()
            self._deadline = trio.current_time() + asking.PATIENCE_S
        self._keys = frozenset(objects)
        self._turns.under_way[self._ticket] = self
        if trio.current_time() < self._deadline:
            with trio.move_on_at(self._deadline):
                await self._wait_for_yeses(objects)
                return
        if await self._names_version():
            raise Conflict(
                f"write {min(objects)}: another host is changing it",
                hint="read it again and repeat the change",
            )

    async def _wait_for_yeses(self, objects: Objects) -> None:
        while earlier := self._earlier_on_this_host():
            await earlier._left.wait()
            if not self._earlier_on_this_host():
                objects = await self._reread(objects)
        refusals = 0
        while not await self._ask(objects):
            refusals += 1
            await self._wait_for_newer(objects, asking.pause_s(refusals, self._turns.chance()))
            objects = await self._reread(objects)

    def _earlier_on_this_host(self) -> Turn | None:
        """Return the request that is directly ahead. Only the first in line asks the arbiters."""
        ahead = [
            ticket
            for ticket, other in self._turns.under_way.items()
            if ticket < self._ticket and not other._keys.isdisjoint(self._keys)
        ]
        return self._turns.under_way[max(ahead)] if ahead else None

    async def _ask(self, objects: Objects) -> bool:
        """Return whether no arbiter said no. Otherwise the yeses of the others are given back."""
        questions = self._turns.questions(self._ticket, objects)
        self._asked.update(questions)
        refusing = await self._turns.ask(questions)
        if refusing:
            self._turns.tell([m for m in questions if m not in refusing], GiveBack(self._ticket))
        return not refusing

    async def _wait_for_newer(self, objects: Objects, seconds: float) -> None:
        with self._turns.store.watch(sorted({key.kind for key in objects})) as watcher:
            if await self._turns.stamps(objects) != objects:
                return
            with trio.move_on_after(seconds), suppress(Compacted):
                while not any(event.key in objects for event in await watcher.batch()):
                    pass

    async def _reread(self, objects: Objects) -> Objects:
        """Return the present stamps. Raises Superseded."""
        present = await self._turns.stamps(objects)
        if self._can_repeat and present != objects:
            raise Superseded
        return present
