"""What a release has learnt about bad links outlasts an upgrade, and the way back."""

import pytest
from attrs import asdict

from edgek.cluster.gossip import link_memory
from edgek.cluster.gossip.settings import LAN
from tests.support import release

pytestmark = pytest.mark.skipif(not release.is_available(), reason="needs the releases in git")
NOW, WALL = 1000.0, 1_800_000_000.0


def learn(now, wall):
    """Ping three members for two minutes. Return what is stored, and each link's fault."""
    from attrs import asdict

    from edgek.cluster.gossip import link_memory
    from edgek.cluster.gossip.link import Link
    from edgek.cluster.gossip.settings import LAN

    links = {name: Link(LAN) for name in ("good", "slow", "lossy")}
    for number in range(60):
        sent = now - 120 + 2 * number
        for name, link in links.items():
            link.sent(number, sent, routine=True)
            if name != "lossy" or number % 4:
                link.answered(number, sent + (0.75 if name == "slow" else 0.001), busy=False)
    faults = {name: asdict(link.fault) for name, link in links.items() if link.fault}
    return link_memory.encode(links, now, wall).decode(), faults


def recall(stored, now, wall):
    from attrs import asdict

    from edgek.cluster.gossip import link_memory
    from edgek.cluster.gossip.settings import LAN

    links = link_memory.decode(stored.encode(), LAN, now, wall)
    return {name: asdict(link.fault) for name, link in links.items()}


@pytest.mark.parametrize("commit", release.since(release.LEVEL_6))
def test_each_version_recalls_the_faults_that_the_other_stored(commit, tmp_path):
    stored, learnt = release.call(commit, tmp_path, learn, NOW, WALL)
    assert learnt.keys() == {"slow", "lossy"}
    links = link_memory.decode(stored.encode(), LAN, NOW, WALL)
    again = link_memory.encode(links, NOW, WALL).decode()
    here = {name: asdict(link.fault) for name, link in links.items()}
    for recalled in (here, release.call(commit, tmp_path, recall, again, NOW, WALL)):
        assert recalled.keys() == learnt.keys()
        assert (recalled["slow"]["is_slow"], recalled["slow"]["rtt_s"]) == (True, 0.75)
        assert recalled["lossy"]["loss"] == pytest.approx(0.25, abs=0.02)
