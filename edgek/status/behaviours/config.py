"""ConfigMaps and Secrets. The values of a Secret are never shown."""

from __future__ import annotations

from edgek.api.core import ConfigMap, Secret
from edgek.cluster.store.api import Document
from edgek.status.behaviours.base import Behaviour
from edgek.status.behaviours.certificates import secret_verdict
from edgek.status.printers.describe import Reader
from edgek.status.printers.describe_pods import Page, labels
from edgek.status.printers.tables import AGE, NAME, Cell, Column, at

VALUE_CHARS_MAX = 2000  # of one ConfigMap value


def _config_map(page: Page, doc: Document, _reader: Reader, _now: float) -> None:
    labels(page, doc["metadata"])
    page.heading("Data")
    page.line("====")
    for name, value in sorted((doc.get("data") or {}).items()):
        page.line(f"{name}:")
        page.line("----")
        page.line(value if len(value) <= VALUE_CHARS_MAX else value[:VALUE_CHARS_MAX] + "...")
        page.line("")
    page.heading("BinaryData")
    page.line("====")
    for name, value in sorted((doc.get("binaryData") or {}).items()):
        page.line(f"{name}: {_base64_bytes(value)} bytes")


def _secret(page: Page, doc: Document, _reader: Reader, _now: float) -> None:
    labels(page, doc["metadata"])
    page.field("Type", doc.get("type", "Opaque"))
    page.heading("Data")
    page.line("====")
    for name, value in sorted((doc.get("data") or {}).items()):
        page.line(f"{name}:  {_base64_bytes(value)} bytes")


def _base64_bytes(text: str) -> int:
    return len(text) * 3 // 4 - text[-2:].count("=")


def _sizes(*fields: str) -> Cell:
    return lambda doc, _: sum(len(doc.get(f) or ()) for f in fields)


CONFIG_MAP = Behaviour(
    kind=ConfigMap,
    describe=_config_map,
    columns=(NAME, Column("Data", _sizes("data", "binaryData"), "integer"), AGE),
)


SECRET = Behaviour(
    kind=Secret,
    settled=secret_verdict,
    describe=_secret,
    columns=(
        NAME,
        Column("Type", at("type", default="Opaque")),
        Column("Data", _sizes("data"), "integer"),
        AGE,
    ),
)
