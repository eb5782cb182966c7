"""Exchanges full member tables over TCP to join, rejoin and repair lost updates. Pure.

An update is sent a bounded number of times and may miss a member. A periodic exchange with a random
member repairs that (memberlist's push-pull). A join is the same exchange with an address. Addresses
saved before a restart (`seeds`) are retried silently and indefinitely while no member is known
there, because the other members may have forgotten this node.

All hosts of a LAN may change address at once, for example after a power cut. A node that is missing
a member therefore also broadcasts on the LAN. Only this cluster can decrypt the packet, and a
member answers it if it does not know the sender or considers it dead.
"""

from __future__ import annotations

from collections.abc import Iterable

from edgek.cluster.gossip.events import Exchanged
from edgek.cluster.gossip.messages import Address, Message, Sync
from edgek.cluster.gossip.outbox import Outbox
from edgek.cluster.gossip.probe import Prober
from edgek.cluster.gossip.rng import Rng
from edgek.cluster.gossip.roster import Roster
from edgek.cluster.gossip.settings import Settings
from edgek.cluster.gossip.timers import Timers
from edgek.util.backoff import next_backoff_s
from edgek.util.classes import Factory, define

SEEDS_MAX = 1024  # addresses tried for ever; a large cluster's last known ones
SEEDS_PER_ROUND = 4  # exchanges at once: a small cluster is tried whole each round
CALLS_OPEN_MAX = 64  # unanswered exchanges; beyond this, only those that an operator requests start
CONTACT_INTERVAL_S = 1.0  # exchanges because of strangers or returned members: at most this often


@define(eq=False, repr=False, slots=False)
class Syncer:
    _settings: Settings
    _roster: Roster
    _timers: Timers
    _outbox: Outbox
    _prober: Prober
    _rng: Rng
    _seeds: set[Address] = Factory(set)
    _own: set[Address] = Factory(set)  # seeds that turned out to be this very process
    _pause_s: float = Factory(lambda self: self._settings.seed_interval_s, takes_self=True)
    _open: dict[int, tuple[int, Address]] = Factory(dict)  # call -> seq, address
    _contact_s: float = float("-inf")
    _called_out_s: float = float("-inf")
    exchanges: int = 0

    # --- when ------------------------------------------------------------------------------------

    def add_seeds(self, seeds: Iterable[Address], now: float) -> None:
        room = SEEDS_MAX - len(self._seeds)
        self._seeds.update(sorted(set(seeds) - self._seeds)[:room])
        if self.uncovered():
            self._pause_s = self._settings.seed_interval_s
            self._timers.set(("seeds", ""), now)

    def uncovered(self) -> list[Address]:
        """Seeds at which no member is known, dead or alive."""
        known = {m.address for m in self._roster.members.values()}
        known.add((self._roster.me.address, self._roster.me.gossip_port))
        return sorted(self._seeds - known - self._own)

    def try_seeds(self, now: float) -> None:
        waiting = self.uncovered()
        if not waiting:
            return
        for seed in self._rng.sample(waiting, min(SEEDS_PER_ROUND, len(waiting))):
            self.exchange(seed, now)
        self._call_out(now)
        self._timers.set(("seeds", ""), now + self._pause_s * self._rng.uniform(0.75, 1.25))
        self._pause_s = next_backoff_s(self._pause_s, 0.0, self._settings.seed_interval_max_s)

    def repair(self, now: float) -> None:
        """Runs the periodic exchange with a random member and removes long-dead members.

        An exchange cannot pass through a helper, so members that answer directly are preferred.
        """
        self._roster.reap(now)
        others = self._roster.reachable_others()
        if others:
            address = self._rng.choice([m for m in others if not m.indirect] or others).address
            if address is not None:
                self.exchange(address, now)
        self.arm(now, again=True)

    def reconnect(self, now: float) -> None:
        """Pings one random dead member, so that it can refute its death."""
        dead = sorted(self._roster.dead)
        if dead:
            self._prober.send_view(self._roster.members[self._rng.choice(dead)], now)
            self._call_out(now)
        self.arm(now)

    def arm(self, now: float, *, again: bool = False) -> None:
        """Sets the timers that are needed. A single node needs none."""
        if self._roster.members and (again or ("sync", "") not in self._timers):
            wait = self._settings.push_pull_s(self._roster.live_count)
            self._timers.set(("sync", ""), now + wait * self._rng.uniform(0.75, 1.25))
        if self._roster.dead and ("reconnect", "") not in self._timers:
            wait = self._settings.reconnect_interval_s * self._rng.uniform(0.5, 1.5)
            self._timers.set(("reconnect", ""), now + wait)

    def _call_out(self, now: float) -> None:
        """Broadcasts on the LAN, with a probability such that about one live member does."""
        due = now - self._called_out_s >= self._settings.call_out_interval_s
        if due and self._rng.random() * self._roster.live_count < 1:
            self._called_out_s = now
            me = self._roster.my_announcement(now)
            self._outbox.call_out(me.gossip_port, me)

    # --- exchanges -------------------------------------------------------------------------------

    def contact(self, address: Address | None, now: float) -> None:
        """Exchanges tables with an unknown or returning member. Rate-limited."""
        if address is not None and now - self._contact_s >= CONTACT_INTERVAL_S:
            self._contact_s = now
            self.exchange(address, now)

    def exchange(self, address: Address, now: float, *, wanted: bool = False) -> int:
        """Starts an exchange and returns its call number, or 0 if too many are open.

        An exchange that an operator requested (`wanted`) always starts.
        """
        if len(self._open) >= CALLS_OPEN_MAX and not wanted:
            return 0
        seq = self._rng.getrandbits(32)
        number = self._outbox.call(address, *self.table(seq, now, reply=False))
        self._open[number] = (seq, address)
        return number

    def table(self, seq: int, now: float, *, reply: bool) -> list[Message]:
        return [Sync(seq, reply), *self._roster.knowns(now)]

    def is_answer(self, number: int, sync: Sync) -> bool:
        """Whether this is the reply to the exchange with that call number."""
        seq, _ = self._open.get(number, (None, None))
        return sync.reply and sync.seq == seq

    def succeed(self, number: int) -> None:
        _, address = self._open.pop(number)
        self.exchanges += 1
        self._roster.events.append(Exchanged(address, ""))

    def met_self(self, number: int) -> None:
        """That address is our own."""
        _, address = self._open.pop(number)
        self._own.add(address)
        self._roster.events.append(Exchanged(address, "that address belongs to this node"))

    def fail(self, number: int, error: str) -> None:
        _, address = self._open.pop(number, (0, None))
        if address is not None:
            self._roster.events.append(Exchanged(address, error))
