"""Says whose a pod's logs are, for the time when the pod and its owners are gone."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from edgek.api.core import Namespace
from edgek.api.pod import Pod
from edgek.cluster import ownership
from edgek.cluster.cache.snapshot import Snapshot
from edgek.host.runtime.interface import Listed
from edgek.host.runtime.podman import payload

FOLDER = "pods/ended"  # in the state directory; it has the logs of pods that are gone
DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container"


class Origin(NamedTuple):
    namespace_uid: str
    workload: str  # KIND/NAME of the top owner, or of a pod without an owner

    @property
    def label(self) -> str:
        return f"{self.namespace_uid} {self.workload}"


def origin_of(pod: Pod, listed: Iterable[Listed], snapshot: Snapshot) -> Origin | None:
    """Return the pod's origin, if it is known. The label of its containers comes first, because
    the pod and its namespace may have been deleted while this host was off."""
    for container in listed:
        if label := container.labels.get(payload.ORIGIN):
            namespace_uid, _, workload = label.partition(" ")
            return Origin(namespace_uid, workload)
    namespace = snapshot.get(Namespace, "", pod.key.namespace)
    if namespace is None or not pod.spec.containers:
        return None
    top = ownership.root(pod, snapshot.find)
    owner = top.metadata.controller_ref() or top.key
    return Origin(namespace.metadata.uid or "", f"{owner.kind}/{owner.name}")
