"""Finds the workloads that follow their tags, and records the newer images on offer. It is pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from edgek.api.kinds.workloadpolicy import PIN, PolicyImages
from edgek.api.meta import ObjectKey
from edgek.api.stored import offers
from edgek.api.stored.offers import Offer
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.policies import policy_for
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.projects.project import group_policy, updatable


class Follower(NamedTuple):
    """A workload whose tags are checked on a schedule, and the rule that asks for that."""

    workload: Workload
    rule: PolicyImages


def by_policy(snapshot: Snapshot, project: str | None = None) -> dict[ObjectKey, list[Follower]]:
    """Return the workloads with `follow: Tell` or `Apply`, of one project or of all, by policy.

    The key is the policy of the workload's group, or else its policy with `images`. The workloads
    of one key take their images in one commit, and share their Events and warnings.
    """
    followers: dict[ObjectKey, list[Follower]] = {}
    for workload in sorted(updatable(snapshot, project), key=lambda w: w.key):
        policy = policy_for(workload, "images", snapshot)
        if policy and policy.spec.images and policy.spec.images.follow != PIN:
            key = group_policy(workload, snapshot) or policy.key
            followers.setdefault(key, []).append(Follower(workload, policy.spec.images))
    return followers


def record(workload: Workload, changes: Mapping[str, Offer], node: str) -> tuple[Write, ...]:
    """Return the write that notes on the workload which newer images its tags offer, if changed."""
    old = offers.known(workload)
    new = {image: entry for image, entry in {**old, **changes}.items() if entry != Offer()}
    if new == old:
        return ()
    annotation = offers.PREFIX + short_hash(node, length=10)
    return edit(workload, with_annotations(workload, {annotation: offers.text(workload, new)}))


def describe(entries: Iterable[tuple[str, Offer]]) -> str:
    """Name images with their offered versions, as in "postgres:17 (17.2), web (1.4 to 1.5)"."""
    names = set()
    for image, offer in entries:
        before = f"{offer.was} to " if offer.was not in ("", offer.version) else ""
        names.add(f"{image} ({before}{offer.version or offer.digest[:19]})")
    return ", ".join(sorted(names))
