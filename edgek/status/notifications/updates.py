"""Finds the projects whose images have just been updated. Each is news for one message."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.stored import offers
from edgek.cluster.cache.snapshot import Snapshot
from edgek.projects.updates.triggers import followed_tags
from edgek.status.explain.causes import Cause
from edgek.status.notifications.record import UPDATED

NEWS_S = 3000.0  # This is shorter than a Notifier remembers what it has sent.


def news(snapshot: Snapshot, now: float) -> Iterator[Cause]:
    for key, followers in followed_tags.by_policy(snapshot).items():
        entries = (entry for workload, _ in followers for entry in offers.known(workload).items())
        done = [
            it
            for it in entries
            if it[1].state == offers.UPDATED and abs(now - it[1].since) < NEWS_S
        ]
        if done:
            topic = f"{UPDATED} {key} {max(offer.since for _, offer in done)}"
            yield Cause(key, key, UPDATED, followed_tags.describe(done), topic=topic)
