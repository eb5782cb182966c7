"""Middlewares. One is Unsettled while it closes the routes that name it."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.kinds.middleware import Middleware
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.settled import UNSETTLED, Verdict, at_rest, seconds_since
from edgek.network.routes import middlewares, powers
from edgek.status.behaviours.base import Behaviour
from edgek.status.printers.describe import Reader, plain
from edgek.status.printers.describe_pods import Page
from edgek.status.printers.tables import AGE, NAME, NONE, Column


def _settled(middleware: Middleware, snapshot: Snapshot, now: float) -> Verdict:
    key = middleware.key
    for it in powers.filters(key.namespace, key.name, "/", snapshot)[1]:
        since_s = seconds_since(middleware.metadata.creation_timestamp, now)
        return Verdict(UNSETTLED, it.message, since_s, remedy=it.remedy, about=it.about)
    return at_rest(middleware, snapshot, now)


def _why(middleware: Middleware, snapshot: Snapshot, _now: float) -> Iterator[str]:
    key = middleware.key
    _, *steps = middlewares.expand(key.namespace, key.name, snapshot)
    yield from (f"it applies {step.key}" for step in steps if isinstance(step, Middleware))
    yield f"an Ingress names it as {key.namespace}-{key.name}@kubernetescrd"


def _type(doc: Document, _now: float) -> str:
    return next(iter(doc.get("spec", {})), NONE)


def _describe(page: Page, doc: Document, reader: Reader, now: float) -> None:
    """Of a map it shows only the keys, since a header's value may be a token."""
    plain(page, doc, reader, now)
    page.field("Type", _type(doc, now))
    for name, value in doc.get("spec", {}).get(_type(doc, now), {}).items():
        parts = value if isinstance(value, list | tuple | dict) else (value,)
        page.field(name, ", ".join(p["name"] if isinstance(p, dict) else str(p) for p in parts))


MIDDLEWARE = Behaviour(
    kind=Middleware,
    settled=_settled,
    why=_why,
    describe=_describe,
    columns=(NAME, Column("Type", _type), AGE),
)
