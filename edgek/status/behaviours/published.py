"""The verdict on a ready pod whose published ports have no listener.

Many images publish ports of features that are off. So it is a fault only if no published port
answers while the program listens elsewhere, and otherwise a warning.
"""

from __future__ import annotations

from attrs import evolve

from edgek.api.kinds.hostports import host_ports
from edgek.api.pod import Pod
from edgek.controllers.settled import NAMED_MAX, UNSETTLED, Caution, Verdict
from edgek.network.backends import sockets_of

QUIET_S = 30.0  # A program that has no open port yet is probably still starting.
MISTAKE_S = 120.0  # Some programs open their other ports well before the published one.


def judged(pod: Pod, ready: Verdict) -> Verdict:
    ports, sockets = host_ports(pod), sockets_of(pod)
    closed = [p for p in ports if p.protocol == "TCP" and p.container_port in sockets.closed]
    if not closed:
        return ready
    port = min(closed, key=lambda p: p.container_port not in sockets.loopback)
    numbers = ", ".join(f"{p.port}:{p.container_port}" for p in closed[:NAMED_MAX])
    if len(closed) > NAMED_MAX:
        numbers += " and more"
    reason = f"nothing listens behind the published port {numbers}"
    remedy = "if that port is not used, remove it from `ports`"
    if is_local := port.container_port in sockets.loopback:
        reason += ", except on the container's own localhost"
        remedy = "make the program listen on 0.0.0.0"
    elif sockets.open:
        reason += f"; the container listens on {', '.join(map(str, sockets.open))}"
        if len(closed) == len(ports):
            remedy = f'if you meant port {sockets.open[0]}, write "{port.port}:{sockets.open[0]}"'
    is_misplaced = len(closed) == len(ports) and (is_local or bool(sockets.open))
    left_s = (MISTAKE_S if is_misplaced else QUIET_S) - ready.since_s
    if is_misplaced and left_s <= 0:
        return Verdict(UNSETTLED, reason, ready.since_s, remedy=remedy)
    warnings = (Caution(reason, remedy),) if is_misplaced or left_s <= 0 else ()
    changes_in_s = left_s if left_s > 0 else None
    return evolve(ready, warnings=(*ready.warnings, *warnings), changes_in_s=changes_in_s)
