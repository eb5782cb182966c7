"""Encodes what has been learnt about bad links, for the agent's next start. Pure.

Times are stored by the wall clock, because the monotonic one begins anew at a boot. Good links are
left out, so a cluster that has no others stores nothing.
"""

from __future__ import annotations

import json
import math
from collections.abc import Iterable, Mapping
from typing import Any

from edgek.cluster.gossip.link import Link
from edgek.cluster.gossip.settings import Settings
from edgek.cluster.membership import LinkFault

FORMAT = 1
RENEW_S = 3600.0  # A link that keeps stalling is stored again about this often.


def outline(links: Mapping[str, Link]) -> dict[str, object]:
    """Returns a value that changes only when the links are worth storing again."""
    return {
        node_id: (link.fault and link.fault.kinds, [at // RENEW_S for at in _stalls_s(link)])
        for node_id, link in links.items()
        if link.fault or _stalls_s(link)
    }


def encode(links: Mapping[str, Link], now: float, wall: float) -> bytes:
    def record(link: Link) -> dict[str, Any]:
        return {
            "stalls": [at - now + wall for at in _stalls_s(link)],
            "blackouts": [at - now + wall for at in link.blackouts_s],
            "roundTrips": list(link.round_trips_s) if link.fault else [],
            "lost": list(link.lost) if link.fault else [],
            "slow": bool(link.fault and link.fault.is_slow),
        }

    records = {node_id: record(links[node_id]) for node_id in outline(links)}
    return json.dumps({"format": FORMAT, "links": records}).encode()


def decode(data: bytes, settings: Settings, now: float, wall: float) -> dict[str, Link]:
    """Returns the links by node id. Unreadable data gives none, and they are learnt again."""

    def past(times: Iterable[float]) -> list[float]:
        return [now - max(0.0, wall - at) for at in times]

    def restored(record: Mapping[str, Any]) -> Link:
        link = Link(settings)
        for at in past(record["stalls"]):
            link.stalls.ended_s = link.stalls.ended_s[1], at
        link.blackouts_s.extend(past(record["blackouts"]))
        link.round_trips_s.extend(each for each in record["roundTrips"] if 0 <= each < math.inf)
        link.lost.extend(map(bool, record["lost"]))
        if record["slow"] and (link.rtt_s or 0.0) > settings.probe_timeout_s:
            link.fault = LinkFault(rtt_s=0.0, is_slow=True)  # `judge` adds the figures.
        link.judge(now)
        return link

    try:
        stored = json.loads(data)
        records = stored["links"] if stored["format"] == FORMAT else {}
        return {node_id: restored(record) for node_id, record in records.items()}
    except ValueError, TypeError, KeyError, AttributeError:
        return {}


def _stalls_s(link: Link) -> list[float]:
    return [at for at in link.stalls.ended_s if math.isfinite(at)]
