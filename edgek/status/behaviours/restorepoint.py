"""How RestorePoints and ProjectHistories are shown, with the verdicts on damage and requests."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from edgek.api.codec import structure_lenient
from edgek.api.document import Document
from edgek.api.kinds.restorepoint import ImageVersion, ProjectHistory, RestorePoint, WorkloadVersion
from edgek.api.remedies.steps import remedy_of
from edgek.api.stored.point_requests import open_requests
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import SETTLING, UNSETTLED, Caution, Explanation, Verdict, at_rest
from edgek.projects.updates import history
from edgek.projects.updates.points import damage
from edgek.status.behaviours.base import Behaviour
from edgek.status.printers.describe import Reader, created
from edgek.status.printers.describe_pods import Page, times_of
from edgek.status.printers.tables import AGE, NAME, NONE, Column, at
from edgek.util.classes import evolve
from edgek.util.humanize import binary_size


def _history_state(own: ProjectHistory, snapshot: Snapshot, now: float) -> Verdict:
    """Return the verdict on the requests, with a warning for each service that is overtaken."""
    verdict = _request_state(own, snapshot, now)
    if not history.overtaken(own):
        return verdict
    from edgek.projects.updates.records import overtaken

    warnings = list(verdict.warnings)
    for mark in overtaken.pending(own, snapshot):
        steps = overtaken.steps(mark, own.key.namespace, snapshot)
        warnings.append(Caution(overtaken.problem(mark), remedy_of(steps), steps=steps))
    return evolve(verdict, warnings=tuple(warnings))


def _request_state(own: ProjectHistory, snapshot: Snapshot, now: float) -> Verdict:
    """Return the verdict on the oldest open request for a snapshot or a restore."""
    requests = open_requests(own)
    if not requests:
        return at_rest(own, snapshot, now)
    from edgek.projects.updates.points import point_requests

    request = requests[0]
    state = point_requests.state_of(own.key.namespace, request.id, snapshot)
    work = f"the restore to {request.target}" if request.target else "a restore point"
    since_s = max(0.0, now - request.asked_at)
    if state and state.wait.steps:
        reason = f"{work} waits: {state.wait.awaited}"
        return Verdict(UNSETTLED, reason, since_s, remedy=state.wait.steps)
    detail = f": {state.wait.awaited}" if state and state.wait.awaited else ""
    return Verdict(SETTLING, f"{work} is under way{detail}", since_s)


def _point_state(point: RestorePoint, snapshot: Snapshot, now: float) -> Verdict:
    """A point is Unsettled from a check that finds damage until one finds it whole."""
    found = damage.summary(point, snapshot)
    if not found:
        return at_rest(point, snapshot, now)
    from edgek.projects.updates.points import damage_advice

    _, project, name = point.key
    on_hosts = damage.summary(point, snapshot, "host")
    told = Explanation(
        f"The restore point {name} of {project} is damaged {on_hosts}",
        damage_advice.remaining_use(point, snapshot),
    )
    steps = damage_advice.steps(point, snapshot)
    return Verdict(UNSETTLED, f"it is damaged {found}", remedy=steps, told=told)


def _why_point(point: RestorePoint, _snapshot: Snapshot, _now: float) -> Iterator[str]:
    for claim in point.spec.claims:
        if claim.skipped:
            yield f"its snapshot of the claim {claim.name} lacks {claim.skipped}"


def _images_cell(doc: Document, _now: float) -> str:
    workloads = (doc.get("spec") or {}).get("workloads") or ()
    names = (image["image"] for workload in workloads for image in workload.get("images") or ())
    return ",".join(dict.fromkeys(names)) or NONE


def _describe_point(page: Page, doc: Document, _reader: Reader, _now: float) -> None:
    point = structure_lenient(doc)
    assert isinstance(point, RestorePoint)
    page.field("Taken", times_of((doc.get("spec") or {}).get("takenAt")))
    page.field("Reason", point.spec.reason)
    page.field("Next Images", _listed(point.spec.next_images))
    page.field("Lacks", ", ".join(point.spec.lacks) or NONE)
    rows = [
        (claim.name, claim.node, binary_size(claim.size_bytes or 0), ", ".join(claim.left_out))
        for claim in point.spec.claims
    ]
    page.table("Claims", ("Name", "Node", "Size", "Left Out"), rows)
    _describe_versions(page, point.spec.workloads)


def _describe_history(page: Page, doc: Document, _reader: Reader, _now: float) -> None:
    own = structure_lenient(doc)
    assert isinstance(own, ProjectHistory)
    created(page, doc)
    page.field("Started Images", _listed(history.started(own)))
    page.field("Undone Images", _listed(history.undone(own)))
    _describe_versions(page, own.spec.workloads)


def _describe_versions(page: Page, versions: Iterable[WorkloadVersion]) -> None:
    rows = [(version.kind, version.name, _listed(version.images)) for version in versions]
    page.table("Workloads", ("Kind", "Name", "Images"), rows)


def _listed(images: Iterable[ImageVersion]) -> str:
    """Return the images' names with their digests."""
    names = ("@".join((image.image.partition("@")[0], *image.digests[:1])) for image in images)
    return ", ".join(names) or NONE


_IMAGES = Column("Images", _images_cell)
RESTORE_POINT = Behaviour(
    kind=RestorePoint,
    columns=(NAME, Column("Reason", at("spec", "reason")), _IMAGES, AGE),
    settled=_point_state,
    describe=_describe_point,
    why=_why_point,
)
PROJECT_HISTORY = Behaviour(
    kind=ProjectHistory,
    columns=(NAME, _IMAGES, AGE),
    settled=_history_state,
    describe=_describe_history,
)
