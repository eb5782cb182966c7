"""Checks and repairs of stored copies, and both ends of the requests for them between nodes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

import trio

from edgek.errors import BadRequest, Unavailable
from edgek.storage.copies.peers import Peers
from edgek.storage.copies.store import (
    CopyStore,
)
from edgek.storage.worker import jobs, wire
from edgek.util.humanize import first_few

if TYPE_CHECKING:
    from edgek.storage.worker.folders import content_check
    from edgek.storage.worker.folders.contents import Piece


STEP_S = 1800.0  # for one step of a check, which may have to wait for a pass


class CopyChecks:
    """Checks the copies on this node."""

    def __init__(self, store: CopyStore, node: str) -> None:
        self._store = store
        self._me = node

    async def damage(self, name: str, shown: int = 10) -> str:
        """Compare a replica or snapshot with its listing, once a running pass has ended, and return
        the `damage_summary`. This reads no content and writes nothing. Raises NotFound."""
        job = jobs.DAMAGE(place=await self._store.place(name))
        return damage_summary(await self._store.workers.query(f"check the copy {name}", job), shown)

    async def complete_digests(self, name: str) -> None:
        """Hash the files of a new snapshot that its transfer has not hashed. Raises NotFound."""
        job = jobs.COMPLETE_DIGESTS(place=await self._store.place(name))
        await self._store.workers.query(f"record the digests of {name}", job)

    async def check_contents(self, name: str, live: str, checked: str) -> content_check.Answer:
        """Compare all files of a snapshot with their digests: see `content_check.check_all`."""
        with suppress(Unavailable):  # A full or damaged disk must not hinder the check.
            await self.complete_digests(name)
        job = jobs.CHECK_CONTENTS(place=await self._store.place(name), live=live, checked=checked)
        return await self._store.workers.query(f"check the copy {name}", job)

    async def refetch(self, name: str, paths: Sequence[str] = ()) -> None:
        """Have a replica's next pass take these files anew from the source, and also all that
        differ from its listing. The request is stored with the replica. Raises NotFound."""
        job = jobs.REFETCH(place=await self._store.place(name), paths=paths)
        await self._store.workers.run(f"prepare the repair of {name}", job)

    async def digests(
        self, name: str, tenth: int | None, only: Sequence[Piece] | None, after: Piece | None
    ) -> list[Piece]:
        """Return the next pieces of a replica with their digests: see `contents.digests`."""
        job = jobs.DIGESTS(place=await self._store.place(name), tenth=tenth, only=only, after=after)
        return await self._store.workers.query(f"read the copy {name}", job, is_large=True)

    async def answer(self, request: Mapping[str, Any]) -> str | list[Piece] | None:
        """Do the step that another node's `RemoteReplica` asks for."""
        name = request["name"]
        job = request["job"]
        match request["check"]:
            case "damage":
                return await self.damage(name, shown=3)
            case "refetch":
                await self.refetch(name, job["paths"])
                return None
            case "digests":
                return await self.digests(name, job["tenth"], job["only"], job["after"])
            case step:
                raise BadRequest(f"node {self._me} knows no step {step[:50]!r} of a check")


class RemoteReplica:
    """The replica `name` on another node. Each method has that node run the one of `CopyChecks`."""

    def __init__(self, peers: Peers, node: str, name: str) -> None:
        self._peers = peers
        self._node = node
        self._name = name

    async def damage(self) -> str:
        summary: str = (await self._ask("damage", {}))["answer"]
        return summary

    async def refetch(self, paths: Sequence[str] = ()) -> None:
        await self._ask("refetch", {"paths": paths})

    async def digests(
        self, tenth: int | None, only: Sequence[Piece] | None, after: Piece | None
    ) -> list[Piece]:
        reply = await self._ask("digests", {"tenth": tenth, "only": only, "after": after})
        pieces: list[Piece] = reply["answer"]
        return pieces

    async def _ask(self, step: str, job: Mapping[str, object]) -> wire.Message:
        request = {"check": step, "name": self._name, "job": job}
        with limited_step():
            return await self._peers.ask(
                self._node, request, f"check the copy on node {self._node}"
            )


@contextmanager
def limited_step() -> Iterator[None]:
    """Raise Unavailable if one step of a check does not end, as on a disk that hangs."""
    with trio.move_on_after(STEP_S) as limit:
        yield
    if limit.cancelled_caught:
        raise Unavailable(f"a disk gave no answer in {STEP_S / 60:.0f} minutes")


def damage_summary(found: Mapping[str, Any], shown: int = 10) -> str:
    """Return the first files of a `damage.Answer` as printable text, or "" if it has none."""
    first = [f"{path[-200:]!r} {problem}" for path, problem in found["first"][:shown]]
    return first_few(first, found["count"])
