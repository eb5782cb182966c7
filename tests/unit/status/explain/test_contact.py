"""What is told of a host that is suspect, whose agent hangs or whose ports are closed."""

import pytest

from edgek.api.core import Node
from edgek.api.kinds.node import AGENT_REACHES_PEERS, PART_TIME, PODS_REACH_PEERS
from edgek.cluster.cache import node_liveness, port_reports
from edgek.cluster.cache.node_liveness import NodeLiveness, Suspect
from edgek.cluster.cache.port_reports import PortReport
from edgek.cluster.membership import BadLink, LinkFault
from edgek.cluster.port_probe import FAULTS, Finding
from edgek.network.path_probe import NAT, Path
from edgek.status.behaviours.node import node_state
from edgek.status.behaviours.registry import summary
from edgek.status.settledness.nodes import Absences
from tests.support.objects.storagekit import report, three_nodes


def fails(cluster, by, type_, facts):
    have = cluster.doc(Node, by, "")["status"]["conditions"]
    others = [condition for condition in have if condition["type"] != type_]
    report(cluster, by, conditions=[*others, {"type": type_, "status": "False", "facts": facts}])


def finds(cluster, by, fault, *, is_confirmed=True):
    fact = PortReport(by, fault, is_confirmed, 7373, 7946).fact()
    fails(cluster, by, AGENT_REACHES_PEERS, {"n3": fact})


def suspect(cluster, for_s, *, is_busy=False, **more):
    cluster.cache.present(NodeLiveness(suspect={"n3": Suspect(cluster.now, is_busy)}, **more))
    return summary(cluster.snapshot, cluster.now + for_s)


def whole(cluster):
    return summary(cluster.snapshot, cluster.now)


def with_bench():
    cluster, label = three_nodes(), {PART_TIME: "true"}
    cluster.edit(Node, "n3", lambda doc: doc["metadata"].update(labels=label), "")
    return cluster


def listed_state(cluster):
    doc = node_liveness.present_node(cluster.doc(Node, "n3", ""), cluster.snapshot.presence)
    return node_state(port_reports.present_node(doc, cluster.snapshot))


@pytest.mark.parametrize("is_busy", [False, True])
def test_suspicion_is_named_after_a_moment_and_is_no_alarm(is_busy):
    assert suspect(three_nodes(), 1, is_busy=is_busy).state == "Settled"
    found = suspect(three_nodes(), 29, is_busy=is_busy)
    (cause,) = found.causes
    assert (found.state, cause.key.name, found.alarms()) == ("Settling", "n3", set())
    assert ("its pods have no DNS" in cause.reason) == is_busy


def test_suspicion_does_not_end_the_warning_of_a_bad_link():
    links = {"n3": BadLink(("n1",), LinkFault(rtt_s=0.01, loss=0.3))}
    brief, long = (suspect(three_nodes(), for_s, bad_links=links) for for_s in (0, 9))
    assert brief.alarms() == long.alarms() != set()


def test_a_host_that_has_not_answered_yet_is_settling_unless_it_may_be_off():
    for cluster, state in ((three_nodes(), "Settling"), (with_bench(), "Settled")):
        cluster.cache.present(NodeLiveness(unknown=frozenset({"n3"})))
        assert whole(cluster).state == state


@pytest.mark.parametrize("make", [three_nodes, with_bench])
def test_a_hung_agent_is_one_alarm_from_suspect_to_away(make):
    cluster = make()
    finds(cluster, "n1", Finding.HUNG)
    assert whole(cluster).state == "Settled", "it has answered again, and the report is stale"
    (early,) = suspect(cluster, 23, is_busy=True).causes
    cluster.away("n3")
    (late,) = whole(cluster).causes
    assert early.id == late.id
    for cause in (early, late):
        assert cause.state == "Unsettled"
        assert "its pods have no DNS" in cause.reason
        assert cause.steps[0].host == "n3"
        assert str(cause.steps[0].command) == "sudo systemctl restart edgek"


@pytest.mark.parametrize("make", [three_nodes, with_bench])
@pytest.mark.parametrize(
    ("fault", "ports"),
    [
        (Finding.PEER_PORT, "TCP 7373"),
        (Finding.GOSSIP_PORT, "TCP and UDP 7946"),
        (Finding.BOTH_PORTS, "TCP 7373, and TCP and UDP 7946"),
    ],
)
def test_a_closed_port_is_one_alarm_while_its_host_comes_and_goes(make, fault, ports):
    cluster = make()
    finds(cluster, "n1", fault)
    finds(cluster, "n2", fault)
    (alive,) = whole(cluster).causes
    (doubted,) = suspect(cluster, 5).causes
    cluster.away("n3")
    (away,) = whole(cluster).causes
    assert alive.id == doubted.id == away.id
    for cause in (alive, doubted, away):
        assert (cause.state, cause.key.name) == ("Unsettled", "n3")
        assert f"hosts n1, n2 cannot reach it on {ports}" in cause.reason
        assert cause.steps[0].sentence.startswith(f"open {ports} in the firewall of n3")


@pytest.mark.parametrize("fault", FAULTS)
def test_a_part_time_host_that_is_on_is_never_called_off(fault):
    cluster = with_bench()
    cluster.away("n3")
    assert (whole(cluster).state, listed_state(cluster)) == ("Settled", "Off")
    assert port_reports.switched_off(cluster.snapshot) == {"n3"}
    for is_confirmed, state in ((False, "Settling"), (True, "Unsettled")):
        finds(cluster, "n1", fault, is_confirmed=is_confirmed)
        assert (whole(cluster).state, listed_state(cluster)) == (state, "Unknown")
        assert not whole(cluster).waiting
        assert not port_reports.switched_off(cluster.snapshot)


def test_a_host_that_comes_and_goes_is_not_settled_before_the_cause_is_certain():
    cluster = with_bench()
    finds(cluster, "n1", Finding.GOSSIP_PORT, is_confirmed=False)
    assert whole(cluster).state == suspect(cluster, 1).state == "Settling"


def test_the_report_of_a_host_that_is_away_does_not_count():
    cluster = three_nodes()
    finds(cluster, "n2", Finding.PEER_PORT)
    cluster.away("n2")
    assert [cause.key.name for cause in whole(cluster).causes] == ["n2"]


def test_nat_is_told_once():
    cluster, path = three_nodes(), Path("10.42.2.0/24", "10.1.0.5", "10.2.0.7", "4789", NAT)
    finds(cluster, "n1", Finding.BOTH_PORTS)
    fails(cluster, "n1", PODS_REACH_PEERS, {"n3": path.fact()})
    (cause,) = whole(cluster).causes
    assert cause.told.now == "Host n3 seems to be behind NAT."


@pytest.mark.parametrize("is_explained", [False, True])
def test_a_closed_port_takes_the_place_of_the_advice_to_check_the_power(is_explained):
    cluster = three_nodes()
    absences = Absences("n1", cluster.snapshot)
    for round_ in range(12):
        if is_explained and round_ == 10:
            finds(cluster, "n1", Finding.GOSSIP_PORT)
        cluster.away("n3", since=cluster.now + 100)
        absences.look(cluster.now + 100 + 30 * round_)
        cluster.everybody()
        absences.look(cluster.now + 125 + 30 * round_)
    (cause,) = summary(cluster.snapshot, cluster.now + 500).causes
    assert ("comes and goes" in cause.reason) != is_explained


@pytest.mark.parametrize(
    "fact", ["", "newer", "fault=newer confirmed=yes peerPort=1 gossipPort=2", "fault=open"]
)
def test_a_fact_of_another_form_is_ignored(fact):
    cluster = three_nodes()
    fails(cluster, "n1", AGENT_REACHES_PEERS, {"n3": fact})
    assert not whole(cluster).causes
