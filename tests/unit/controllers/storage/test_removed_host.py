"""A host that hears of its removal runs no pod on its data."""

from attrs import evolve

from edgek.cluster.cache.node_liveness import NodeLiveness
from edgek.storage.obstacles import Obstacle, find
from tests.support.benches.switching import running


def test_only_its_pods_with_data_stop():
    bench = running()
    (pod,) = bench.live()
    assert find(pod, (), bench.snapshot, "n2") == Obstacle()
    bench.cache.present(NodeLiveness(removed=True))
    assert "was removed from the cluster" in find(pod, (), bench.snapshot, "n2").stop
    stateless = evolve(pod, spec=evolve(pod.spec, volumes=()))
    assert find(stateless, (), bench.snapshot, "n2") == Obstacle()
