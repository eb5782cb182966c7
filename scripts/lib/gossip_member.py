"""One member of a gossip cluster and nothing else, for scripts/bench/detect: no store, no API.

Usage: gossip_member.py NUMBER ADDRESS PORT [SEED]. Prints "alive NAME", "failed NAME" or
"left NAME", "at ADDRESS NAME" as this member's view changes.
"""

from __future__ import annotations

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

import trio

from edgek.cluster.gossip import task
from edgek.cluster.gossip.seal import KeyRing
from edgek.cluster.gossip.settings import LAN
from edgek.cluster.membership import Peer, State, View

WORDS = {State.ALIVE: "alive", State.DEAD: "failed", State.LEFT: "left"}


async def main(number: int, address: str, port: int, seeds: list[tuple[str, int]]) -> None:
    me = Peer(name=f"m{number}", node_id=f"{number:016x}", address=address, gossip_port=port)
    known: dict[str, str] = {}
    places: dict[str, str] = {}

    def show(view: View) -> None:
        for name, peer in view.peers.items():
            word = WORDS.get(peer.state, known.get(name, "alive"))  # suspicion is no news
            if known.get(name) != word:
                known[name] = word
                print(word, name, flush=True)
            if places.setdefault(name, peer.address) != peer.address:
                places[name] = peer.address
                print("at", peer.address, name, flush=True)

    async with trio.open_nursery() as nursery:
        ring = KeyRing(1, (b"benchmark".ljust(32, b"."),))
        gossip = await nursery.start(task.run, LAN, me, ring, "bench", seeds)
        gossip.listen(show)
        show(gossip.view)


if __name__ == "__main__":
    _, number, address, port, *seed = sys.argv
    trio.run(main, int(number), address, int(port), [(s, int(port)) for s in seed])
