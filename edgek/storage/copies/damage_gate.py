"""Keeps a damaged replica, snapshot or trash entry from being used, until a person agrees.

A refusal carries a token, which only the refused client gets. It returns the token once the person
has agreed, and repeats its request. The agreement is only in the memory of the copy's node, and
covers only the damage that was shown.
"""

from __future__ import annotations

import secrets
from collections.abc import Awaitable, Callable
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
from edgek.storage.copies import point_damage
from edgek.storage.copies.checks import damage_summary
from edgek.storage.copies.findings import Checked, Findings
from edgek.storage.copies.node import NodeCopies
from edgek.storage.worker import jobs
from edgek.util import progress

if TYPE_CHECKING:
    from edgek.storage.worker.transfer.damage import Answer

AGREED_S = 3600.0  # for which an agreement that was not used lasts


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
        self._refusals = dict[Checked, _Refusal]()

    async def check(
        self,
        data: Path,
        what: str,
        *,
        replaces: bool = False,
        within: str = ".",
        command: str = "",
        instead: str = "too much of it is damaged; use another copy",
        findings: Findings | None = None,
        check_contents: Callable[[], Awaitable[None]] | None = None,
    ) -> list[str]:
        """Compare the files at or below `within` of a copy or a trash entry with their listing.
        Raises Damaged unless they are whole, or a person has agreed, as `command` asks them to.
        If nothing is left that a person could agree to, its hint is `instead`.

        All of a snapshot's contents are compared with its digests first, unless the caller has its
        own `check_contents`, which marks the rotten files. A caller that `replaces` live files must
        leave those at the returned paths as they are.

        A copy that has passed is noted in the request's `findings`, and not compared again."""
        key = Checked(data, within, replaces)
        passed = findings.damaged if findings else {}
        if key in passed:
            return list(passed[key])
        now = trio.current_time()
        place = str(data.parents[1] if data.name == "data" else data.with_name(f".{data.name}"))
        me = self._context.config.node_name
        where = f"{what} on node {me}"

        async def compare(job: jobs.Call[Answer]) -> Answer:
            with progress.step("Checking the copy"):
                found = await self._copies.workers.query(f"check {what}", job)
            files = damage_summary(found) if found["count"] else ""
            copy = Path(place).name
            await point_damage.record(self._context, me, copy, files, is_partial=within != ".")
            if replaces and found["topmost"] is None:
                raise Damaged(where, found, instead)
            return found

        with progress.step("Checking the copy"):
            if check_contents:
                await check_contents()
            elif not Path(place).name.startswith(replicas.PREFIX):
                contents = jobs.CHECK_TO_RESTORE(place=place, within=within)
                await self._copies.workers.query(f"check {what}", contents)
        found = await compare(jobs.DAMAGE(place=place, within=within))
        if not found["count"]:
            passed[key] = []
            return []
        refusal = self._refusals.get(key)
        if refusal is None or refusal.digest != found["digest"]:
            refusal = _Refusal(secrets.token_hex(16), found["claim_uid"], found["digest"])
            self._refusals[key] = refusal
        if refusal.agreed_until < now:
            claim = self._claim(refusal)
            raise Damaged(where, found, advice.past_damage(command)).with_facts(
                damage=refusal.token,
                node=me,
                namespace=claim.namespace,
                claim=claim.name,
            )
        # A directory's wrong owner or mode must neither be restored nor keep its files back.
        found = await compare(jobs.MEND_DIRECTORIES(place=place, within=within))
        self._refusals[key] = refusal._replace(digest=found["digest"])
        passed[key] = found["topmost"] or []
        return list(passed[key])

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
            if key.within == within or (refusal.claim_uid == claim_uid and not within):
                del self._refusals[key]
