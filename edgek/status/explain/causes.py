"""Reduces the verdicts to their root causes, each under the object that a person wrote.

The verdicts form a graph. One leads to the objects in its `causes`, and an owner's leads to the
owned objects in its `quotes`, if those are at least as bad. A verdict that leads nowhere is
a root, and all that lead to it are what it affects. The functions are pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from attrs import evolve

from edgek.api import parsed_texts
from edgek.api.autoscalers import AUTOSCALERS
from edgek.api.kinds.node import Node
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.remedies.steps import remedy_of
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.lifecycle.gc import owner_key
from edgek.controllers.nodes.disk_pressure import is_failing
from edgek.controllers.settled import (
    AWAITS_UPGRADE,
    QUEUE,
    SETTLED,
    SETTLING,
    UNSETTLED,
    WARNING,
    Summary,
    Verdict,
    summarise,
)
from edgek.controllers.settled import Cause as Cause
from edgek.util.tasks.sliced import Sliced, at_once

OWNERS_MAX = 4  # Owners can form a ring.
_ORDER = (UNSETTLED, WARNING, SETTLING)


def summary_of(answers: Iterable[tuple[ObjectKey, Verdict]], snapshot: Snapshot) -> Summary:
    """Summarise the answers, with their causes. Those of one rank keep the answers' order."""
    return at_once(summarising(answers, snapshot))


def summarising(
    answers: Iterable[tuple[ObjectKey, Verdict]], snapshot: Snapshot
) -> Sliced[Summary]:
    verdicts = {key: v for key, v in answers if v.state != SETTLED or v.warnings}
    graph = _Graph(verdicts, snapshot)
    yield from graph.link()
    causes = []
    for topic, roots, reached in (yield from graph.problems()):
        causes.append(_with_rollback(graph.cause(topic, roots, reached), snapshot))
        yield
    causes += yield from graph.warnings()
    causes.sort(key=lambda cause: _rank(cause, snapshot))
    summary = evolve(summarise(verdicts.items()), causes=tuple(causes))
    if snapshot.presence.behind and summary.state == SETTLED:
        return evolve(summary, state=SETTLING, reason="this host is catching up")
    return summary


def _rank(cause: Cause, snapshot: Snapshot) -> tuple[int, bool]:
    """An absent node comes first, since its remedy may end the other problems too."""
    is_absent = cause.key.kind == "Node" and cause.key.name in snapshot.presence.away
    return _ORDER.index(cause.state), not is_absent


def _with_rollback(cause: Cause, snapshot: Snapshot) -> Cause:
    """Return the cause with the advice that suits its project's rollback, if one is under way."""
    if not (cause.recurring and snapshot.has(ProjectHistory, cause.key.namespace)):
        return cause
    from edgek.status.explain.updates import rewinds  # An idle agent does not need its memory.

    return rewinds.during_rollback(cause, snapshot)


def _host(key: ObjectKey, snapshot: Snapshot) -> str:
    """Return the node to whose disk the object writes, or ""."""
    match obj := snapshot.find(key):
        case Pod():
            return obj.spec.node_name or ""
        case PersistentVolumeClaim() if volume := claims.volume_of(obj, snapshot):
            return volume.node()
        case VolumeReplica() if obj.status.copy:
            return obj.status.copy.node
    return ""


class _Graph:
    def __init__(self, verdicts: Mapping[ObjectKey, Verdict], snapshot: Snapshot) -> None:
        self._verdicts, self._snapshot = verdicts, snapshot
        self._written: dict[ObjectKey, ObjectKey] = {}  # the topmost owner, or the object itself
        self._edges: dict[ObjectKey, list[ObjectKey]] = {
            key: [] for key, verdict in verdicts.items() if verdict.state != SETTLED
        }
        self._roots: dict[ObjectKey, tuple[ObjectKey, ...]] = {}

    def link(self) -> Sliced[None]:
        verdicts, snapshot = self._verdicts, self._snapshot
        failing = {node.key.name: node.key for node in snapshot.list(Node) if is_failing(node)}
        for key, verdict in verdicts.items():
            yield
            if failing and verdict.state == UNSETTLED and (host := _host(key, snapshot)) in failing:
                self._link(key, failing[host])  # Nothing can be mended there before the disk.
            owners = _owners(key, snapshot)
            self._written[key] = owners[-1] if owners else key
            for cause in verdict.causes:
                self._link(key, cause)
            for owner in owners:
                if owner in verdicts and self._passes_on(verdicts[owner], verdict):
                    self._link(owner, key)
            if verdict.findings and isinstance(obj := snapshot.find(key), AUTOSCALERS):
                target = verdicts.get(obj.target_key())  # It shares the autoscaler's history.
                if target is not None and target.findings == verdict.findings:
                    self._link(obj.target_key(), key)

    def _passes_on(self, owner: Verdict, owned: Verdict) -> bool:
        """Return whether the owner only passes on the owned object's problem, or an equal one."""
        if {f.type for f in owner.findings} - {f.type for f in owned.findings}:
            return False
        quoted = [self._verdicts[key] for key in owner.quotes if key in self._verdicts]
        return any(owned.reason == verdict.reason for verdict in (owner, *quoted))

    def _link(self, effect: ObjectKey, cause: ObjectKey) -> None:
        both = effect in self._edges and cause in self._edges
        if both and (self._is_unsettled(cause) or not self._is_unsettled(effect)):
            self._edges[effect].append(cause)

    def _is_unsettled(self, key: ObjectKey) -> bool:
        return self._verdicts[key].state == UNSETTLED

    def _roots_of(self, key: ObjectKey) -> tuple[ObjectKey, ...]:
        if key not in self._roots:
            self._roots[key] = ()  # In a ring, the last one to be reached is the root.
            found = (root for cause in self._edges.get(key, ()) for root in self._roots_of(cause))
            self._roots[key] = tuple(dict.fromkeys(found)) or (key,)
        return self._roots[key]

    def problems(self) -> Sliced[list[tuple[str, list[ObjectKey], set[ObjectKey]]]]:
        """Return each topic, with its roots and the written objects that they hold up."""
        roots: dict[str, list[ObjectKey]] = {}  # by topic
        reached: dict[ObjectKey, set[ObjectKey]] = {}  # root -> the written objects that it holds
        following: dict[ObjectKey, set[ObjectKey]] = {}  # likewise, for the roots of a whole
        for key in self._edges:
            yield
            for root in self._roots_of(key):
                # A part that is on its way shares the fate of the whole.
                whole = self._written[root]
                if not self._is_unsettled(root) and whole in self._edges:
                    self._roots_of(whole)  # In a ring, the order of these calls picks the root.
                    following.setdefault(whole, set()).add(self._written[key])
                else:
                    reached.setdefault(root, set()).add(self._written[key])
        for whole, held in following.items():
            for root in self._roots_of(whole):
                reached.setdefault(root, set()).update(held)
            yield
        for root in self._edges:
            yield
            if root in reached:
                roots.setdefault(self._topic(root), []).append(root)
        return [
            (topic, same, {key for root in same for key in reached[root]})
            for topic, same in roots.items()
        ]

    def _topic(self, root: ObjectKey) -> str:
        """What tells this problem from all others. The parts of one object have one problem."""
        verdict, key = self._verdicts[root], self._written[root]
        if verdict.topic == QUEUE:
            return f"{verdict.state} {QUEUE}"
        if verdict.topic == AWAITS_UPGRADE:
            return AWAITS_UPGRADE
        if verdict.state == SETTLING:
            return f"{SETTLING} {key}"
        if verdict.about:
            return f"without {verdict.about}"
        if verdict.topic and not verdict.findings:
            return f"{key.namespace} {verdict.topic}"
        if root != key or key.kind == Pod.KIND:
            return str(key)
        if verdict.findings:
            return f"{key} {verdict.findings[0].type}"
        if any(quoted.kind == Pod.KIND for quoted in verdict.quotes):
            return str(key)  # The id stays when that pod becomes the root.
        return f"{key} {parsed_texts.reason_in_id(verdict.reason)}"

    def cause(self, topic: str, roots: list[ObjectKey], reached: set[ObjectKey]) -> Cause:
        key = min(self._written[root] for root in roots)
        own = [root for root in roots if self._written[root] == key]
        of_key = set(self._roots_of(key))
        quoted = [root for root in own if root in of_key]
        source = (quoted or own)[0]
        if key in self._edges and not self._is_unsettled(source):
            source = key  # It has the progress of the whole rollout.
        verdict = self._verdicts[source]
        remedies = [verdict.steps, *(finding.steps for finding in verdict.findings[:1])]
        if quoted and key in self._edges:  # Only a pod knows better than its owner what helps.
            position = len(remedies) if source.kind == Pod.KIND else 0
            remedies.insert(position, self._verdicts[key].steps)
        steps = next(filter(None, remedies), ())
        is_warning = all(self._verdicts[root].is_owners_matter for root in roots)
        return Cause(
            key,
            source,
            WARNING if is_warning else verdict.state,
            verdict.reason,
            remedy_of(steps),
            max(self._verdicts[each].since_s for each in (source, *roots)),
            tuple(sorted(reached - {key})),
            bool(verdict.findings),
            topic,
            steps=steps,
            told=verdict.told,
            quotes_pods=any(quoted.kind == Pod.KIND for quoted in verdict.quotes),
            is_rolled_back=verdict.is_rolled_back,
        )

    def warnings(self) -> Sliced[list[Cause]]:
        found: dict[str, Cause] = {}
        affected: dict[str, set[ObjectKey]] = {}
        for warned, verdict in self._verdicts.items():
            for it in verdict.warnings:
                yield
                source = it.cause or warned
                key = self._written.get(source, source)
                # The remedy tells two of a kind apart, such as the certificates of one Ingress.
                remedy = it.released_remedy or it.remedy
                about = parsed_texts.remedy_in_id(remedy) if source == key else ""
                topic = f"{WARNING} {key} {parsed_texts.reason_in_id(it.text)} {about}"
                cause = Cause(
                    key,
                    source,
                    WARNING,
                    it.text,
                    it.remedy,
                    topic=topic,
                    successor=it.successor,
                    steps=it.steps or it.remedy,
                    told=it.told,
                )
                found.setdefault(topic, cause)
                affected.setdefault(topic, set()).update({self._written[warned]} - {key})
        return [evolve(c, affects=tuple(sorted(affected[topic]))) for topic, c in found.items()]


def _owners(key: ObjectKey, snapshot: Snapshot) -> list[ObjectKey]:
    """Return the object's controller, that one's controller, and so on."""
    found: list[ObjectKey] = []
    obj = snapshot.find(key)
    while obj is not None and len(found) < OWNERS_MAX and (ref := obj.metadata.controller_ref()):
        obj = snapshot.find(owner_key(ref, obj))
        if obj is None or obj.metadata.uid != ref.uid:
            break
        found.append(obj.key)
    return found
