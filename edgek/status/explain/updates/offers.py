"""What offers add to verdicts. A warning is one for all workloads of a policy."""

from __future__ import annotations

from attrs import evolve

from edgek.api.kinds.workloadpolicy import TELL
from edgek.api.meta import ObjectKey
from edgek.api.remedies.advice import namespace_flag
from edgek.api.remedies.steps import Step, edgek
from edgek.api.stored import digests, offers
from edgek.api.stored.update_record import as_run
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import Caution, Explanation, Verdict
from edgek.projects import wording
from edgek.projects.project import Project
from edgek.projects.updates.triggers import followed_tags


def settled(workload: Workload, snapshot: Snapshot, verdict: Verdict) -> Verdict:
    warnings = []
    for key, followers in followed_tags.by_policy(snapshot, workload.key.namespace).items():
        waiting = untaken(followers)
        if any(member == workload.key for member, _, _ in waiting):
            names = " ".join(dict.fromkeys(f"{k.kind.lower()}/{k.name}" for k, _, _ in waiting))
            text = f"newer images are offered: {followed_tags.describe(it[1:] for it in waiting)}"
            if why := "; ".join(sorted({it.refusal for _, _, it in waiting if it.refusal})):
                text += f"; not taken unattended: {why}"
            remedy = f"run `edgek update {names}{namespace_flag(key)}`"
            keys = {member for member, _, _ in waiting}
            step = Step("upgrade with", wording.update(*(w for w, _ in followers if w.key in keys)))
            told = Explanation(f"For {key.namespace}, {text}.")
            warnings.append(Caution(text, remedy, key, steps=step, told=told))
        failed = [
            (w.key, *it) for w, _ in followers for it in offers.known(w).items() if it[1].problem
        ]
        if any(member == workload.key for member, _, _ in failed):
            problems = "; ".join(sorted({f"{image}: {it.problem}" for _, image, it in failed}))
            again = edgek("update", "-n", key.namespace, "--dry-run")
            remedy = f"what runs is not affected; to check again now, run `{again}`"
            text = f"its tags cannot be checked: {problems}"
            happened = f"For {key.namespace}, tags cannot be checked: {problems}."
            told = Explanation(happened, "What runs is not affected.")
            step = Step("check again now with", again)
            warnings.append(Caution(text, remedy, key, steps=step, told=told))
    return evolve(verdict, warnings=(*verdict.warnings, *warnings))


def untaken(followers: list[followed_tags.Follower]) -> list[tuple[ObjectKey, str, offers.Offer]]:
    """Return the offers that wait for a person, each with its workload and image."""
    return [
        (member.key, image, offer)
        for member, rule in followers
        for image, offer in offers.of(member).items()
        if rule.follow == TELL or (offer.refusal and not offer.state)
    ]


def undone(workload: Workload, snapshot: Snapshot) -> str:
    """Name the images of its project that were rolled back."""
    return followed_tags.describe(
        (image, offer)
        for member in Project(workload.key.namespace, snapshot).affected_by_update(workload)
        for image, offer in offers.known(member).items()
        if digests.of(member).get(image) == offer.digest
        if offer.digest not in as_run(member).template().metadata.annotations.get(digests.STAMP, "")
    )
