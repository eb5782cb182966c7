"""What is told of two hosts whose pods' packets should be encrypted and are not."""

from types import SimpleNamespace

import pytest

from edgek.api.core import Node
from edgek.api.kinds.node import PODS_REACH_PEERS
from edgek.network.encryption import EncryptionReport
from edgek.network.path_probe import NO_PATH, Path
from edgek.procedures.hosts.rolling import Rolling
from edgek.status.behaviours.registry import summary
from edgek.status.explain.hosts.paths import document
from tests.support.objects.storagekit import report, three_nodes

N2, N3 = frozenset({"n2"}), frozenset({"n3"})
OFF = 'set network_encryption = "off" in agent.toml on n2 and n3'
IN_CLEAR = EncryptionReport(public=N3, kept=N3, in_clear=N3, port="51871")
CUT_OFF = EncryptionReport(public=N3, cut_off=N3, port="51871")


def cluster_with(n2: EncryptionReport, n3: EncryptionReport, *more: dict):
    cluster = three_nodes()
    for name, said in (("n2", n2), ("n3", n3)):
        network = {"type": "NetworkUnavailable", "status": "False", "facts": said.facts()}
        have = cluster.doc(Node, name, "")["status"]["conditions"]
        others = [each for each in have if each["type"] != network["type"]]
        report(cluster, name, conditions=[*others, network, *(more if name == "n2" else ())])
    return cluster


def causes(cluster):
    return summary(cluster.snapshot, cluster.now).causes


@pytest.mark.parametrize(
    ("own", "theirs", "words", "step", "stops_upgrade"),
    [
        (IN_CLEAR, EncryptionReport(""), "talk unencrypted", "edgek node upgrade", False),
        (
            IN_CLEAR,
            EncryptionReport(in_clear=N2, port="51871"),
            "no handshake",
            "let UDP 51871 pass",
            True,
        ),
        (CUT_OFF, EncryptionReport(""), "have no tunnel", "edgek node upgrade", True),
        (
            CUT_OFF,
            EncryptionReport("off"),
            "n3 has turned it off",
            "remove network_encryption",
            True,
        ),
        (
            EncryptionReport(
                public=N3, cut_off=N3, port="51871", failure="this kernel has no WireGuard"
            ),
            EncryptionReport(),
            "host n2 cannot use it: this kernel has no WireGuard",
            "correct that on host n2",
            True,
        ),
    ],
)
def test_a_pair_is_one_cause_that_names_the_port_and_off(own, theirs, words, step, stops_upgrade):
    (cause,) = causes(cluster_with(own, theirs))
    assert cause.state == "Unsettled"
    assert words in cause.reason
    assert "UDP 51871" in cause.reason
    assert step in cause.steps[0].text()
    assert OFF in cause.remedy
    status = {"causes": [{"id": cause.id, "state": cause.state}]}
    rolling = Rolling(lambda: status, SimpleNamespace(), SimpleNamespace())
    assert bool(rolling.causes()) == stops_upgrade


def test_a_join_learns_why_there_is_no_path_to_probe():
    snapshot = cluster_with(CUT_OFF, EncryptionReport("off")).snapshot
    for me, peer in (("n2", "n3"), ("n3", "n2")):
        found = document(me, peer, None, snapshot, 7.0)
        assert found["state"] == NO_PATH
        assert "have no tunnel" in found["message"][0]


def test_a_closed_port_of_a_public_pair_names_off_too():
    path = Path("10.42.3.0/24", "10.1.0.5", "11.2.0.7", "51871", NO_PATH, "10.42.3.2")
    failed = {"type": PODS_REACH_PEERS, "status": "False", "facts": {"n3": path.fact()}}
    (cause,) = causes(cluster_with(EncryptionReport(), EncryptionReport(public=N2), failed))
    assert cause.remedy.startswith("open UDP 51871")
    assert OFF in cause.remedy
