"""The warning for a link that is slow, loses packets or drops out."""

from __future__ import annotations

from edgek.api.remedies.steps import Step, remedy_of
from edgek.cluster.membership import BadLink
from edgek.controllers.settled import NAMED_MAX, Caution

WAN = 'set gossip_preset = "wan" in every host\'s agent.toml and restart the agents'


def warning(link: BadLink) -> Caution:
    fault, faults = link.fault, []
    if fault.is_slow:
        faults.append("is slow")
    if fault.loss:
        faults.append(f"loses packets ({fault.loss * 100:.0f} % of pings get no answer)")
    if fault.drops_out:
        faults.append("keeps dropping out for seconds")
    ends = ", ".join(link.to) if len(link.to) <= NAMED_MAX else f"{len(link.to)} hosts"
    round_trip = f"a round trip takes {max(1.0, fault.rtt_s * 1000):.0f} ms"
    text = f"its link to {ends} {' and '.join(faults)}, and {round_trip}"
    steps = [Step("check its cable or its wireless signal, and what else uses the link")]
    if fault.wan_helps:
        wan = Step(WAN, condition="if it cannot be mended")
        steps = [*steps, wan] if fault.loses else [Step(WAN)]
    return Caution(text, remedy_of(steps), steps=steps)  # That line is part of the warning's id.
