"""How Endpoints are judged and shown."""

from __future__ import annotations

from edgek.api.kinds.endpoints import Endpoints
from edgek.api.kinds.service import Service
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.settled import SETTLED, UNSETTLED, Verdict, seconds_since
from edgek.status.behaviours.base import Behaviour
from edgek.status.printers.describe import Reader
from edgek.status.printers.describe_pods import Page, labels
from edgek.status.printers.tables import AGE, NAME, NONE, Column

SHOWN_MAX = 3


def _settled(endpoints: Endpoints, snapshot: Snapshot, now: float) -> Verdict:
    key, since_s = endpoints.key, seconds_since(endpoints.metadata.creation_timestamp, now)
    service = snapshot.get(Service, key.namespace, key.name)
    if service is None or not service.spec.selector or not endpoints.subsets:
        return Verdict(SETTLED, "" if service else f"there is no Service {key.name}", since_s)
    reason = f"its addresses are not used, because Service {key.name} has a selector"
    delete = f"edgek delete endpoints/{key.name} -n {key.namespace}"
    remedy = f"remove the selector, or the addresses: {delete}"
    return Verdict(UNSETTLED, reason, since_s, remedy=remedy)


def _targets(doc: Document, field: str) -> list[str]:
    found = []
    for subset in doc.get("subsets") or ():
        hosts = [f"[{a['ip']}]" if ":" in a["ip"] else a["ip"] for a in subset.get(field) or ()]
        ports = [f":{port['port']}" for port in subset.get("ports") or ()] or [""]
        found += [host + port for port in ports for host in hosts]
    return found


def _column(doc: Document, _now: float) -> str:
    ready = _targets(doc, "addresses")
    more = len(ready) - SHOWN_MAX
    return ",".join(ready[:SHOWN_MAX]) + (f" + {more} more..." if more > 0 else "") or NONE


def _describe(page: Page, doc: Document, _reader: Reader, _now: float) -> None:
    labels(page, doc["metadata"])
    page.field("Ready", ",".join(_targets(doc, "addresses")) or NONE)
    page.field("Not Ready", ",".join(_targets(doc, "notReadyAddresses")) or NONE)


ENDPOINTS = Behaviour(
    kind=Endpoints,
    settled=_settled,
    describe=_describe,
    columns=(NAME, Column("Endpoints", _column), AGE),
)
