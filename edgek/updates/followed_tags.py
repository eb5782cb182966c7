"""Which workloads follow their tags, and which of them make one project. The functions are pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from edgek.api import offers
from edgek.api.kinds.workloadpolicy import PIN, PolicyImages
from edgek.api.meta import ObjectKey
from edgek.api.offers import Offer
from edgek.api.workload import Workload
from edgek.cache.snapshot import Snapshot
from edgek.controllers.policies import policy_for
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.store.api import Write
from edgek.updates import start_update

Project = list[tuple[Workload, PolicyImages]]


def projects(snapshot: Snapshot, namespace: str | None = None) -> dict[ObjectKey, Project]:
    """Return those with Tell or Apply, by their policy with `together`, or else with `images`."""
    found: dict[ObjectKey, Project] = {}
    for workload in sorted(start_update.candidates(snapshot, namespace), key=lambda w: w.key):
        policy = policy_for(workload, "images", snapshot)
        if policy and (rule := policy.spec.images) and rule.follow != PIN:
            group = policy_for(workload, "together", snapshot)
            key = group.key if group and group.spec.together else policy.key
            found.setdefault(key, []).append((workload, rule))
    return found


def record(workload: Workload, changes: Mapping[str, Offer], node: str) -> tuple[Write, ...]:
    """Return the write of these entries, if one of them differs."""
    old = offers.known(workload)
    new = {image: entry for image, entry in {**old, **changes}.items() if entry != Offer()}
    if new == old:
        return ()
    own = offers.PREFIX + short_hash(node, length=10)
    return edit(workload, with_annotations(workload, {own: offers.text(workload, new)}))


def listed(entries: Iterable[tuple[str, Offer]]) -> str:
    """For example, "postgres:17 (17.2), web (1.4 to 1.5)"."""
    names = set()
    for image, it in entries:
        before = f"{it.was} to " if it.was not in ("", it.version) else ""
        names.add(f"{image} ({before}{it.version or it.digest[:19]})")
    return ", ".join(sorted(names))
