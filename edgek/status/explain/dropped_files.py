"""What `status` and `why` say about the files in the hosts' manifests folders."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.meta import Object
from edgek.api.remedies.steps import Command, Step, remedy_of
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.ownership import root
from edgek.controllers.settled import Caution
from edgek.projects import origins


def warnings(node: str, snapshot: Snapshot) -> Iterator[Caution]:
    """Yield one for each of the node's files whose objects have been changed by hand."""
    for record in origins.records(snapshot):
        drift = record.data.get("drift", "").splitlines()
        if not drift or record.data.get("node") != node:
            continue
        origin, more = origins.dropped_file(record), "; and more" if drift[3:] else ""
        text = f"the cluster has drifted from {origin.file}: {'; '.join(drift[:3])}{more}"
        touch = Command(("sudo", "touch", origin.file))
        steps = origin.step("make the same change"), Step("undo it with:", touch, host=node)
        yield Caution(text, remedy_of(steps), steps=steps)


def lines(obj: Object, snapshot: Snapshot) -> Iterator[str]:
    top = root(obj, snapshot.find)
    who, own = "it" if top is obj else top.key, f"{top.key} "
    for origin in origins.of(top.key, snapshot):
        if origin.host:
            yield f"{who} comes from {origin.file} on host {origin.host}"
    for record in origins.records(snapshot):
        for line in record.data.get("drift", "").splitlines():
            if line.startswith(own):
                file = origins.dropped_file(record).file
                yield f"{who} {line.removeprefix(own)}, which lasts until {file} is saved again"
