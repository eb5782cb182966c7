"""Notifiers. The sender's failures are tested against real servers in
tests/shell/status/notifications."""

import json

from edgek.status.behaviours.notifier import CHECK_S
from tests.support.services.webhook import key, notifier, secret
from tests.unit.status.behaviours.delivered.case import WARNING, Case, applied

URL = "https://x.invalid/hook"


def _with(spec, wait_s=CHECK_S, **values):
    """No sender runs here, so the wait for its check has to run out."""
    docs = secret(url=URL, **values), notifier(spec=spec)
    return applied(*map(json.dumps, docs), wait_s=wait_s)


_BEATS = {"heartbeat": {"url": key("beat")}}
_FAILS = "A Secret is unusable, a check or a message fails, or 3 heartbeats in a row do."

CASES = (
    Case(
        kind="Notifier", name="phone", field="its receiver", when="It is new and not yet checked.",
        healthy=applied(), broken=_with({}, 0), state="Settling", words="is being checked",
    ),
    Case(
        kind="Notifier", name="phone", field="its receiver, `heartbeat`", when=_FAILS,
        healthy=_with({}), broken=_with(_BEATS), mended=_with(_BEATS, beat=URL),
        words="Secret hook has no key beat", remedy="edgek notify phone",
    ),
    Case(
        kind="Notifier", name="phone", field="`namespaces`", when="One of them does not exist.",
        healthy=_with({"namespaces": ["default"]}), broken=_with({"namespaces": ["shpo"]}),
        mended=_with({}), state=WARNING, words="shpo, which does not exist",
        remedy="correct spec.namespaces",
    ),
)  # fmt: skip
