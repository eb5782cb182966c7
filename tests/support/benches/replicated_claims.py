"""A claim with a replica on a bench, and the steps that copy and promote it."""

from __future__ import annotations

from attrs import evolve

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.pod_state import LEASED
from edgek.api.kinds.volumereplica import ReplicaCopy, VolumeReplica
from edgek.api.machinery import times
from edgek.api.meta import Condition
from edgek.cluster.cache import claims
from edgek.controllers.runtime.writes import edit, put_status, with_annotations
from edgek.controllers.storage import promotion
from tests.support.benches.switching import WORKLOADS
from tests.support.objects.storagekit import claim, claim_yaml, manifest, three_nodes

LEASE_S = 12.0
WITNESS = manifest(
    "WorkloadPolicy", "once", "edgek.dev/v1",
    spec={"targets": {"selector": {}}, "onPartition": "witness"},
)  # fmt: skip


def replica_yaml(name="spare", **spec):
    return manifest("VolumeReplica", name, "edgek.dev/v1", spec={"claimName": "data", **spec})


def replica(bench, name="spare"):
    return bench.snapshot.get(VolumeReplica, "default", name)


def current(bench):
    return claims.volume_of(claim(bench), bench.snapshot)


def copied(bench, node="n3", age_s=10, name="spare", epoch=1):
    copy = ReplicaCopy(node=node, time=times.from_epoch(int(bench.now) - age_s), epoch=epoch)
    found = replica(bench, name)
    bench.commit(*put_status(found, evolve(found.status, node=node, copy=copy)))
    return copy


def ask_to_stop(volume):
    """Return the writes by which a member of 2026.12.6 has the volume's node check it."""
    return edit(volume, with_annotations(volume, {pv.STOP_ASKED: "true"}))


def running(workload="deployment", *, fenced=False, **spec):
    """The pod runs on n2, and the claim has the replica `spare`."""
    bench = three_nodes(n2=500)
    bench.apply(claim_yaml(), *[WITNESS][:fenced], WORKLOADS[workload], replica_yaml(**spec))
    bench.run_all()
    bench.commit(*edit(current(bench), with_annotations(current(bench), {pv.CREATED: "true"})))
    (pod,) = bench.live()
    assert pod.spec.node_name == "n2"
    if fenced:
        conditions = (*pod.status.conditions, Condition(type=LEASED, status="True"))
        bench.commit(*put_status(pod, evolve(pod.status, conditions=conditions)))
    return bench


def promote(bench, copy, lease_s=None):
    risk, writes = promotion.plan(replica(bench), copy, bench.snapshot, bench.now, lease_s)
    bench.commit(*writes)
    activated = with_annotations(current(bench), {pv.FROM_COPY: None})
    bench.commit(*edit(current(bench), activated))
    bench.advance(5)
    return risk
