"""Planted bugs of gossip, replication, the store, delegation and controllers. Each replaces one
small thing of the product; the simulation of whole clusters must break under every one of them.

A mutant is a name and what to replace: (module or class, attribute, replacement).
`scripts/mutants` shows which seed catches which; one that lives is a hole in the invariants.
"""

from __future__ import annotations

import copy
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.node_liveness import NodeLiveness
from edgek.cluster.gossip.member import Member as Gossiped
from edgek.cluster.gossip.messages import RANK
from edgek.cluster.gossip.roster import Roster
from edgek.cluster.gossip.sync import Syncer
from edgek.cluster.replication import merge as merging_rules
from edgek.cluster.replication.exchange import Exchange
from edgek.cluster.replication.feeds import Feeds
from edgek.cluster.replication.foreign import Absorb
from edgek.cluster.replication.registers import Version
from edgek.cluster.replication.repairs.ownlog import OwnLog
from edgek.cluster.replication.stall import StallDetector
from edgek.cluster.replication.statuses import Statuses
from edgek.cluster.store import adopt, history, merging, plan
from edgek.cluster.store.reading import ReadSide
from edgek.cluster.store.replica import ReplicaSide
from edgek.controllers.ipam import delegation, member
from edgek.controllers.networking import service
from edgek.controllers.nodes import node
from edgek.controllers.partition import lease_slots
from edgek.controllers.runtime.sharding import Ownership
from edgek.controllers.runtime.writes import create
from edgek.network.addresses import blocks
from tests.fakes.store import MemoryStore
from tests.simulation.cluster import agent
from tests.simulation.mutants import groups, points, recovery, stateful, updates

Change = tuple[Any, Any, Any]

SEEDS_MAX = 24
# The controllers pause while their host catches up, which would hide some of the bugs.
NO_PAUSE = (Cache, "set_behind", lambda cache, behind: None)
NODES = (3, 5)
HOURS = 0.03

_rank, _merge_tombstone = merging_rules._rank, merging._merge_tombstone
_compact, _collect = history._compact_log, history._collect_tombstones
_absorb = adopt.absorb
_commit_now = MemoryStore.commit_now


# --- the store -----------------------------------------------------------------------------------


def _collect_untold(txn, meta, budget, acknowledged):
    before, history.TOMBSTONES_KEPT = history.TOMBSTONES_KEPT, 0
    try:
        return _collect(txn, meta, budget, None)._replace(collected=())
    finally:
        history.TOMBSTONES_KEPT = before


def _commit_unsynced(self: MemoryStore, writes):
    self.synced = copy.deepcopy(self._txn)
    return _commit_now(self, writes)


def _compact_hard(txn, origin, position, kept, budget):
    return _compact(txn, origin, position, 5, budget)


def _absence_is_deletion(self: ReadSide, uid: str) -> bool:
    return not any(
        doc["metadata"]["uid"] == uid
        for kind in ("Deployment", "ReplicaSet", "Service")
        for doc in self.list(kind).docs
    )


def _absorb_positions_only(staging, w):
    return _absorb(staging, type(w)((), w.positions) if w.positions else w)


# --- merge ---------------------------------------------------------------------------------------


def _rank_ours_first(name, versions, context, flags):
    for _, stamp in versions:
        if context.get(stamp.origin, 0) <= stamp.seq:
            context.pop(stamp.origin, None)
    first, *rest = versions
    return merging_rules.Register(first.value, first.stamp, context, tuple(rest))


def _last_writer_wins(name, a, b, flags):
    if a is None or b is None:
        return a or b
    winner = max(a, b, key=lambda r: r.stamp)
    return merging_rules.Register(winner.value, winner.stamp, dict(winner.replaced), ())


def _life_beats_death(batch, key, key_bytes, dead):
    if batch.live(key, key_bytes) is None:
        _merge_tombstone(batch, key, key_bytes, dead)


def _losers_are_dropped(name, versions, context, flags):
    found = _rank(name, versions, context, flags)
    return found._replace(losers=())


def _context_is_forgotten(register) -> dict[str, int]:
    out: dict[str, int] = {}
    for version in register.versions():
        assert isinstance(version, Version)
        out[version.stamp.origin] = max(version.stamp.seq, out.get(version.stamp.origin, 0))
    return out


# --- delegation ----------------------------------------------------------------------------------


def _keep_what_is_given(own, held, **more):
    return ()


def _everybody_inherits(me, everyone):
    return (
        m
        for m in everyone.values()
        if delegation.is_leaving(m) and delegation.BLOCKS_FINALIZER in m.metadata.finalizers
    )


def _own_everything(snapshot, config, me, ledger):
    return blocks.whole(config)


def _found_again(snapshot, config, me, ledger, offered):
    own = delegation.members(snapshot).get(me.name)
    if own is None and me.name == "n1":
        founder = delegation.first_member(config, me)
        return member.Result(writes=(create(founder),))
    return _reconcile_member(snapshot, config, me, ledger, offered)


_reconcile_member = member.reconcile_member


# --- gossip and controllers ----------------------------------------------------------------------


def _any_claim_counts(self: Gossiped, state, incarnation) -> bool:
    return RANK[self.state] == RANK[state] and self.incarnation == incarnation


def _nothing(self, *args, **more):
    return None


def _no_news(self, *args, **more):
    return ()


def _settle_never(self: Ownership, now: float) -> bool:
    self._due = None
    return False


def _nobody_is_away(self, view, members, **_) -> NodeLiveness:
    return NodeLiveness()


MUTANTS: dict[str, tuple[Change, ...]] = {
    "a write is acknowledged before it is on the disk": (
        (MemoryStore, "commit_now", _commit_unsynced),
        (MemoryStore, "disk", property(lambda self: getattr(self, "synced", self._txn))),
    ),
    "tombstones are collected early, and nobody is told": (
        (history, "_collect_tombstones", _collect_untold),
        (history, "_compact_log", _compact_hard),
    ),
    "absence is taken for deletion": ((ReadSide, "tombstoned", _absence_is_deletion),),
    "a snapshot's positions are kept, its objects are not": (
        (plan._PLANNERS, Absorb, _absorb_positions_only),
    ),
    "no epoch is opened after a rollback": ((OwnLog, "check", _nothing),),
    "who hears of entries he lacks asks nobody": ((Feeds, "consider", _nothing),),
    "statuses in memory are not told to new streams": ((ReplicaSide, "statuses", lambda self: {}),),
    "of concurrent siblings the one here wins": ((merging_rules, "_rank", _rank_ours_first),),
    "the last writer wins, and the other is forgotten": (
        (merging_rules, "_merge_register", _last_writer_wins),
    ),
    "losers are dropped": ((merging_rules, "_rank", _losers_are_dropped),),
    "what a register has seen is forgotten": ((merging_rules, "seen", _context_is_forgotten),),
    "life beats death": ((merging, "_merge_tombstone", _life_beats_death),),
    "a deletion ends what its author never saw": ((merging, "_keep_unseen", lambda *_: False),),
    "a block grant leaves the giver what it gives": (
        (delegation, "set_blocks", _keep_what_is_given),
    ),
    "every member inherits": ((member, "inherited", _everybody_inherits),),
    "everybody allocates from the whole range": (
        (node, "own_blocks", _own_everything),
        (service, "own_blocks", _own_everything),
    ),
    "a founder with an empty store founds again": (
        (member, "reconcile_member", _found_again),
        NO_PAUSE,
    ),
    "a stale incarnation is accepted": ((Gossiped, "supersedes", _any_claim_counts),),
    "nobody defends itself": ((Roster, "_hear_of_me", _nothing),),
    "the dead are never asked whether they live": ((Syncer, "reconnect", _nothing),),
    "nobody takes up what a dead member owned": ((Ownership, "settle", _settle_never),),
    "everybody owns everything": ((Ownership, "owns", lambda self, uid: True),),
    "who stands in for a fenced pod has an identity of his own": (
        (lease_slots, "identity", lambda pod: pod.metadata.name),
    ),
    "statuses said into a dead stream are not passed on": (
        (Statuses, "relink", lambda self, writer, links: setattr(writer, "links", links)),
    ),
    "who lost his disk hands out what he gave away": (
        (Exchange, "is_recovering", lambda self: False),
        NO_PAUSE,
    ),
    "nobody is ever adrift": ((StallDetector, "look", lambda self, **seen: False),),
    "nobody is ever away": ((agent.LivenessTracker, "look", _nobody_is_away),),
    **stateful.MUTANTS,
    **recovery.MUTANTS,
    **updates.MUTANTS,
    **groups.MUTANTS,
    **points.MUTANTS,
}


@contextmanager
def planted(name: str) -> Iterator[None]:
    before = [(place, what, _get(place, what)) for place, what, _ in MUTANTS[name]]
    for place, what, new in MUTANTS[name]:
        _put(place, what, new)
    try:
        yield
    finally:
        for place, what, old in before:
            _put(place, what, old)


def _get(place: Any, what: Any) -> Any:
    return place[what] if isinstance(place, dict) else place.__dict__[what]


def _put(place: Any, what: Any, new: Any) -> None:
    if isinstance(place, dict):
        place[what] = new
    else:
        setattr(place, what, new)


def hunt(name: str, seeds_max: int = SEEDS_MAX) -> tuple[int, str] | None:
    """(the first seed that catches it, by which invariant); None: it lives. The trials of each
    seed come before its storms, being cheaper."""
    from tests.simulation.cluster import stateful_trials
    from tests.simulation.cluster import trials as cluster_trials
    from tests.simulation.cluster.world import run
    from tests.simulation.storage import trials as of_data

    is_stateful = name in stateful.MUTANTS or name in recovery.MUTANTS
    trials = stateful_trials if is_stateful else cluster_trials
    with planted(name):
        for seed in range(seeds_max):
            if bug := updates.BUGS.get(name) or groups.BUGS.get(name) or points.BUGS.get(name):
                trial = groups.group.run if name in groups.BUGS else updates.trials.run
                if name in points.BUGS:
                    trial = points.points.run
                if broken := trial(seed, *bug[1][1:]):
                    return seed, broken.partition("\n")[0]
                continue
            broken = trials.run(seed, of_data.TRIALS if name in recovery.MUTANTS else trials.TRIALS)
            if broken:
                return seed, broken
            outcome = run(seed, NODES, HOURS, is_stateful)
            if outcome.broken:
                return seed, outcome.broken
    return None
