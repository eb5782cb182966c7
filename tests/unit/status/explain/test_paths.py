"""What is told of a broken path between the pods of two hosts."""

import pytest

from edgek.api.core import Node
from edgek.api.kinds.node import PODS_REACH_PEERS
from edgek.network.path_probe import NAT, NO_PATH, Path, PathProbeRecord
from edgek.status.behaviours.registry import summary
from edgek.status.explain.hosts.paths import document
from tests.support.objects.storagekit import manifest, on, report, three_nodes, workload_yaml

PATH = Path("10.42.2.0/24", "10.1.0.5", "10.2.0.7", "4789", NO_PATH)


def reports(cluster, node, peer, fact):
    failed = {"type": PODS_REACH_PEERS, "status": "False", "facts": {peer: fact}}
    have = cluster.doc(Node, node, "")["status"]["conditions"]
    report(cluster, node, conditions=[*have, failed])


def causes(cluster):
    return summary(cluster.snapshot, cluster.now).causes


def told(cluster, path):
    return document("n1", "n2", PathProbeRecord(path, path), cluster.snapshot, 7.0)["message"]


def test_it_names_the_services_with_pods_on_the_two_hosts():
    cluster = three_nodes()
    for name, node in (("db", "n2"), ("web", "n3")):
        spec = {"selector": {"app": name}, "ports": [{"port": 80}]}
        cluster.apply(workload_yaml(name, (), **on(node)), manifest("Service", name, spec=spec))
    cluster.serve()
    assert told(cluster, PATH) == [
        "Pods on n1 cannot reach pods on n2, although the hosts hear each other.",
        "Their tunnel's packets (UDP 4789) do not arrive. This affects the Service db.",
        "Next: open UDP 4789 in the firewall between 10.1.0.5 and 10.2.0.7.",
    ]


def test_two_hosts_that_report_each_other_are_one_cause_until_one_is_away():
    cluster = three_nodes()
    reports(cluster, "n2", "n3", PATH._replace(state=NAT).fact())
    reports(cluster, "n3", "n2", PATH._replace(pod="10.42.2.2").fact())
    (cause,) = causes(cluster)
    assert (cause.key.name, cause.state) == ("n3", "Unsettled")
    assert cause.told.now == "Host n3 seems to be behind NAT."
    cluster.away("n2")
    assert [each.key.name for each in causes(cluster)] == ["n2"]


@pytest.mark.parametrize("fact", ["", "something newer", PATH._replace(state="newer").fact()])
def test_a_fact_of_another_form_is_ignored(fact):
    cluster = three_nodes()
    reports(cluster, "n2", "n3", fact)
    assert not causes(cluster)


def test_a_fact_with_a_newer_field_is_read():
    cluster = three_nodes()
    reports(cluster, "n2", "n3", "newer=1 " + PATH._replace(pod="10.42.2.2").fact())
    assert [cause.key.name for cause in causes(cluster)] == ["n2"]


def test_wireguard_is_not_advised_again_where_it_does_not_work():
    cluster, path = three_nodes(), PATH._replace(port="", pod="10.42.2.2")
    plain = {"type": "NetworkUnavailable", "status": "False", "reason": "NotEncrypted"}
    reports(cluster, "n2", "n3", path.fact())
    for node in ("n2", "n3"):
        assert "network_encryption" in causes(cluster)[0].remedy
        have = cluster.doc(Node, node, "")["status"]["conditions"]
        report(cluster, node, conditions=[plain, *(c for c in have if c["type"] != plain["type"])])
    assert causes(cluster)[0].remedy.startswith("turn off the check of source addresses")


def test_a_path_that_was_not_probed_has_a_line_and_no_age():
    found = document("n1", "n2", None, three_nodes().snapshot, 7.0)
    line = "The path from pods on n1 to pods on n2 has not been probed yet."
    assert found == {"state": "not-run", "ageSeconds": None, "message": [line]}
