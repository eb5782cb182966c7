"""A Compose service that publishes ports returns to its host, whose address the clients know."""

import pytest

from edgek.api import volume
from edgek.api.apps import ReplicaSet
from edgek.controllers.workloads.surplus import RETURN_S, awaited
from edgek.util.classes import evolve
from tests.support.benches.historykit import HistoryBench
from tests.support.benches.spreading import reboot, running
from tests.support.objects.compose import PORTS, service
from tests.support.objects.storagekit import manifest


def is_awaited_with(**spec):
    """Return whether the service's returned pod would be waited for with these fields."""
    cluster = running(service(PORTS))
    (returned,) = reboot(cluster, "n1")
    (owner,) = cluster.snapshot.list(ReplicaSet)
    pods = [evolve(pod, spec=evolve(pod.spec, **spec)) for pod in cluster.live()]
    return returned.metadata.uid in awaited(owner, pods, (), cluster.snapshot, cluster.now)


@pytest.mark.parametrize("waiting", ["ContainerCreating", "CrashLoopBackOff", "CutOff"])
@pytest.mark.parametrize("more", ["tmpfs: /tmp", "volumes: ['/etc/localtime:/etc/localtime']"])
def test_its_pod_takes_over_again_after_a_slow_boot(more, waiting):
    cluster = running(service(f"{PORTS}, {more}"))
    (returned,) = reboot(cluster, "n1")
    HistoryBench.start_again(cluster, returned, 2, waiting=waiting)
    cluster.advance(60)
    assert len(cluster.live()) == 2
    cluster.run_pod(returned)
    cluster.settle()
    assert [pod.key for pod in cluster.live()] == [returned.key]


def test_the_replacement_stays_if_the_returned_pod_never_starts():
    cluster = running(service(PORTS))
    (returned,) = reboot(cluster, "n1")
    cluster.advance(RETURN_S)
    (left,) = cluster.live()
    assert left.key != returned.key


def test_a_fenced_service_is_not_waited_for():
    spec = {"targets": {"selector": {}}, "onPartition": "witness"}
    cluster = running(service(PORTS), manifest("WorkloadPolicy", "f", "edgek.dev/v1", spec=spec))
    reboot(cluster, "n1")
    assert len(cluster.live()) == 1


@pytest.mark.parametrize("host_network", [False, True])
def test_without_ports_only_a_service_in_the_hosts_network_is_waited_for(host_network):
    assert is_awaited_with(containers=(), host_network=host_network) == host_network


@pytest.mark.parametrize(
    "source",
    [
        {"nfs": volume.NFSVolumeSource(server="nas", path="/data")},
        {"persistent_volume_claim": volume.PersistentVolumeClaimVolumeSource(claim_name="share")},
        {"host_path": volume.HostPathVolumeSource(path="/mnt/nas")},
    ],
)
def test_a_pod_that_may_share_its_data_with_the_replacement_is_not_waited_for(source):
    assert not is_awaited_with(volumes=(volume.Volume(name="data", **source),))
