"""Decides which versions the Compose services of one apply get, and what the person is told."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any, cast

from edgek.api.meta import ObjectKey
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import edit
from edgek.errors import Conflict
from edgek.projects.updates.attempts.group_waits import majority_waits
from edgek.projects.updates.triggers import on_apply, on_retry, on_up
from edgek.status.explain.dry_run import AppliedSnapshot


class Versions:
    """The workloads of an apply, as it leaves them."""

    def __init__(self, services: Sequence[Workload], snapshot: Snapshot, node: str) -> None:
        self._applied = services
        self._services = services
        self._snapshot = snapshot
        self._node = node
        self._retried: Collection[ObjectKey] = ()
        self._warnings: list[str] = []

    def retry(self) -> list[Write]:
        """Ask for what was undone again, and return the writes that end its marks."""
        stored = self._snapshot
        histories = on_retry.histories(self._services, stored, self._node)
        self._services = [on_retry.retried(it, stored, self._node) for it in self._services]
        self._retried = self.records().keys()
        self._snapshot = cast("Snapshot", AppliedSnapshot(stored, histories))
        return [write for new in histories for write in edit(stored.find(new.key) or new, new)]

    def take_images(self) -> None:
        """Give the services the images that were pulled or built for them. Raises Conflict if an
        update would have to wait for a majority, and so begin later with nobody there."""
        self._services = [
            on_up.with_next_images(service, self._snapshot, self._node, self._warnings.append)
            for service in self._services
        ]
        for service in self._services:
            wait = next(majority_waits(service.key.namespace, self._snapshot), None)
            if wait and on_up.needs_leader(service, self._snapshot):
                raise Conflict(f"nothing was changed: {wait.awaited}", hint=wait.remedy)

    def records(self) -> dict[ObjectKey, dict[str, str]]:
        """Return the annotations to write with each service that gets another version."""
        return {
            new.key: dict(new.metadata.annotations.items() - old.metadata.annotations.items())
            for old, new in zip(self._applied, self._services, strict=True)
            if new is not old
        }

    def warnings(self, writes: Sequence[Write]) -> list[str]:
        """Return the warnings about undone and earlier versions."""
        others = [write for write in writes if write.key not in self._retried]
        return [*self._warnings, *on_apply.warnings(others, self._snapshot, self.records())]

    def questions(self) -> dict[str, Any]:
        """Return what `compose up` asks about, for the answer to its preview."""
        snapshot = self._snapshot
        undone = (on_retry.describe(service, snapshot, self._node) for service in self._services)
        return {"undoneImages": [image for images in undone for image in images]}
