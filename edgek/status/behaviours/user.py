"""Users of the API's TLS port."""

from __future__ import annotations

import json

from attrs import evolve

from edgek.api.kinds.user import User
from edgek.api.machinery import times
from edgek.api.remedies.advice import changing
from edgek.api.remedies.steps import Step, edgek
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.settled import UNSETTLED, Caution, Verdict, at_rest
from edgek.status.behaviours.base import Behaviour
from edgek.status.printers.ages import DAY, YEAR
from edgek.status.printers.describe import Reader
from edgek.status.printers.describe_pods import Page, labels
from edgek.status.printers.tables import AGE, NAME, NONE, Column, at, joined

NOTICE_S = 14 * DAY
_groups = joined("spec", "groups")


def _settled(user: User, snapshot: Snapshot, now: float) -> Verdict:
    verdict, name = at_rest(user, snapshot, now), user.metadata.name
    if user.spec.expires is None:
        return verdict
    ends = times.to_epoch(user.spec.expires)
    left_s, when = ends - now, times.epoch_to_wire(ends)
    if left_s > NOTICE_S:
        return evolve(verdict, changes_in_s=left_s - NOTICE_S)
    later = json.dumps({"spec": {"expires": times.epoch_to_wire(ends + YEAR)}})
    extend = changing(user.key, edgek("patch", "user", name, "--type", "merge", "-p", later))
    revoke = edgek("user", "revoke", name)
    remedy = f"extend it with `{extend}`, or run: {revoke}"
    steps = Step("extend it with", extend), Step("run:", revoke)
    if left_s > 0:
        warning = Caution(f"its certificate expires at {when}", remedy, steps=steps)
        return evolve(verdict, warnings=(warning,), changes_in_s=left_s)
    reason = f"its certificate expired at {when}"
    if 0 <= verdict.since_s + left_s <= NOTICE_S:  # A user for a few days was meant to end.
        return evolve(verdict, warnings=(Caution(reason, remedy, steps=steps),))
    return Verdict(UNSETTLED, reason, -left_s, remedy=steps)


def _describe(page: Page, doc: Document, _reader: Reader, now: float) -> None:
    labels(page, doc["metadata"])
    page.field("Key", doc.get("spec", {}).get("keyFingerprint", NONE))
    page.field("Groups", _groups(doc, now))
    page.field("Expires", doc.get("spec", {}).get("expires", "never"))


USER = Behaviour(
    kind=User,
    settled=_settled,
    describe=_describe,
    columns=(
        NAME,
        Column("Groups", _groups),
        Column("Expires", at("spec", "expires", default="never")),
        AGE,
    ),
)
