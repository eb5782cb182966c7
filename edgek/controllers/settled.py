"""Whether an object has reached the state that was asked for, and if not, why not.

    Settled     It is as specified, and no change is in progress.
    Settling    A change is in progress.
    Unsettled   It will not get there by itself, keeps failing, oscillates, or took longer
                than PATIENCE_S.

A verdict's `reason` is in the words of its objects. Scripts and other members read it, and its
first words are part of a cause's id, so it stays as it was released. What a person reads is made
from `told` and the steps, which may be reworded freely.

This module has the rules for all kinds. Each kind adds its own in `edgek.status.behaviours`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import datetime
from hashlib import blake2s
from typing import TYPE_CHECKING, Any

from edgek.api.core import Namespace
from edgek.api.machinery import times
from edgek.api.meta import Object, ObjectKey, get_condition
from edgek.api.pod import Pod
from edgek.api.remedies.steps import Steps, remedy_of, steps_of
from edgek.api.results import is_copying
from edgek.cluster.cache.history import Finding
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims.protection import why_protected
from edgek.controllers.findings import evidence, findings_of
from edgek.controllers.lifecycle.gc import gone_owners
from edgek.controllers.lifecycle.namespace import REMAINING
from edgek.util.classes import evolve, field, frozen

if TYPE_CHECKING:
    from edgek.api.answers.messages import Message

SETTLED, SETTLING, UNSETTLED = "Settled", "Settling", "Unsettled"
WARNING = "Warning"  # the state of a Cause only

# An object that is not ready after this time is Unsettled (Kubernetes' progress deadline).
PATIENCE_S = 600.0
QUEUE = "queue"  # the topic of all Jobs that wait their turn, in whichever namespace
AWAITS_UPGRADE = "upgrade"  # the topic of what ends once the other hosts are upgraded too
NAMED_MAX = 3  # a reason names at most this many objects, and otherwise gives their number


@frozen
class Explanation:
    """What happened and what is true now, as whole sentences in the words of the object's owner."""

    happened: str
    now: str = ""
    log: tuple[str, ...] = ()  # what a container or another program has said
    service: str = ""  # as in the Compose file
    # These two are for an object without a namespace.
    projects: tuple[str, ...] = ()  # the Compose projects that the sentences name
    is_host_wide: bool = False  # It concerns all that runs or has data on this Node.


@frozen
class Caution:
    """A warning about the future, such as a certificate that expires soon. It changes no state."""

    text: str
    remedy: str = ""  # part of the cause's id, so it stays as it was released
    cause: ObjectKey | None = None  # the object whose warning this one passes on
    successor: ObjectKey | None = None  # the new claim that has taken the warned claim's place
    steps: Steps = field(default=(), kw_only=True, converter=steps_of)  # by default, the remedy
    released_remedy: str = field(default="", kw_only=True)  # for the id, if `remedy` has changed
    told: Explanation | None = field(default=None, kw_only=True)


@frozen
class Verdict:
    state: str  # Settled, Settling, Unsettled
    reason: str = ""  # shown to users; may be empty
    since_s: float = 0.0  # seconds in this state, estimated from the object's timestamps
    findings: tuple[Finding, ...] = ()  # the oscillations of this object itself
    changes_in_s: float | None = None  # when time alone changes the state or a warning, if known
    steps: Steps = field(default=(), kw_only=True, alias="remedy", converter=steps_of)
    told: Explanation | None = field(default=None, kw_only=True)  # by default, made from the reason
    # The objects whose own verdicts explain this one. An owner names its parts in `quotes`.
    causes: tuple[ObjectKey, ...] = field(default=(), kw_only=True)
    # The objects whose problems the reason passes on. Unlike `causes`, they change no state.
    quotes: tuple[ObjectKey, ...] = field(default=(), kw_only=True)
    warnings: tuple[Caution, ...] = field(default=(), kw_only=True)
    # Roots in one namespace that have the same topic, such as "image web:2", are one cause.
    topic: str = field(default="", kw_only=True)
    # The object that is missing or unusable. All roots that lack the same one are one cause.
    about: ObjectKey | None = field(default=None, kw_only=True)
    is_rolled_back: bool = field(default=False, kw_only=True)  # So waiting for it is in vain.
    # The object is Unsettled itself, but only a warning for the cluster.
    is_owners_matter: bool = field(default=False, kw_only=True)
    # The absent part-time hosts without which this Settled object cannot go on.
    awaited_hosts: tuple[str, ...] = field(default=(), kw_only=True)

    @property
    def remedy(self) -> str:
        return remedy_of(self.steps)


@frozen
class Cause:
    """One problem, warning or change in progress. `edgek.status.explain.causes` finds them."""

    key: ObjectKey  # the object that a person wrote
    source: ObjectKey  # the object at fault: that one, or one that it owns
    state: str  # Unsettled, Warning or Settling
    reason: str
    remedy: str = ""  # as released: all the steps in one line
    since_s: float = 0.0
    affects: tuple[ObjectKey, ...] = ()  # other objects that a person wrote
    recurring: bool = False  # It is an oscillation.
    topic: str = ""  # what tells it from every other cause
    successor: ObjectKey | None = None  # as in Caution
    steps: Steps = field(default=(), kw_only=True, converter=steps_of)
    told: Explanation | None = field(default=None, kw_only=True)
    quotes_pods: bool = field(default=False, kw_only=True)  # Its reason passes on a pod's.
    is_rolled_back: bool = field(default=False, kw_only=True)  # as in Verdict
    # What a notification says in place of the reason, if it is about a Compose project.
    message: Message | None = field(default=None, kw_only=True, eq=False)

    @property
    def id(self) -> str:
        """It is the same on every host, for as long as the problem lasts."""
        return cause_id(self.topic or f"{self.state} {self.key}")


def cause_id(topic: str) -> str:
    return blake2s(topic.encode(errors="replace"), digest_size=6).hexdigest()


@frozen
class Summary:
    """The whole cluster: its worst state, and every object that is not settled, worst first."""

    state: str
    reason: str
    objects: tuple[tuple[ObjectKey, Verdict], ...]
    causes: tuple[Cause, ...] = ()  # Unsettled, then Warning, then Settling
    # The Settled objects that wait for part-time hosts, each with those hosts.
    waiting: tuple[tuple[ObjectKey, tuple[str, ...]], ...] = ()

    def alarms(self) -> set[str]:
        return {cause.id for cause in self.causes if cause.state != SETTLING}


Judge = Callable[[Any, Snapshot, float], Verdict]


def judge(obj: Object, snapshot: Snapshot, now: float, of_kind: Judge | None) -> Verdict:
    """Return the state of one object. `of_kind` decides unless the object is being deleted.
    It also does for a deleted pod that still copies its results."""
    if obj.metadata.deletion_timestamp is not None:
        if of_kind and isinstance(obj, Pod) and is_copying(obj):
            return of_kind(obj, snapshot, now)
        return _terminating(obj, snapshot, now)
    owners = obj.metadata.owner_references
    if owners and len(gone_owners(obj, snapshot)) == len(owners):
        return Verdict(SETTLING, f"its {owners[0].kind} was deleted, so it will be deleted too")
    verdict = (of_kind or at_rest)(obj, snapshot, now)
    found = findings_of(obj, snapshot, now)
    if not found:
        return verdict
    remembered = oscillating((*verdict.findings, *found), now)
    told = verdict.told if verdict.findings else None
    remembered = evolve(remembered, warnings=verdict.warnings, told=told)
    if verdict.state == UNSETTLED and not verdict.findings:
        remedy = dict.fromkeys((*remembered.steps, *verdict.steps))
        reason = f"{remembered.reason}; {verdict.reason}"
        return evolve(remembered, reason=reason, remedy=remedy, quotes=verdict.quotes)
    return remembered


def oscillating(findings: tuple[Finding, ...], now: float) -> Verdict:
    """Return the verdict for an object with these findings."""
    more = f" (and {len(findings) - 1} more)" if len(findings) > 1 else ""
    since_s = max(0.0, now - min(finding.since for finding in findings))
    left_s = max(finding.until for finding in findings) - now
    reason = evidence(findings[0]) + more
    return Verdict(UNSETTLED, reason, since_s, findings, left_s, remedy=findings[0].steps)


def summarise(answers: Iterable[tuple[ObjectKey, Verdict]]) -> Summary:
    """Keep the answers that are not Settled, in their order but with the Unsettled ones first."""
    found = [item for item in answers if item[1].state != SETTLED]
    found.sort(key=lambda item: item[1].state != UNSETTLED)
    if not found:
        return Summary(SETTLED, "all objects are in their desired state", ())
    shared = [item for item in found if not item[1].is_owners_matter]
    if not shared:
        return Summary(SETTLED, "only Jobs that were made by hand have failed", tuple(found))
    key, worst = shared[0]
    more = f", and {len(shared) - 1} more" if len(shared) > 1 else ""
    return Summary(worst.state, f"{key}: {worst.reason}{more}", tuple(found))


def _terminating(obj: Object, snapshot: Snapshot, now: float) -> Verdict:
    meta = obj.metadata
    asked = meta.deletion_timestamp
    grace_s = meta.deletion_grace_period_seconds or 0
    since_s = _since_delete_s(asked, grace_s, now) if asked is not None else 0.0
    if isinstance(obj, Namespace):
        left = get_condition(obj.status.conditions, REMAINING)
        reason = f"being deleted: {left.message}" if left is not None else "being deleted"
    elif protected := why_protected(obj, snapshot):
        reason = f"being deleted: {protected}"
    elif meta.finalizers:
        reason = f"being deleted: waiting for finalizer {', '.join(meta.finalizers)}"
    elif isinstance(obj, Pod) and obj.spec.node_name:
        reason = f"being deleted: waiting for node {obj.spec.node_name} to stop its containers"
    else:
        reason = "being deleted"
    late_s = since_s - grace_s
    if late_s > PATIENCE_S:
        remedy = "remove what it waits for, or a finalizer that no program will remove"
        return Verdict(UNSETTLED, reason, since_s, remedy=remedy)
    return Verdict(SETTLING, reason, since_s, changes_in_s=PATIENCE_S - late_s)


def _since_delete_s(deadline: datetime, grace_s: int, now: float) -> float:
    """Return the seconds since the delete request. `deadline` is the end of the grace period."""
    return max(0.0, now - (times.to_epoch(deadline) - grace_s))


def at_rest(obj: Object, snapshot: Snapshot, now: float) -> Verdict:
    return Verdict(SETTLED, "", seconds_since(obj.metadata.creation_timestamp, now))


def named(what: str, names: list[str]) -> str:
    """ "container a", "containers a, b", "5 containers"."""
    if len(names) > NAMED_MAX:
        return f"{len(names)} {what}s"
    return f"{what}{'s' if len(names) > 1 else ''} {', '.join(names)}"


def seconds_since(moment: datetime | None, now: float) -> float:
    """Return the seconds since `moment`, or 0 if it is unknown or in the future."""
    return max(0.0, now - times.to_epoch(moment)) if moment is not None else 0.0
