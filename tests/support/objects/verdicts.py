"""Objects to be judged, and the verdicts on them."""

from __future__ import annotations

import attrs

from edgek.api.apps import Deployment
from edgek.api.codec import unstructure_part
from edgek.api.machinery import times
from edgek.api.pod import (
    ContainerState,
    ContainerStateRunning,
    ContainerStateTerminated,
    ContainerStateWaiting,
    ContainerStatus,
    Pod,
)
from edgek.cluster.store.api import PutStatus
from edgek.controllers import start_errors
from edgek.status.behaviours import registry
from tests.support.objects import storagekit as kit
from tests.unit.status.behaviours.delivered.case import applied


def running(*manifests):
    cluster = kit.three_nodes()
    applied(*manifests)(cluster)
    return cluster


def verdict(cluster, name="web"):
    found = cluster.snapshot.get(Deployment, "default", name)
    return registry.settled(found, cluster.snapshot, cluster.now)


INGRESS = """
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
"""


def container(
    bench, pod, *, waiting=None, message=None, restarts=0, code=None, ready=False, up_s=None,
    said=None, ran=True, reason="Error", name="c",
):  # fmt: skip
    """Put the pod's container into a state."""
    at = times.from_epoch(bench.now)
    ended = None
    if code is not None:
        ended = ContainerStateTerminated(
            exit_code=code, reason=reason, finished_at=at, message=said,
            started_at=at if ran else None,
            facts={"cause": start_errors.classify(said)} if said and not ran else {},
        )  # fmt: skip
    running = None
    if up_s is not None:
        running = ContainerStateRunning(started_at=times.from_epoch(bench.now - up_s))
    status = ContainerStatus(
        name=name,
        ready=ready,
        restart_count=restarts,
        state=ContainerState(
            waiting=ContainerStateWaiting(reason=waiting, message=message) if waiting else None,
            running=running,
        ),
        last_state=ContainerState(terminated=ended),
    )
    pod = bench.snapshot.get(Pod, pod.metadata.namespace, pod.metadata.name)
    changed = attrs.evolve(pod.status, container_statuses=(status,), phase="Running")
    bench.commit(PutStatus(pod.key, unstructure_part(changed)))
    bench.settle()
    return bench.snapshot.get(Pod, "default", pod.metadata.name)
