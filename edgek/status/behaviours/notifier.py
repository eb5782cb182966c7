"""Notifiers. One is Unsettled while a Secret is unusable, or a message or heartbeat is refused."""

from __future__ import annotations

from collections.abc import Iterator

from attrs import evolve

from edgek.api.core import Namespace
from edgek.api.kinds.notifier import RECEIVERS, Notifier
from edgek.api.meta import get_condition
from edgek.api.remedies.advice import namespace_flag
from edgek.api.remedies.steps import Step, edgek
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.settled import SETTLING, UNSETTLED, Caution, Verdict, at_rest, seconds_since
from edgek.status.behaviours.base import Behaviour
from edgek.status.notifications import record, status
from edgek.status.notifications.decision import remind_s
from edgek.status.printers.ages import age, human
from edgek.status.printers.describe import Reader
from edgek.status.printers.describe_pods import Page, labels
from edgek.status.printers.tables import AGE, NAME, NONE, Column

CHECK_S = 35.0  # A check takes no longer.


def _settled(notifier: Notifier, snapshot: Snapshot, now: float) -> Verdict:
    warnings = tuple(
        Caution(
            f"it selects the namespace {name}, which does not exist",
            f"correct spec.namespaces, or run: edgek create namespace {name}",
            steps=(Step("correct its namespaces"), Step("run", edgek("create", "namespace", name))),
        )
        for name in notifier.spec.namespaces
        if snapshot.get(Namespace, "", name) is None
    )
    ready = status.readiness(notifier, snapshot)
    left_s = CHECK_S - seconds_since(notifier.metadata.creation_timestamp, now)
    if not ready.message and left_s > 0 and record.read(notifier) == record.NotifierRecord():
        reason = "its receiver is being checked"
        return Verdict(SETTLING, reason, changes_in_s=left_s, warnings=warnings)
    if not ready.message:
        return evolve(at_rest(notifier, snapshot, now), warnings=warnings)
    shown = get_condition(notifier.status.conditions, status.READY)
    since = shown.last_transition_time if shown and shown.status == "False" else None
    what = "create or correct the Secret"
    if ready.reason != "BadSecret":
        what = "check that its server is up, and the address and credentials"
    remedy = f"{what}, then try it: {_test_command(notifier)}"
    since_s = seconds_since(since, now)
    return Verdict(UNSETTLED, ready.message, since_s, remedy=remedy, warnings=warnings)


def _test_command(notifier: Notifier) -> str:
    return f"edgek notify {notifier.key.name}{namespace_flag(notifier.key)}"


def _why(notifier: Notifier, _snapshot: Snapshot, now: float) -> Iterator[str]:
    last = record.read(notifier)
    if last.number:
        what = "sent" if last.delivered else "began to send"
        ago = human(max(0.0, now - last.at))
        yield f"node {last.node} {what} the {last.state} message {ago} ago"
    else:
        yield "it has sent no message yet"
    if last.open:
        every_s = remind_s(notifier.spec)
        reminds = f"it reminds every {human(every_s)}" if every_s else "it sends no reminders"
        yield f"open causes that it has reported: {len(last.open)}; {reminds}"
    yield f"to send a test message: {_test_command(notifier)}"


def _receiver(doc: Document, _now: float) -> str:
    return next((name for name in RECEIVERS if name in doc.get("spec", {})), NONE)


def _ready(doc: Document) -> Document:
    conditions = (doc.get("status") or {}).get("conditions") or ()
    return next((c for c in conditions if c["type"] == status.READY), {})


def _last_message(doc: Document, now: float) -> str:
    last = (doc.get("status") or {}).get("lastMessage")
    if not last:
        return NONE
    pending = "" if last.get("delivered") else " (not delivered)"
    return f"{last['state']}, {age(last['time'], now)} ago{pending}"


def _describe(page: Page, doc: Document, _reader: Reader, now: float) -> None:
    labels(page, doc["metadata"])
    receiver = _receiver(doc, now)
    page.field("Receiver", receiver)
    spec = doc.get("spec", {})
    for label, part in (("URL", receiver), ("Heartbeat", "heartbeat")):
        if url := spec.get(part, {}).get("url"):
            page.field(label, f"key {url['key']} of Secret {url['name']}")
    if email := spec.get("email"):
        page.field("To", f"{', '.join(email['to'])} through {email['host']}")
    page.field("Namespaces", ", ".join(spec.get("namespaces") or ["all"]))
    page.field("Ready", _ready(doc).get("message") or _ready(doc).get("status", "Unknown"))
    page.field("Last Message", _last_message(doc, now))


NOTIFIER = Behaviour(
    kind=Notifier,
    settled=_settled,
    why=_why,
    describe=_describe,
    columns=(
        NAME,
        Column("Receiver", _receiver),
        Column("Ready", lambda doc, _: _ready(doc).get("status", "Unknown")),
        Column("Last Message", _last_message),
        AGE,
    ),
)
