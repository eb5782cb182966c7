"""Warns of budgets and policies that will not do what they say when they are needed."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from attrs import evolve

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.workloadpolicy import SETTINGS
from edgek.api.meta import LabelSelector, Object, StrMap
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.policies import PodDisruptionBudget, WorkloadPolicy
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Step
from edgek.api.selectors import matches
from edgek.api.workload import WORKLOADS
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers import disruption
from edgek.controllers.policies import maker, policies_of
from edgek.controllers.settled import Caution, Judge, Verdict, at_rest
from edgek.projects import wording
from edgek.status.explain.owners import tell
from edgek.status.explain.remedies import GRACE_S
from edgek.util.humanize import counted


def judged_by(find: Callable[[Any, Snapshot], Iterator[Caution]]) -> Judge:
    """The object is Settled. It gets its first warning when its pods have had time to appear."""

    def settled(obj: Object, snapshot: Snapshot, now: float) -> Verdict:
        verdict = at_rest(obj, snapshot, now)
        if verdict.since_s < GRACE_S:
            return evolve(verdict, changes_in_s=GRACE_S - verdict.since_s)
        warning = next(find(obj, snapshot), None)
        return evolve(verdict, warnings=(warning,)) if warning else verdict

    return settled


def of_budget(pdb: PodDisruptionBudget, snapshot: Snapshot) -> Iterator[Caution]:
    """One that needs all its pods is met. Charts install that for a single replica."""
    wanted, needed = pdb.status.expected_pods, pdb.status.desired_healthy
    if 0 < wanted < needed:
        text = f"it can never be met: it needs {needed} of {counted(wanted, 'pod')}"
        remedy = f"run more replicas, or lower minAvailable: {command('edit', pdb.key)}"
        steps = Step("run more replicas"), wording.edit("lower minAvailable", pdb)
        yield Caution(f"{text}, so no drain can evict them", remedy, steps=steps)
    pods = filter(podstate.is_active, disruption.selected(pdb, snapshot))
    for pod in {pod.metadata.controller_ref() or pod.key: pod for pod in pods}.values():
        for other in disruption.budgets_of(pod, snapshot):
            if other.key < pdb.key:  # One of the two says it.
                text = f"the budget {other.key.name} selects its pods too, so none can be evicted"
                yield Caution(text, f"keep one of them: {command('delete', pdb.key)}")


def of_policy(policy: WorkloadPolicy, snapshot: Snapshot) -> Iterator[Caution]:
    spec, edit = policy.spec, command("edit", policy.key)
    selector = spec.targets.selector or LabelSelector()
    only_updates = all(
        getattr(spec, name) is None for name in SETTINGS.values() if name != "update"
    )
    kind = "StatefulSet" if only_updates else spec.targets.kind
    matching = snapshot.list(Pod, policy.key.namespace, selector)
    pods = [pod for pod in matching if kind in (None, maker(pod, snapshot))]
    if not pods:
        templates = _template_labels(policy.key.namespace, kind, snapshot)
        is_generated = COMPOSE_PROJECT in policy.metadata.labels  # It outlives a `down`'s pods.
        is_used = selector == LabelSelector() or any(matches(selector, t) for t in templates)
        if not (is_used or is_generated):
            text = f"it selects no {kind or 'workload or pod'}, so it has no effect"
            yield Caution(
                text, f"correct its targets: {edit}", steps=Step("correct its targets:", edit)
            )
        return
    for wire, name in SETTINGS.items():
        own = getattr(spec, name)
        if own is None or name in ("unprotected", "restore_points"):  # Those add up.
            continue
        firsts = (
            next(
                p
                for p in (*policies_of(pod, snapshot), policy)
                if getattr(p.spec, name) is not None
            )
            for pod in pods
        )
        first = next(firsts)
        if getattr(first.spec, name) != own and all(getattr(p.spec, name) != own for p in firsts):
            text = f"the older policy {first.key.name} decides {wire}"
            remedy = f"change that one: {command('edit', first.key)}"
            step, told = wording.edit("change that one", first), tell(policy, snapshot, text)
            yield Caution(f"{text} for its pods", remedy, steps=step, told=told)


def _template_labels(namespace: str, kind: str | None, snapshot: Snapshot) -> Iterator[StrMap]:
    """A workload that is scaled to zero, or between two runs, has only its template."""
    for cls in (cls for name, cls in WORKLOADS.items() if kind in (None, name)):
        yield from (found.template().metadata.labels for found in snapshot.list(cls, namespace))
    for cron in snapshot.list(CronJob, namespace) if kind in (None, "Job", "CronJob") else ():
        yield cron.spec.job_template.spec.template.metadata.labels
