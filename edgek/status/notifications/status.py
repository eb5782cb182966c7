"""The controller that derives a Notifier's status from its Secrets and its record."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.core import Secret
from edgek.api.kinds.notifier import Notifier, NotifierMessage, NotifierStatus
from edgek.api.machinery import times
from edgek.api.meta import Condition, ObjectKey, set_condition
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result
from edgek.controllers.runtime.writes import put_status
from edgek.status.notifications import record
from edgek.status.notifications.receiver import UnusableSecret, heartbeat_of, receiver_of

READY = "Ready"


def readiness(notifier: Notifier, snapshot: Snapshot) -> Condition:
    try:
        receiver_of(notifier, snapshot)
        heartbeat = heartbeat_of(notifier, snapshot)
    except UnusableSecret as error:
        return Condition(type=READY, status="False", reason="BadSecret", message=error.message)
    last = record.read(notifier)
    if last.error:
        message = f"cannot deliver a message, and keeps trying: {last.error}"
        return Condition(type=READY, status="False", reason="DeliveryFailed", message=message)
    if last.check_error:
        message = f"a check of the receiver failed: {last.check_error}"
        return Condition(type=READY, status="False", reason="CheckFailed", message=message)
    if heartbeat and last.heartbeat_error:
        message = f"the heartbeat keeps failing: {last.heartbeat_error}"
        return Condition(type=READY, status="False", reason="HeartbeatFailed", message=message)
    return Condition(type=READY, status="True", reason="Ready")


def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
    notifier = snapshot.get(Notifier, key.namespace, key.name)
    if notifier is None:
        return DONE
    old, ready, last = notifier.status, readiness(notifier, snapshot), _last_message(notifier)
    conditions = set_condition(old.conditions, ready, times.from_epoch(now))
    notices = []
    if ready.message and conditions != old.conditions:
        notices.append(Notice(notifier, "Warning", ready.reason or "", ready.message))
    if last is not None and last.delivered and last != old.last_message:
        notices.append(Notice(notifier, "Normal", "Delivered", f"Sent the {last.state} message"))
    status = NotifierStatus(conditions=conditions, last_message=last)
    return Result(put_status(notifier, status), tuple(notices))


def _last_message(notifier: Notifier) -> NotifierMessage | None:
    last = record.read(notifier)
    if not last.number:
        return None
    at = times.from_epoch(int(last.at))
    return NotifierMessage(state=last.state, time=at, node=last.node, delivered=last.delivered)


def users(secret: Secret, snapshot: Snapshot) -> Iterator[ObjectKey]:
    for notifier in snapshot.list(Notifier, secret.metadata.namespace):
        if any(key.name == secret.metadata.name for key in notifier.spec.secrets().values()):
            yield notifier.key


CONTROLLER = Controller("notifier", reconcile, {Notifier: lambda obj, _: (obj.key,), Secret: users})
