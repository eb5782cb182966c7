"""How Images are shown, and whether a reachable host holds each."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.core import Node
from edgek.api.kinds.image import Image
from edgek.api.meta import ObjectKey
from edgek.api.remedies.steps import Step, edgek
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.scheduling.images import holders
from edgek.controllers.settled import SETTLED, SETTLING, UNSETTLED, Verdict, seconds_since
from edgek.status.behaviours.base import Behaviour
from edgek.status.printers.tables import AGE, NAME, Column, at

REPORT_S = 30.0  # The importing host may take this long to report the image.


def _settled(image: Image, snapshot: Snapshot, now: float) -> Verdict:
    nodes, away = holders(image.spec.id, snapshot.list(Node)), snapshot.presence.away
    age_s = seconds_since(image.metadata.creation_timestamp, now)
    if any(node not in away for node in nodes):
        return Verdict(SETTLED, f"it is on {', '.join(nodes)}", age_s)
    if nodes:
        reason = f"{image.spec.name} is only on hosts that are unreachable: {', '.join(nodes)}"
        since_s = max(0.0, now - max(away[n].since for n in nodes))
        causes = tuple(ObjectKey(Node.KIND, "", node) for node in nodes)
        remedy = "bring one of them back, or import the image again"
        return Verdict(UNSETTLED, reason, since_s, remedy=remedy, causes=causes)
    if age_s < REPORT_S:
        return Verdict(SETTLING, "no host has reported it yet", age_s, (), REPORT_S - age_s)
    steps = Step("import it again"), Step("run", edgek("image", "rm", image.spec.name))
    return Verdict(UNSETTLED, f"no host has {image.spec.name}", age_s, remedy=steps)


def _why(image: Image, _snapshot: Snapshot, _now: float) -> Iterator[str]:
    yield f"on {image.spec.architecture}, {image.spec.name} means the image {image.spec.id[:12]}"


IMAGE = Behaviour(
    kind=Image,
    settled=_settled,
    why=_why,
    columns=(
        NAME,
        Column("Image", at("spec", "name")),
        Column("Architecture", at("spec", "architecture")),
        Column("ID", lambda doc, _now: doc.get("spec", {}).get("id", "")[:12]),
        AGE,
    ),
)
