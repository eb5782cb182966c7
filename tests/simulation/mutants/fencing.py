"""Planted bugs of the fencing cores. Each must be caught by the simulation within SEEDS_MAX seeds.

    .venv/bin/python -m tests.simulation.mutants.fencing [NAME...]

says for each which seed caught it and what broke; it exits 1 if one lives.

A mutant patches one decision of a real core (or of the world around it: which clock is read, what
reaches the disk) and puts it back. `MUTANTS` says which game catches it: the realistic world, or
the bag of messages in any order.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from unittest import mock

import attrs

from edgek.cluster.fencing import claim, epochs, holder, proposer, times, voter, wire
from edgek.cluster.fencing.record import VoterRecord
from tests.simulation.fencing import bag, world

SEEDS_MAX = 400  # most are caught by the first ten


def _patch(target: object, name: str, value: object) -> mock._patch:
    return mock.patch.object(target, name, value)


# --- time ----------------------------------------------------------------------------------


@contextmanager
def voter_grants_right_after_its_start() -> Iterator[None]:
    init = voter.Voter.__init__

    def eager(self, me, record, now):
        init(self, me, record, now)
        self._silent_until = now

    with _patch(voter.Voter, "__init__", eager):
        yield


@contextmanager
def deadline_counted_from_the_answer() -> Iterator[None]:
    answer = holder.Holder._answer

    def late(self, voter_, message, now):
        round_ = self._rounds.get(message.round)
        if round_ is not None:
            self._rounds[message.round] = attrs.evolve(round_, sent_at=now)
        answer(self, voter_, message, now)

    with _patch(holder.Holder, "_answer", late):
        yield


@contextmanager
def holder_forgets_the_drift_bound() -> Iterator[None]:
    with _patch(times.LeaseDurations, "holds_s", property(lambda self: self.lease_s)):
        yield


@contextmanager
def voter_forgets_the_drift_bound() -> Iterator[None]:
    with _patch(times.LeaseDurations, "grants_s", property(lambda self: self.lease_s)):
        yield


@contextmanager
def lease_counted_on_the_wall_clock() -> Iterator[None]:
    """Whose steps nobody announces: here each voter's jumps by up to an hour at times."""
    answer = voter.Voter.answer

    def stepping(self, request, now):
        if not hasattr(self, "wall"):
            self.wall = 0.0
        self.wall += 3600.0 if int(now * 1000) % 499 == 0 else 0.0
        return answer(self, request, now + self.wall)

    with _patch(voter.Voter, "answer", stepping):
        yield


@contextmanager
def fencer_sleeps_with_the_machine() -> Iterator[None]:
    """CLOCK_MONOTONIC in place of CLOCK_BOOTTIME: what a machine slept is not counted. The world
    lets a suspended machine's pods run in its first second awake."""
    wake = world.FencingWorld.wake

    def slow(self, host):
        for identity in host.fenced:
            host.fenced[identity] += 5.0
        wake(self, host)

    with _patch(world.FencingWorld, "wake", slow):
        yield


# --- grants --------------------------------------------------------------------------------


@contextmanager
def half_is_a_majority() -> Iterator[None]:
    def half(voters, among):
        return bool(voters) and 2 * len(among & set(voters)) >= len(voters)

    def median(voters, sent):
        found = sorted((sent.get(v, claim.NEVER) for v in voters), reverse=True)
        return found[(len(voters) - 1) // 2] if found else claim.NEVER

    with _patch(epochs, "majority", half), _patch(claim, "_majority_sent", median):
        yield


@contextmanager
def last_asker_wins() -> Iterator[None]:
    item = voter.Voter._item

    def generous(self, ask, what, now):
        grant = self._grants.get(what.identity)
        if grant is not None:
            grant.until = min(grant.until, now)
        return item(self, ask, what, now)

    with _patch(voter.Voter, "_item", generous):
        yield


@contextmanager
def late_release_voids_a_renewal() -> Iterator[None]:
    def careless(self, release):
        for identity in release.identities:
            grant = self._grants.get(identity)
            if grant is not None and grant.holder == release.holder:
                grant.until = float("-inf")

    with _patch(voter.Voter, "_release", careless):
        yield


@contextmanager
def restarted_holder_gives_back_what_still_runs() -> Iterator[None]:
    init = holder.Holder.__init__

    def reckless(self, me, life, now, rng):
        init(self, me, life, now - 1e6, rng)

    with _patch(holder.Holder, "__init__", reckless):
        yield


@contextmanager
def life_is_not_counted() -> Iterator[None]:
    """A restarted agent numbers its rounds from 1 again, under the life it had before."""

    def same(record: VoterRecord) -> VoterRecord:
        return attrs.evolve(record, life=1)

    with _patch(world, "restarted", same), _patch(bag, "restarted", same):
        yield


@contextmanager
def lease_given_back_before_the_pod_is_dead() -> Iterator[None]:
    def hasty(self, identity):
        self.wanted.discard(identity)
        self.holder.drop(identity, self.now())

    with _patch(world.FencedHost, "drop", hasty):
        yield


# --- tokens --------------------------------------------------------------------------------


@contextmanager
def token_used_before_a_majority_knows_it() -> Iterator[None]:
    granted = claim.Grants.granted

    def hasty(self, voter_, sent_at, asked, high):
        granted(self, voter_, sent_at, asked, high)
        self.sealed[voter_] = self.sent[voter_]

    with _patch(claim.Grants, "granted", hasty):
        yield


@contextmanager
def token_ceiling_is_not_on_disk() -> Iterator[None]:
    with _saving(lambda record: attrs.evolve(record, ceiling=0)):
        yield


@contextmanager
def token_forgets_the_voter_list() -> Iterator[None]:
    with _patch(claim, "EPOCH_SHIFT", 0):
        yield


# --- epochs --------------------------------------------------------------------------------


@contextmanager
def minority_changes_the_list() -> Iterator[None]:
    with _patch(proposer, "majority", lambda voters, among: bool(among & set(voters))):
        yield


@contextmanager
def promises_are_not_kept() -> Iterator[None]:
    accept = epochs.AcceptorState.accept

    def unfaithful(self, ballot, value, now):
        self.choice = attrs.evolve(self.choice, promised=epochs.NOBODY)
        return accept(self, ballot, value, now)

    with _patch(epochs.AcceptorState, "accept", unfaithful):
        yield


@contextmanager
def accepted_value_is_ignored() -> Iterator[None]:
    choose = proposer.Proposer._choose

    def stubborn(self, now):
        for name, promise in self._promises.items():
            if self.busy:
                self._promises[name] = attrs.evolve(promise, accepted=None)
        choose(self, now)

    with _patch(proposer.Proposer, "_choose", stubborn):
        yield


@contextmanager
def choice_is_not_on_disk() -> Iterator[None]:
    with _saving(lambda record: attrs.evolve(record, choice=epochs.UNDECIDED)):
        yield


@contextmanager
def old_list_is_left_at_once() -> Iterator[None]:
    with _patch(epochs.AcceptorState, "wait_s", lambda self, value, now: 0.0):
        yield


@contextmanager
def joint_lease_without_the_old_list() -> Iterator[None]:
    def new_only(self, granted):
        return epochs.majority(self.joining or self.voters, granted)

    def deadline(epoch, sent):
        voters = epoch.joining or epoch.voters
        return claim._majority_sent(voters, sent) + epoch.lengths.holds_s

    with (
        _patch(epochs.Epoch, "is_quorum", new_only),
        _patch(holder, "deadline", deadline),
    ):
        yield


@contextmanager
def unfinished_change_is_left_alone() -> Iterator[None]:
    with _patch(proposer.Proposer, "tend", lambda self, epoch, unfinished, now: None):
        yield


@contextmanager
def voters_never_let_go() -> Iterator[None]:
    """Liveness: a grant that is never over blocks the identity for ever."""
    with _patch(times.LeaseDurations, "grants_s", property(lambda self: 1e6)):
        yield


@contextmanager
def _saving(change: Callable[[VoterRecord], VoterRecord]) -> Iterator[None]:
    """What reaches the disk is not what should."""

    def save(self: world.FencedHost | bag.Node) -> None:
        self.disk = wire.encode_record(change(self.voter.record))

    with _patch(world.FencedHost, "save", save), _patch(bag.Node, "save", save):
        yield


WORLD, BAG = world.run, bag.run

# mutant -> (the game that catches it, where to begin: the seed that caught it last)
MUTANTS: dict[Callable[[], AbstractContextManager[None]], tuple[Callable[[int], object], int]] = {
    voter_grants_right_after_its_start: (WORLD, 1),
    deadline_counted_from_the_answer: (WORLD, 313),
    holder_forgets_the_drift_bound: (WORLD, 26),
    voter_forgets_the_drift_bound: (WORLD, 20),
    lease_counted_on_the_wall_clock: (WORLD, 31),
    fencer_sleeps_with_the_machine: (WORLD, 13),
    half_is_a_majority: (WORLD, 4),
    last_asker_wins: (WORLD, 0),
    late_release_voids_a_renewal: (WORLD, 1),
    restarted_holder_gives_back_what_still_runs: (WORLD, 35),
    life_is_not_counted: (BAG, 1150),
    lease_given_back_before_the_pod_is_dead: (WORLD, 2),
    token_used_before_a_majority_knows_it: (BAG, 124),
    token_ceiling_is_not_on_disk: (WORLD, 0),
    token_forgets_the_voter_list: (WORLD, 52),
    minority_changes_the_list: (WORLD, 11),
    promises_are_not_kept: (BAG, 29),
    accepted_value_is_ignored: (BAG, 215),
    choice_is_not_on_disk: (BAG, 1223),
    old_list_is_left_at_once: (WORLD, 12),
    joint_lease_without_the_old_list: (WORLD, 3),
    unfinished_change_is_left_alone: (WORLD, 3),
    voters_never_let_go: (WORLD, 0),
}
NAMES = {mutant.__name__: mutant for mutant in MUTANTS}


def hunt(name: str, seeds_max: int = SEEDS_MAX) -> str:
    """What caught it, or "" if it lives. From the seed that caught it last, on and on."""
    run, first_seed = MUTANTS[NAMES[name]]
    with NAMES[name]():
        for seed in range(first_seed, first_seed + seeds_max):
            try:
                run(seed)
            except world.Broken as broken:
                return str(broken)
    return ""


def main(names: list[str]) -> int:
    alive = 0
    for name in names or NAMES:
        found = hunt(name)
        alive += not found
        print(f"{name}: {found or 'LIVES'}", flush=True)
    return 1 if alive else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
