"""Decides when tags are checked and which project is updated. The module is pure.

One node does all of it: the owner of the oldest policy that follows tags. No check is recorded. Its
times follow from the schedule and the cluster's id, so every node knows them, and an agent that
starts waits for the next one. An image is taken only after a check has confirmed it.

In a partition, only the larger side updates, or the half with the oldest member.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from hashlib import blake2b

from attrs import evolve

from edgek.api import schedule
from edgek.api.kinds.workloadpolicy import APPLY, CHECK_SCHEDULE, PolicyImages
from edgek.api.meta import Object, ObjectKey
from edgek.api.parsed_texts import without_log
from edgek.api.stored import digests, offers
from edgek.api.stored.offers import TAKEN, UNDONE, UPDATED, Offer
from edgek.api.stored.update_record import PASSED, ROLLED_BACK, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.partition import home
from edgek.controllers.runtime.types import DONE, Notice, Result
from edgek.projects.project import updatable
from edgek.projects.updates import probation
from edgek.projects.updates.triggers import followed_tags, start_update
from edgek.projects.updates.triggers.followed_tags import Follower
from edgek.util.backoff import backoff_s

SPREAD_S = 900.0  # A cluster's checks are late by a fixed part of this.
HANDOVER_S = 60.0  # A node that becomes the owner this soon after a check was due makes it.
RETRY_S, RETRY_MAX_S = 60.0, 3600.0  # after a limit or an outage
STUCK_S = 3600.0  # An update that takes this much longer than its probation holds up no other.
RECHECK_S = 10.0  # while a project waits for its turn
SLEEP_MAX_S = 900.0  # The clock may be set meanwhile.


class Rounds:
    """One node's schedule of tag checks and updates. Times are seconds since the epoch."""

    def __init__(self, node: str, cluster: str) -> None:
        self._node = node
        self._share = int.from_bytes(blake2b(cluster.encode(), digest_size=2).digest()) / 65536
        self._due: dict[tuple[ObjectKey, PolicyImages], float] = {}
        self._failures: dict[ObjectKey, int] = {}  # of the workloads that await another try
        self._confirmed: set[ObjectKey] = set()  # They were checked, and await their turn.
        self._busy: dict[tuple[ObjectKey, int], float] = {}  # when each update counts as stuck

    def due(self, snapshot: Snapshot, now: float) -> list[Workload]:
        """Return the workloads that this node must check now. Call `checked` afterwards."""
        by_policy = followed_tags.by_policy(snapshot)
        followed = [follower for followers in by_policy.values() for follower in followers]
        leads = _leads(by_policy, snapshot)
        old = self._due
        to_check = []
        times = {rule: self._next_check_at(rule, now) for rule in {rule for _, rule in followed}}
        self._due = {}
        for workload, rule in followed:
            at = min(old.get((workload.key, rule), math.inf), times[rule])
            if at <= now and leads:
                to_check.append(workload)
            is_over = at + (0 if leads else HANDOVER_S) <= now
            self._due[workload.key, rule] = times[rule] if is_over else at
        self._confirmed &= {workload.key for workload, _ in followed if leads}
        return to_check

    def checked(
        self, keys: Iterable[ObjectKey], waits: Mapping[ObjectKey, float], now: float
    ) -> None:
        """Note that these workloads' tags were checked, and schedule the retries. `waits` has the
        workloads that met a rate limit or an outage, with the least seconds to wait."""
        for key in keys:
            self._confirmed.add(key)
            if key in waits:
                self._failures[key] = self._failures.get(key, 0) + 1
            else:
                self._failures.pop(key, None)
        for (key, rule), at in self._due.items():
            if key in waits:
                wait_s = max(waits[key], backoff_s(self._failures[key], RETRY_S, RETRY_MAX_S))
                self._due[key, rule] = min(at, now + wait_s)

    def wake_at(self, now: float) -> float:
        """Return the time at which `due` and `act` must next be called."""
        times = (at if at > now else now + RECHECK_S for at in self._due.values())
        pause_s = RECHECK_S if self._confirmed - self._failures.keys() else SLEEP_MAX_S
        return min((now + pause_s, *times)) if self._due else math.inf

    def act(self, snapshot: Snapshot, now: float) -> Result:
        """Return one commit that records the outcome of an update, or else begins the next one."""
        by_policy = followed_tags.by_policy(snapshot)
        is_busy = self._is_busy(snapshot, now)
        if not _leads(by_policy, snapshot):
            return DONE
        for key, followers in by_policy.items():
            result = _record_outcome(snapshot.find(key), followers, snapshot, self._node)
            if result.writes:
                return result
        if is_busy or not home.prevails(snapshot):
            return DONE
        for followers in by_policy.values():
            keys = {workload.key for workload, _ in followers}
            if keys & self._confirmed and not keys & self._failures.keys():
                result = self._start_update(followers, snapshot, now)
                if result.writes:
                    return result
                self._confirmed -= keys
        return DONE

    def _start_update(self, followers: list[Follower], snapshot: Snapshot, now: float) -> Result:
        """Start an update to the offered images that are old enough, or record why not. A digest
        that was taken once is not taken again, also after a person has undone it."""
        due: dict[ObjectKey, dict[str, Offer]] = {}
        for workload, rule in followers:
            if rule.follow == APPLY and workload.key in self._confirmed and workload.desired():
                until = now - (rule.min_age.seconds if rule.min_age else 0)
                due[workload.key] = {
                    image: it
                    for image, it in offers.of(workload).items()
                    if not (it.state or it.problem) and it.seen <= until
                }
        members = [workload for workload, _ in followers if due.get(workload.key)]
        ripe = {offer for by_image in due.values() for offer in by_image.values()}
        taken = start_update.take(members, snapshot, self._node, ripe.__contains__)
        writes = list(taken.writes)
        for workload in members:
            if why := taken.skipped.get(workload.key, taken.refusal):
                refused = {
                    image: evolve(it, refusal=why) for image, it in due[workload.key].items()
                }
                writes += followed_tags.record(workload, refused, self._node)
        return Result(tuple(writes), taken.notices)

    def _is_busy(self, snapshot: Snapshot, now: float) -> bool:
        """Return whether an image update is under way that does not count as stuck yet."""
        old = self._busy
        self._busy = {}
        for workload in filter(digests.is_taken, updatable(snapshot)):
            if start_update.under_way(workload, snapshot):
                rule = probation.rule_of(workload, snapshot)
                limit_s = STUCK_S + (rule.probation.seconds if rule and rule.probation else 0)
                attempt = workload.key, digests.record_of(workload).count
                self._busy[attempt] = old.get(attempt, now + limit_s)
        return any(now < until for until in self._busy.values())

    def _next_check_at(self, rule: PolicyImages, now: float) -> float:
        """Return the time of the rule's next check, with this cluster's fixed delay."""
        times = schedule.parse(rule.schedule or CHECK_SCHEDULE, schedule.time_zone(rule.time_zone))
        late_s = self._share * (times.interval_s or SPREAD_S) // 1
        if times.interval_s:
            return ((now - late_s) // times.interval_s + 1) * times.interval_s + late_s
        return times.next(now - late_s) + late_s


def _leads(keys: Iterable[ObjectKey], snapshot: Snapshot) -> bool:
    """Return whether this node checks the tags, as the owner of the oldest of these policies."""
    policies = filter(None, map(snapshot.find, keys))
    first = min(policies, key=lambda p: (str(p.metadata.creation_timestamp), p.key), default=None)
    return first is not None and snapshot.owns(first)


def _record_outcome(
    policy: Object | None, followers: list[Follower], snapshot: Snapshot, node: str
) -> Result:
    """Record which offers were taken, and how the update ended once it has for all followers."""
    writes = list[Write]()
    faults = set[str]()
    ended: dict[str, list[tuple[str, Offer]]] = {UPDATED: [], UNDONE: []}
    for workload, _ in followers:
        known = offers.known(workload).items()
        changes = {}
        for image, offer in known:
            if not offer.is_new or offer.state == UPDATED:
                continue
            if digests.of(workload).get(image) != offer.digest:
                continue
            changes[image] = evolve(offer, state=offer.state or TAKEN)
            update = update_of(workload)
            if update is None or not probation.is_current(update, workload):
                continue
            state = {PASSED: UPDATED, ROLLED_BACK: UNDONE}.get(update.state, offer.state)
            if state != offer.state and not any(
                start_update.under_way(w, snapshot) for w, _ in followers
            ):
                changes[image] = evolve(offer, state=state, since=update.since)
                ended[state].append((image, changes[image]))
                faults.add(without_log(update.fault))
        writes += followed_tags.record(workload, changes, node)
    notices = []
    updated = followed_tags.describe(ended[UPDATED])
    undone = followed_tags.describe(ended[UNDONE])
    if policy and updated:
        notices.append(Notice(policy, "Normal", UPDATED, f"Updated {updated}"))
    if policy and undone:
        why = min(faults - {""}, default="")  # The members of a group repeat one fault.
        notices.append(Notice(policy, "Warning", UNDONE, f"Undid {undone}: {why}"))
    return Result(tuple(writes), tuple(notices))
