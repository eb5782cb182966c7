"""A project's replicas choose one node, and their statuses say whether they are of one instant."""

import pytest
from attrs import evolve

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.controllers.claims import replicas
from edgek.controllers.runtime.writes import edit, put_status, with_annotations
from edgek.controllers.storage import replica_points
from tests.support.benches.replicated_claims import copied, replica, replica_yaml
from tests.support.objects.storagekit import claim_yaml, three_nodes, workload_yaml

CLAIMS = ("data", "uploads")


def project(**spec):
    """Both claims are on n2, and have replicas of their own names. `spec` is for that of `data`."""
    bench = three_nodes(n2=500)
    mounts = [{"name": name, "mountPath": f"/{name}"} for name in CLAIMS]
    web = workload_yaml(
        claims=CLAIMS, containers=[{"name": "c", "image": "i", "volumeMounts": mounts}]
    )
    bench.apply(claim_yaml(), claim_yaml("uploads"), web)
    bench.apply(replica_yaml("data", **spec), replica_yaml("uploads", claimName="uploads"))
    bench.run_all()
    for volume in bench.snapshot.list(PersistentVolume):
        bench.commit(*edit(volume, with_annotations(volume, {pv.CREATED: "true", pv.NODE: "n2"})))
    return bench


def targets(bench):
    every = (replica(bench, name) for name in CLAIMS)
    snapshot = bench.snapshot
    return [
        replicas.target(r, replicas.volume_of(r, snapshot), snapshot, bench.now)[0] for r in every
    ]


def passed(bench, name, point, age_s=10):
    copy = evolve(copied(bench, "n3", age_s, name), point=point)
    found = replica(bench, name)
    bench.commit(*put_status(found, evolve(found.status, copy=copy)))


@pytest.mark.parametrize("node", ["n1", "n3"])
def test_a_new_replica_follows_the_project(node):
    bench = project()
    copied(bench, node, name="data")
    assert targets(bench) == [node, node]
    assert targets(project(nodeName=node)) == [node, node]


def test_copies_on_two_nodes_come_together():
    bench = project()
    copied(bench, "n1", name="data")
    copied(bench, "n3", name="uploads")
    assert len(set(targets(bench))) == 1


@pytest.mark.parametrize(
    ("points", "is_one_instant"), [("aa", True), ("ab", False), ((None, None), False)]
)
def test_only_the_copies_of_one_pass_are_of_one_instant(points, is_one_instant):
    bench = project()
    passed(bench, "data", points[0], age_s=30)
    alone = replica_points.best("default", bench.snapshot)
    assert (alone.claims, alone.lacks, alone.is_one_instant) == (("data",), ("uploads",), True)
    passed(bench, "uploads", points[1])
    point = replica_points.best("default", bench.snapshot)
    assert (point.claims, point.lacks, point.is_one_instant) == (CLAIMS, (), is_one_instant)
    assert point.time == int(bench.now) - 30
    assert replica_points.best("default", bench.snapshot, source="n1") is None
