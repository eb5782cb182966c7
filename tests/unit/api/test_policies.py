"""PodDisruptionBudget, WorkloadPolicy and durations: what is accepted, and what is refused how."""

from contextlib import suppress

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from edgek.api.codec import structure
from edgek.api.decoding.decode import admit
from edgek.api.duration import Duration
from tests.support.objects.apikit import obj, one_refusal

ANY = {"selector": {}}


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("30s", 30), ("5m", 300), ("1h30m", 5400), ("500ms", 0.5), ("0", 0), ("1m1s1ms", 61.001)],
)
def test_durations(text, seconds):
    assert Duration.parse(text).seconds == seconds
    assert str(Duration.parse(text)) == text


@pytest.mark.parametrize("text", ["", "30", "s", "-5s", "5 s", "1.5h", "5d", "9" * 10 + "s", "٣s"])
def test_what_is_no_duration(text):
    with pytest.raises(ValueError, match="expected a duration such as 30s"):
        Duration.parse(text)


@settings(deadline=None)
@given(st.text(max_size=40))
def test_any_text_is_a_duration_or_refused(text):
    with suppress(ValueError):
        assert Duration.parse(text).ms >= 0


def test_durations_are_equal_by_length():
    assert Duration.parse("60s") == Duration.parse("1m")
    assert hash(Duration.parse("60s")) == hash(Duration.parse("1m"))
    assert Duration.parse("59s") < Duration.parse("1m")


def policy(**spec):
    return obj("WorkloadPolicy", spec={"targets": ANY, "lostAfter": "30s", **spec})


def test_a_policy_is_typed():
    found = structure(admit(policy(onPartition="stop"), create=True))
    assert found.spec.lost_after.seconds == 30
    assert found.spec.on_partition == "stop"


@pytest.mark.parametrize("kind", [{}, {"kind": "Pod"}, {"kind": "Deployment"}])
def test_pods_of_any_kind_may_be_fenced(kind):
    doc = policy(onPartition="witness", targets={**ANY, **kind})
    assert structure(admit(doc, create=True)).spec.on_partition == "witness"


def test_policies_that_are_refused():
    one_refusal(policy(lostAfter="soon"), "spec.lostAfter", "expected a duration")
    one_refusal(policy(lostAfter=30), "spec.lostAfter", "expected a duration")
    one_refusal(policy(lostAfter="721h"), "spec.lostAfter", "at most 720h")
    one_refusal(policy(onPartition="halt"), "spec.onPartition", "expected one of run, stop")
    one_refusal(policy(targets={}), "spec.targets.selector", "required")
    one_refusal(policy(targets={**ANY, "kind": "Pods"}), "spec.targets.kind", "expected one of")
    silent = obj("WorkloadPolicy", spec={"targets": ANY})
    one_refusal(silent, "spec.lostAfter", "one of lostAfter, onPartition, update, lan, rollback")


@pytest.mark.parametrize(
    ("fields", "path", "part"),
    [
        ({"probation": None, "data": "Keep"}, "probation", "required"),
        ({"probation": "0"}, "probation", "from 1s to 720h"),
        ({"deadline": "721h"}, "deadline", "from 1s to 720h"),
        ({"data": "Yes"}, "data", "expected one of Restore, Keep"),
        ({"data": "Restore", "keepSnapshots": 0}, "keepSnapshots", "at least 1"),
        ({"keepSnapshots": 2}, "keepSnapshots", "only data: Restore"),
    ],
)
def test_rollbacks_that_are_refused(fields, path, part):
    one_refusal(policy(rollback={"probation": "1m", **fields}), f"spec.rollback.{path}", part)


@pytest.mark.parametrize("kind", ["Pod", "Job", "StatefulSet", "DaemonSet"])
def test_only_kinds_whose_pods_can_move_are_rebalanced(kind):
    one_refusal(
        policy(rebalance=True, targets={**ANY, "kind": kind}), "spec.rebalance", "cannot move"
    )


@pytest.mark.parametrize("kind", ["Pod", "Job"])
def test_only_kinds_with_rollouts_are_rolled_back(kind):
    doc = policy(rollback={"probation": "1m"}, targets={**ANY, "kind": kind})
    one_refusal(doc, "spec.rollback", "only to a Deployment, StatefulSet or DaemonSet")


def pdb(**spec):
    return obj("PodDisruptionBudget", spec={"selector": {}, **spec})


def test_budgets():
    for spec in ({"minAvailable": 1}, {"maxUnavailable": "50%"}, {"minAvailable": "100%"}):
        assert admit(pdb(**spec), create=True)["spec"] == {"selector": {}, **spec}
    one_refusal(pdb(), "spec.minAvailable", "one of")
    one_refusal(pdb(minAvailable=1, maxUnavailable=1), "spec.maxUnavailable", "only one")
    one_refusal(pdb(minAvailable="half"), "spec.minAvailable", "a number or a percentage")
    one_refusal(pdb(minAvailable="101%"), "spec.minAvailable", "a number or a percentage")
    one_refusal(pdb(maxUnavailable=-1), "spec.maxUnavailable", "at least 0")
    one_refusal(
        pdb(minAvailable=1, unhealthyPodEvictionPolicy="Never"),
        "spec.unhealthyPodEvictionPolicy",
        "expected one of",
    )


def netpol(**spec):
    return obj("NetworkPolicy", spec={"podSelector": {}, **spec})


def admitted_types(**spec):
    return admit(netpol(**spec), create=True)["spec"]["policyTypes"]


def test_a_network_policy_says_of_itself_what_it_is_about():
    assert admitted_types() == ["Ingress"]
    assert admitted_types(egress=[{}]) == ["Ingress", "Egress"]
    assert admitted_types(policyTypes=["Egress"]) == ["Egress"]
    ports = admit(netpol(ingress=[{"ports": [{"port": 80}]}]), create=True)["spec"]["ingress"]
    assert ports == [{"ports": [{"port": 80, "protocol": "TCP"}]}]
    assert admit(netpol(ingress=[{}]), create=True)["spec"]["ingress"] == [{}], "not the same as []"


@pytest.mark.parametrize(
    ("rule", "path", "part"),
    [
        ({"from": [{}]}, "from[0]", "expected podSelector, namespaceSelector or ipBlock"),
        (
            {"from": [{"podSelector": {}, "ipBlock": {"cidr": "10.0.0.0/8"}}]},
            "from[0].ipBlock",
            "use two peers",
        ),
        ({"from": [{"ipBlock": {"cidr": "10.0.0.1"}}]}, "from[0].ipBlock.cidr", "10.0.0.0/8"),
        (
            {"from": [{"ipBlock": {"cidr": "10.0.0.0/8", "except": ["11.0.0.0/9"]}}]},
            "from[0].ipBlock.except[0]",
            "a part of 10.0.0.0/8",
        ),
        ({"ports": [{"port": 70000}]}, "ports[0].port", "1 to 65535"),
        ({"ports": [{"port": 80, "endPort": 79}]}, "ports[0].endPort", "at least 80"),
        ({"ports": [{"port": "http", "endPort": 80}]}, "ports[0].endPort", "as a number"),
        ({"ports": [{"port": 1, "protocol": "ICMP"}]}, "ports[0].protocol", "TCP, UDP, SCTP"),
    ],
)
def test_network_policies_that_are_refused(rule, path, part):
    one_refusal(netpol(ingress=[rule]), f"spec.ingress[0].{path}", part)


def test_a_misspelt_part_of_a_network_policy_is_named():
    one_refusal(netpol(policyTypes=["ingress"]), "spec.policyTypes[0]", "expected one of Ingress")
    one_refusal(netpol(ingress=[{"to": []}]), "spec.ingress[0].to", "unknown field")
