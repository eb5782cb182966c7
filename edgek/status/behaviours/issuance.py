"""Certificates and their issuers."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.kinds.certificate import Certificate
from edgek.api.kinds.issuer import DEFAULT, AnyIssuer, ClusterIssuer, Issuer
from edgek.api.machinery.times import epoch_to_wire
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.certificates import attempts, issuers, renewal
from edgek.controllers.partition.home import home_of
from edgek.status.behaviours.base import Behaviour
from edgek.status.printers.describe import Reader
from edgek.status.printers.describe_pods import Page, labels
from edgek.status.printers.tables import AGE, NAME, NONE, Column, at


def _why(obj: Certificate | AnyIssuer, snapshot: Snapshot, _: float) -> Iterator[str]:
    yield f"its home node is {home_of(obj, snapshot)}"
    if (record := attempts.read(obj)).open:
        yield f"node {record.node} began attempt {record.failures} at {epoch_to_wire(record.at)}"
    elif record.failures:
        again = epoch_to_wire(record.next_at(record.wanted, record.inputs, limited=True))
        yield f"failed attempts in a row: {record.failures}; the next begins by {again}"
    if isinstance(obj, Certificate) and (renew_at := obj.status.renewal_time):
        yield f"{obj.issuer_key()} is to renew it at {epoch_to_wire(renew_at.timestamp())}"


def _ready(doc: Document, _: float) -> str:
    conditions = (doc.get("status") or {}).get("conditions") or ()
    return str(next((c["status"] for c in conditions if c["type"] == issuers.READY), "Unknown"))


def _default(doc: Document, _: float) -> str:
    return str((doc["metadata"].get("annotations") or {}).get(DEFAULT) == "true")


def _describe(page: Page, doc: Document, _reader: Reader, now: float) -> None:
    labels(page, doc["metadata"])
    spec, status = doc.get("spec") or {}, doc.get("status") or {}
    issuer = spec.get("issuerRef")
    for label, value in (
        ("Names", ", ".join(spec.get("dnsNames", ()))),
        ("Secret", (spec.get("ca") or spec).get("secretName")),
        ("Issuer", issuer and f"{issuer.get('kind', Issuer.KIND)} {issuer['name']}"),
        ("Server", (spec.get("acme") or {}).get("server")),
        ("Account", (status.get("acme") or {}).get("uri")),
        ("Ready", _ready(doc, now)),
        ("Message", next((c.get("message") for c in status.get("conditions", ())), None)),
        ("Renewal", status.get("renewalTime")),
    ):
        if value:
            page.field(label, value)


def _issuer(cls: type[AnyIssuer], *more: Column) -> Behaviour:
    kind = Column("Type", lambda doc, _: next(iter(doc.get("spec") or ()), NONE))
    return Behaviour(
        kind=cls,
        settled=issuers.verdict,
        why=_why,
        describe=_describe,
        columns=(NAME, Column("Ready", _ready), kind, *more, AGE),
    )


ISSUER = _issuer(Issuer)
CLUSTER_ISSUER = _issuer(ClusterIssuer, Column("Default", _default))
CERTIFICATE = Behaviour(
    kind=Certificate,
    settled=renewal.verdict,
    why=_why,
    describe=_describe,
    columns=(
        NAME,
        Column("Ready", _ready),
        Column("Secret", at("spec", "secretName")),
        Column("Issuer", at("spec", "issuerRef", "name")),
        Column("Expires", at("status", "notAfter")),
        AGE,
    ),
)
