"""Members, and claims about them for a roster to hear."""

from __future__ import annotations

from attrs import evolve

from edgek.cluster.gossip.broadcast import Broadcasts
from edgek.cluster.gossip.messages import Alive, Dead, Suspect
from edgek.cluster.gossip.roster import Roster
from edgek.cluster.gossip.settings import LAN
from edgek.cluster.gossip.suspicion import Awareness
from edgek.cluster.gossip.timers import Timers

ME, A, B, C = (f"{n:016x}" for n in range(4))


def alive(node_id=A, incarnation=1, **change) -> Alive:
    base = Alive(
        node_id=node_id,
        incarnation=incarnation,
        instance=int(node_id, 16) + 1,
        gossip_port=7946,
        name=f"n{int(node_id, 16)}",
        address="10.0.0.1",
    )
    return evolve(base, **change)


def roster(*members: Alive, me: Alive | None = None) -> Roster:
    made = Roster(me or alive(ME), LAN, Timers(), Broadcasts(), Awareness(LAN.awareness_max), 0.0)
    for member in members:
        made.hear_alive(member, 0.0)
    made.events.clear()
    return made


def hear(r: Roster, word: Alive | Suspect | Dead, now: float) -> None:
    match word:
        case Alive():
            r.hear_alive(word, now)
        case Suspect():
            r.hear_suspect(word, now)
        case Dead():
            r.hear_dead(word, now)
