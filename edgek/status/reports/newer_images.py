"""What `edgek update` and the dashboard say about a workload's images. The functions are pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from edgek.api.document import Document
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec.options import HEALTHCHECK
from edgek.api.remedies.advice import command, login
from edgek.api.stored import digests, offers, running_images
from edgek.api.stored.group_record import PROBATION
from edgek.api.stored.update_record import ROLLED_BACK, Update, as_run, update_of
from edgek.api.workload import Workload
from edgek.cluster.accounts import pull_secret_names
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import SETTLED, UNSETTLED
from edgek.controllers.storage import places
from edgek.controllers.workloads import snapshots
from edgek.errors import EdgekError
from edgek.host.runtime import image_names
from edgek.projects import wording
from edgek.projects.updates import port_check, probation
from edgek.projects.updates.attempts import group_state, migrations
from edgek.projects.updates.triggers import start_update
from edgek.status.behaviours.registry import settled
from edgek.status.printers.ages import human
from edgek.util.humanize import binary_size

RETURN_S = 120.0  # For this long, a rollback counts as under way until an old pod is ready.
Problems = Mapping[tuple[ObjectKey, str], EdgekError]  # why the check of a workload's image failed
_Standing = tuple[str, str, list[str]]  # a state, its message, and notes


def item(
    workload: Workload,
    snapshot: Snapshot,
    now: float,
    problems: Problems | None,
    *,
    named: bool = False,
) -> Document:
    """Without `problems`, those of the last scheduled check are shown. `named` is as for `take`."""
    key, service = workload.key, wording.service_of(workload, snapshot)
    checks = dict(_checks(workload, problems))
    state, message = _progress(workload, snapshot, now)
    notes = list(_check_problems(workload, checks, snapshot))
    if not state:
        state, message, more = _at_rest(workload, snapshot, named=named)
        notes += more
    return {
        "namespace": key.namespace,
        "kind": key.kind,
        "name": key.name,
        "service": service,
        "state": state,
        "message": message,
        "notes": notes,
        "images": list(_images(workload, checks, now)),
        "checked": problems is not None,
    }


def _checks(workload: Workload, problems: Problems | None) -> Iterator[tuple[str, offers.Offer]]:
    """Yield each image that a registry has, with the result of its last check."""
    known = offers.known(workload)
    for image in digests.pullable(digests.with_stand_ins(workload)):
        offer = known.get(image, offers.Offer())
        if problems is not None:
            offer = offer.with_problem(problems.get((workload.key, image)))
        yield image, offer


def _check_problems(
    workload: Workload, checks: Mapping[str, offers.Offer], snapshot: Snapshot
) -> Iterator[str]:
    for image, offer in checks.items():
        if not (offer.problem and workload.desired()):
            continue
        yield f"{image} could not be checked: {offer.problem}"
        if offer.needs_login():
            pod = Pod(metadata=workload.metadata, spec=workload.template().spec)
            registry = image_names.full(image).partition("/")[0]
            step = login(registry, pod.metadata, pull_secret_names(pod, snapshot))
            yield f"if it is private, {step.text()}"


def _images(
    workload: Workload, checks: Mapping[str, offers.Offer], now: float
) -> Iterator[Document]:
    """Yield each image with the version that runs, and the one that is offered."""
    record, newer = digests.record_of(workload), offers.of(workload, failed=True)
    runs = digests.run_by(as_run(workload).template(), record)
    failed = {i: d for i, d in digests.of(workload).items() if d not in runs.get(i, ())}
    others = running_images.of_workload(workload)
    in_place_of = {c.image: others.get(c.name) for c in workload.template().spec.every_container}
    for image, offer in checks.items():
        own = runs.get(image) or [offer.over]
        versions = {offer.over: offer.was, offer.digest: offer.version}
        versions = {digest: text for digest, text in versions.items() if text} | record.versions
        running = next(filter(None, map(versions.get, own)), _short(own[0]))
        entry: dict[str, object] = {
            "image": image,
            "running": in_place_of.get(image) or running,
            "problem": offer.problem if workload.desired() else "",
        }
        if image in newer or (image in failed and failed[image] == offer.digest):
            entry |= {
                "offered": offer.version or _short(offer.digest),
                "digest": offer.digest,
                "age": human(max(0, int(now - offer.seen))),
                "seen": offer.seen,
                "size": binary_size(offer.size) if offer.size else "",
                "sizeBytes": offer.size,
            }
        yield entry


def _at_rest(workload: Workload, snapshot: Snapshot, *, named: bool) -> _Standing:
    """Return the standing of a workload that is not being updated."""
    if offers.of(workload, failed=True):
        return _offered(workload, snapshot, named=named)
    update = update_of(workload)
    if update and update.state == ROLLED_BACK and digests.is_taken(workload):
        return _rolled_back(workload, update, snapshot)
    return "Current", "", []


def _offered(workload: Workload, snapshot: Snapshot, *, named: bool) -> _Standing:
    due = offers.of(workload, failed=named)
    if not due:
        retry = wording.update(workload)
        return "Skipped", f"that image was rolled back; to try it again, run `{retry}`", []
    ran = {key.partition(" ")[2] for key in digests.record_of(workload).ids}
    again = (image for image, offer in due.items() if offer.digest in ran)
    notes = [f"it has run this {image} before, and went back" for image in again]
    why_not = "" if named else start_update.why_only_by_name(workload)
    if why_not := why_not or start_update.why_unsafe(workload, snapshot):
        return "Skipped", why_not, notes
    return "Offered", "", [*_cautions(workload, snapshot), *notes]


def _rolled_back(workload: Workload, update: Update, snapshot: Snapshot) -> _Standing:
    message = f"it was rolled back: {update.fault}"
    if update.group and update.group.is_undone_by_hand:
        message = "its update was undone"
    retry = wording.retry(workload)
    notes = [f"that image is not tried again until its tag moves, or you run `{retry}`"]
    has_data = update.data or (update.group and update.group.claims)
    if has_data and not wording.service_of(workload, snapshot):
        notes.append(f"`{command('why', workload.key)}` says what became of the data")
    return "RolledBack", message, notes


def _progress(workload: Workload, snapshot: Snapshot, now: float) -> tuple[str, str]:
    """Return Updating, or Waiting if a person must act, and a sentence. Otherwise return ""s."""
    if not digests.is_taken(workload):
        return "", ""
    update, state = update_of(workload), start_update.under_way(workload, snapshot)
    if update and update.group and update.group.is_led:
        if update.new is None and probation.is_current(update, workload):
            return "", ""  # The update is another member's.
        state = state or "it is being rolled back"
    if state:
        group = group_state.state_of(workload, snapshot)
        if group and group.wait.steps:
            return "Waiting", f"{group.wait.awaited}; {group.wait.remedy}"
        if not group and (problem := snapshots.problem(workload, snapshot)):
            return "Waiting", "; ".join(problem)
        if group and group.fault and not group.is_over:
            doing = group.wait.awaited or state
            return "Updating", f"the update has failed, and is undone: {doing}"
        verdict = settled(workload, snapshot, now)
        told = verdict.reason if verdict.state != SETTLED else ""
        if wording.service_of(workload, snapshot):
            why = f"it does not work so far; see `edgek why {workload.key.namespace}`"
            told = why if verdict.state == UNSETTLED else ""
            if group and group.phase != PROBATION:
                told = "its new version is being prepared"
        return "Updating", (group and group.wait.awaited) or told or state
    if update and update.state == ROLLED_BACK and now < update.since + RETURN_S:
        old = probation.pods_of(workload, snapshot)[1]
        if not any(podstate.is_active(pod) and podstate.is_ready(pod) for pod in old):
            return "Updating", "the update has failed, and the last good version is starting"
    return "", ""


def _cautions(workload: Workload, snapshot: Snapshot) -> Iterator[str]:
    """Yield what an update of this workload cannot notice or undo."""
    template = workload.template()
    containers = template.spec.containers
    if not any(c.readiness_probe or c.liveness_probe or c.startup_probe for c in containers):
        uses_image_check = HEALTHCHECK in template.metadata.annotations
        unless = "unless its image has one, " if uses_image_check else ""
        ports = " and its published TCP ports" if port_check.probed_ports(template) else ""
        if port_check.recorded(workload, snapshot):
            ports = " and the TCP ports on which it listens"
        yield f"{unless}it has no health check, so an update is judged only by its exits{ports}"
    for job in snapshot.list(Job, workload.key.namespace):
        if migrations.is_awaited(job, template) and not migrations.shared_tags(job, template):
            is_service = wording.service_of(job, snapshot)
            title = wording.title(job, snapshot) if is_service else f"the Job {job.key.name}"
            yield f"{title} has another image, so an update does not run it again"
    for place in places.of(snapshot, workload):
        title = wording.place_title(place, snapshot)
        if place.claim is not None and place.waived:
            yield f"{title} is waived, so a rollback does not restore it"
        elif place.claim is None and not place.waived:
            yield f"a rollback cannot restore {title}; see `edgek help data`"


def _short(digest: str) -> str:
    return digest.partition(":")[2][:12]
