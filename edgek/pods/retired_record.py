"""The file `retired.json` in a pod's directory, which stands in for its removed containers.

It says how the pod ended, whose its logs are, and to which cluster it belongs. It goes with the
directory. Log shippers can read it, so of the spec it has only the containers' names.
"""

from __future__ import annotations

import os
from typing import NamedTuple

import orjson

from edgek.api.codec import structure_lenient, unstructure
from edgek.api.container import Container
from edgek.api.kinds.pod_state import is_final
from edgek.api.meta import ObjectMeta
from edgek.api.pod import Pod, PodSpec
from edgek.api.podspec.options import NO_LOG, ONE_OFF
from edgek.api.results import has_only_results
from edgek.config import Config
from edgek.errors import EdgekError
from edgek.host.mounts.prepare import pod_dir
from edgek.pods.logs.origin import DEFAULT_CONTAINER, Origin
from edgek.util import atomic
from edgek.util.classes import evolve

FILE = "retired.json"
_FOR_LOGS = (DEFAULT_CONTAINER, NO_LOG, ONE_OFF)  # the annotations that decide which are kept


class Record(NamedTuple):
    cluster: str
    origin: Origin | None
    pod: Pod  # It has ended for good, unless it is being deleted.

    def is_undone(self, stored: Pod) -> bool:
        """Return whether a merge has given the stored pod a status from before the recorded one."""
        recorded = evolve(stored, status=self.pod.status)  # The record lacks `spec.results`.
        has_lost_end = has_only_results(recorded) and not has_only_results(stored)
        return not is_final(stored) and (is_final(recorded) or has_lost_end)

    def applied_to(self, stored: Pod) -> Pod:
        return evolve(stored, status=self.pod.status) if self.is_undone(stored) else stored


def write(config: Config, record: Record, *, synced: bool = True) -> None:
    """Raises OSError."""
    folder = pod_dir(config, record.pod.metadata.uid or "")
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    origin = record.origin and record.origin._asdict()
    doc = {"cluster": record.cluster, "origin": origin, "pod": unstructure(_outline(record.pod))}
    atomic.write(folder / FILE, orjson.dumps(doc), synced=synced)


def exists(config: Config, uid: str) -> bool:
    return os.path.exists(pod_dir(config, uid) / FILE)


def read(config: Config, uid: str) -> Record | None:
    """Return None if the pod has no readable record."""
    try:
        doc = orjson.loads((pod_dir(config, uid) / FILE).read_bytes())
        pod, origin = structure_lenient(doc["pod"]), doc["origin"] and Origin(**doc["origin"])
        if not isinstance(pod, Pod) or pod.metadata.uid != uid:
            return None
        return Record(doc["cluster"], origin, pod)
    except OSError, ValueError, KeyError, TypeError, AttributeError, EdgekError:
        return None


def _outline(pod: Pod) -> Pod:
    meta = pod.metadata
    metadata = ObjectMeta(
        name=meta.name,
        namespace=meta.namespace,
        uid=meta.uid,
        annotations={name: text for name, text in meta.annotations.items() if name in _FOR_LOGS},
        owner_references=meta.owner_references,
    )
    spec = PodSpec(
        init_containers=tuple(Container(name=c.name) for c in pod.spec.init_containers),
        containers=tuple(Container(name=c.name) for c in pod.spec.containers),
    )
    return Pod(metadata=metadata, spec=spec, status=pod.status)
