"""GitSources. `edgek.sources.gitsource` writes the status on the home node; a controller replaces
that."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.kinds.gitsource import HELD, PENDING, REACHABLE, READY, SYNC, GitSource
from edgek.api.machinery import times
from edgek.api.meta import get_condition
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Step, edgek
from edgek.api.stored import data_switch
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers import settled
from edgek.controllers.partition import home
from edgek.controllers.settled import PATIENCE_S, SETTLED, SETTLING, UNSETTLED, Caution, Verdict
from edgek.projects import origins
from edgek.status.behaviours.base import Behaviour
from edgek.status.printers.describe import Reader
from edgek.status.printers.describe_pods import Page, labels
from edgek.status.printers.tables import AGE, NAME, NONE, Column

OFFLINE_S = 86400.0  # A server that is unreachable for longer is a warning.
HOME_AWAY = "HomeUnreachable"


def _settled(source: GitSource, snapshot: Snapshot, now: float) -> Verdict:
    meta, status, sync = source.metadata, source.status, edgek("sync", source.key.name)
    ready, online = (get_condition(status.conditions, name) for name in (READY, REACHABLE))
    since_s = settled.seconds_since(ready.last_transition_time if ready else None, now)
    if source.spec.suspend:
        return Verdict(SETTLED, "it is suspended", since_s)
    if waiting := home.waiting(source, snapshot):
        away = snapshot.presence.away.get(home.home_of(source, snapshot))
        return Verdict(SETTLING, waiting, max(now - away.since, 0.0) if away else 0.0)
    answered = status.observed_generation, status.last_handled_sync
    if ready is None or answered != (meta.generation, meta.annotations.get(SYNC)):
        return Verdict(SETTLING, "fetching the repository")
    if ready.reason == PENDING and since_s < PATIENCE_S:
        return Verdict(SETTLING, ready.message or "", since_s, changes_in_s=PATIENCE_S - since_s)
    if ready.status != "True":
        push = Step("push a commit that corrects or reverts it")
        steps = [push, Step("remove the cause and run:", sync)]
        if ready.reason in data_switch.REASONS:
            steps = data_switch.steps(ready.reason, ready.facts)
        elif ready.reason != "Invalid":
            wait = sync.plus("--wait")
            steps = [Step("check the server, the spec and the Secret, then run:", wait)]
        return Verdict(UNSETTLED, ready.message or "", since_s, remedy=steps)
    warnings, left_s = [], 0.0
    if ready.reason == HELD:
        steps = [Step("push a commit that changes it"), Step("apply it as it is with:", sync)]
        remedy = f"push a commit that changes it, or apply it as it is with: {sync}"
        warnings.append(Caution(ready.message or "", remedy, steps=steps))
    if status.drift:
        more = "; and more" if status.drift[3:] else ""
        text = f"the cluster has drifted from git: {'; '.join(status.drift[:3])}{more}"
        steps = [Step("commit the change"), Step("undo it with:", sync)]
        warnings.append(Caution(text, f"commit the change, or undo it with: {sync}", steps=steps))
    if online is not None and online.status != "True":
        left_s = OFFLINE_S - settled.seconds_since(online.last_transition_time, now)
        if left_s <= 0:
            text = f"its server has been unreachable for more than a day: {online.message}"
            warnings.append(Caution(text, f"check the site's connection, then run: {sync} --wait"))
    return Verdict(SETTLED, "", since_s, (), max(left_s, 0) or None, warnings=tuple(warnings))


def _why(source: GitSource, snapshot: Snapshot, _now: float) -> Iterator[str]:
    spec, status = source.spec, source.status
    if spec.suspend:
        resume = command("patch", source.key, "-p", '{"spec": {"suspend": false}}')
        step = origins.at_source(Step("", resume), snapshot)
        yield f"it is suspended; to resume: {step.text(is_remedy=True)}"
    yield f"node {home.home_of(source, snapshot)} looks at {spec.url} every {spec.interval}"
    if status.commit:
        yield f"commit {status.commit} is applied; objects: {status.objects}"
    if (online := get_condition(status.conditions, REACHABLE)) and online.message:
        yield f"the server is unreachable: {online.message}"
    yield from (*status.drift, *status.kept, *status.warnings)


def presented(doc: Document, snapshot: Snapshot) -> Document:
    """A home node that is away cannot say so in the status. The result is never stored."""
    source = snapshot.get(GitSource, "", doc["metadata"]["name"])
    if source is None or not (away := snapshot.presence.away.get(home.home_of(source, snapshot))):
        return doc
    ready = {
        "type": READY,
        "status": "Unknown",
        "reason": HOME_AWAY,
        "message": home.waiting(source, snapshot),
        "lastTransitionTime": times.epoch_to_wire(away.since),
    }
    return {**doc, "status": {**doc.get("status", {}), "conditions": [ready]}}


def _spec(doc: Document, name: str) -> str:
    return str(doc.get("spec", {}).get(name) or "")


def _state(doc: Document, _now: float) -> str:
    if _spec(doc, "suspend"):
        return "Suspended"
    status = doc.get("status", {})
    failed = [c["reason"] for c in status.get("conditions", ()) if c["status"] != "True"]
    if failed or status.get("drift"):
        return str(failed[0]) if failed else "Drifted"
    return "Applied" if status.get("commit") else PENDING


def _describe(page: Page, doc: Document, _reader: Reader, now: float) -> None:
    labels(page, doc["metadata"])
    for column in GIT_SOURCE.columns[1:-1]:
        page.field(column.name, column.cell(doc, now))
    page.field("Path", _spec(doc, "path") or ".")
    for condition in doc.get("status", {}).get("conditions", ()):
        page.field(condition["type"], condition.get("message") or condition["status"])


GIT_SOURCE: Behaviour = Behaviour(
    kind=GitSource,
    settled=_settled,
    why=_why,
    describe=_describe,
    columns=(
        NAME,
        Column("URL", lambda doc, _: _spec(doc, "url")),
        Column("Ref", lambda doc, _: _spec(doc, "branch") or _spec(doc, "tag") or "HEAD"),
        Column("Commit", lambda doc, _: doc.get("status", {}).get("commit", NONE)[:12]),
        Column("Status", _state),
        AGE,
    ),
)
