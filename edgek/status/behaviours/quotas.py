"""ResourceQuotas and LimitRanges."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.kinds.limitrange import LimitRange
from edgek.api.kinds.resourcequota import ResourceQuota
from edgek.api.remedies.steps import Step
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.admission.steps.quota import used
from edgek.controllers.settled import UNSETTLED, Verdict, at_rest
from edgek.controllers.workloads import quota as controller
from edgek.projects.wording import edit
from edgek.status.behaviours.base import Behaviour
from edgek.status.printers.describe import Reader
from edgek.status.printers.describe_pods import Page
from edgek.status.printers.tables import AGE, NAME, Cell, Column, at

_BOUNDS = {
    "Min": "min",
    "Max": "max",
    "Default Request": "defaultRequest",
    "Default Limit": "default",
    "Max Limit/Request Ratio": "maxLimitRequestRatio",
}


def _settled(quota: ResourceQuota, snapshot: Snapshot, now: float) -> Verdict:
    problem = controller.excess(quota, quota.status.used)
    if not problem:
        return at_rest(quota, snapshot, now)
    steps = Step("delete or scale down something"), edit("raise the quota", quota)
    return Verdict(UNSETTLED, problem, remedy=steps)


def _why(quota: ResourceQuota, snapshot: Snapshot, now: float) -> Iterator[str]:
    total = used(quota, snapshot)
    for name, hard in sorted(quota.spec.hard.items()):
        yield f"{name}: {total[name]} of {hard} used"
    if controller.excess(quota, total):
        yield "nothing more is admitted until you delete something or raise the quota"


def _rows(doc: Document) -> list[tuple[str, str, str]]:
    status = doc.get("status") or {}
    hard, have = status.get("hard") or {}, status.get("used") or {}
    return [(name, have.get(name, "0"), hard[name]) for name in sorted(hard)]


def _summary(*, limits: bool) -> Cell:
    return lambda doc, _: ", ".join(
        f"{name}: {have}/{hard}"
        for name, have, hard in _rows(doc)
        if name.startswith("limits.") == limits
    )


def _describe_quota(page: Page, doc: Document, _reader: Reader, _now: float) -> None:
    spec = doc.get("spec") or {}
    terms = (spec.get("scopeSelector") or {}).get("matchExpressions") or ()
    selected = (" ".join((t["scopeName"], t["operator"], *t.get("values", ()))) for t in terms)
    if scopes := [*spec.get("scopes", ()), *selected]:
        page.field("Scopes", ", ".join(scopes))
    page.table("Resources", ("Resource", "Used", "Hard"), _rows(doc))


def _describe_range(page: Page, doc: Document, _reader: Reader, _now: float) -> None:
    rows = [
        (item["type"], name, *(item.get(field, {}).get(name, "-") for field in _BOUNDS.values()))
        for item in (doc.get("spec") or {}).get("limits") or ()
        for name in sorted({name for field in _BOUNDS.values() for name in item.get(field, ())})
    ]
    page.table("Limits", ("Type", "Resource", *_BOUNDS), rows)


RESOURCE_QUOTA = Behaviour(
    kind=ResourceQuota,
    settled=_settled,
    why=_why,
    describe=_describe_quota,
    columns=(
        NAME,
        Column("Request", _summary(limits=False)),
        Column("Limit", _summary(limits=True)),
        AGE,
    ),
)

LIMIT_RANGE = Behaviour(
    kind=LimitRange,
    describe=_describe_range,
    columns=(NAME, Column("Created At", at("metadata", "creationTimestamp"))),
)
