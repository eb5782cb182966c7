"""Keeps a damaged replica, snapshot or trash entry from being used, until a person agrees.

A refusal carries a token, which only the refused client gets. It returns the token once the person
has agreed, and repeats its request. The agreement is only in the memory of the copy's node, and
covers only the damage that was shown.
"""

from __future__ import annotations

import secrets
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import trio

from edgek.api.meta import ObjectKey
from edgek.api.remedies import advice
from edgek.controllers.claims import replicas
from edgek.controllers.storage import retention
from edgek.errors import Conflict
from edgek.storage.context import Context
from edgek.storage.copies.checks import damage_summary
from edgek.storage.copies.node import NodeCopies
from edgek.storage.worker import jobs
from edgek.util import progress

if TYPE_CHECKING:
    from edgek.storage.worker.transfer.damage import Answer

AGREED_S = 3600.0  # for which an agreement that was not used lasts
RECENT_S = 60.0  # for which the later steps of one restore rely on its first comparison


class Damaged(Conflict):
    """A copy differs from its listing."""

    retryable = False

    def __init__(self, what: str, found: Answer, hint: str) -> None:
        self.files = damage_summary(found)
        super().__init__(f"{what} is damaged: {self.files}", hint=hint)


class _Refusal(NamedTuple):
    token: str
    claim_uid: str
    digest: str
    agreed_until: float = -inf


class DamageGate:
    def __init__(self, context: Context, copies: NodeCopies) -> None:
        self._context = context
        self._copies = copies
        self._refusals = dict[tuple[Path, str, bool], _Refusal]()  # by directory and use
        self._whole_until = dict[Path, float]()

    async def check(
        self,
        data: Path,
        what: str,
        *,
        replaces: bool = False,
        within: str = ".",
        command: str = "",
        is_later_step: bool = False,
        live: str = "",
        reads_contents: bool = True,
    ) -> list[str]:
        """Compare the files at or below `within` of a copy or a trash entry with their listing.
        Raises Damaged unless they are whole, or a person has agreed, as `command` asks them to.

        A snapshot's contents are compared with its digests too, except those of the files that look
        the same in the volume at `live`. A caller that `replaces` live files must leave those at
        the returned paths as they are."""
        now = trio.current_time()
        self._whole_until = {path: at for path, at in self._whole_until.items() if at > now}
        if is_later_step and data in self._whole_until:
            return []
        self._whole_until.pop(data, None)
        place = str(data.parents[1] if data.name == "data" else data.with_name(f".{data.name}"))
        key = (data, within, replaces)
        where = f"{what} on node {self._context.config.node_name}"

        async def compare(*, mends: bool) -> Answer:
            job = jobs.DAMAGE(place=place, within=within, mends=mends)
            with progress.step("Checking the copy"):
                found = await self._copies.workers.query(f"check {what}", job)
            if replaces and found["topmost"] is None:
                raise Damaged(where, found, "it is too damaged to replace live files; use another")
            return found

        if reads_contents and not Path(place).name.startswith(replicas.PREFIX):
            with progress.step("Checking the copy"):
                contents = jobs.CHECK_TO_RESTORE(place=place, within=within, live=live)
                await self._copies.workers.query(f"check {what}", contents)
        found = await compare(mends=False)
        if not found["count"]:
            if within == ".":
                self._whole_until[data] = trio.current_time() + RECENT_S
            return []
        refusal = self._refusals.get(key)
        if refusal is None or refusal.digest != found["digest"]:
            refusal = _Refusal(secrets.token_hex(16), found["claim_uid"], found["digest"])
            self._refusals[key] = refusal
        if refusal.agreed_until < now:
            claim = self._claim(refusal)
            raise Damaged(where, found, advice.past_damage(command)).with_facts(
                damage=refusal.token,
                node=self._context.config.node_name,
                namespace=claim.namespace,
                claim=claim.name,
            )
        # A directory's wrong owner or mode must neither be restored nor keep its files back.
        found = await compare(mends=True)
        self._refusals[key] = refusal._replace(digest=found["digest"])
        return found["topmost"] or []

    def agree(self, token: str, claim: ObjectKey | None) -> None:
        """Note a person's agreement, if the copy is of that `claim`. An administrator names none.
        Raises Conflict."""
        for key, refusal in self._refusals.items():
            if refusal.token == token and claim in (None, self._claim(refusal)):
                self._refusals[key] = refusal._replace(agreed_until=trio.current_time() + AGREED_S)
                return
        raise Conflict("that damage is no longer on record", hint="repeat the command")

    def _claim(self, refusal: _Refusal) -> ObjectKey:
        """Return the key of the copy's claim, which is blank if that has been deleted."""
        claim = retention.claim_with(refusal.claim_uid, self._context.snapshot)
        return claim.key if claim else ObjectKey("", "", "")

    def forget(self, claim_uid: str = "", within: str = "") -> None:
        """End the agreements for a claim or a path that has been restored, so that the next
        restore asks again."""
        for key, refusal in list(self._refusals.items()):
            if key[1] == within or (refusal.claim_uid == claim_uid and not within):
                del self._refusals[key]
        self._whole_until.clear()
