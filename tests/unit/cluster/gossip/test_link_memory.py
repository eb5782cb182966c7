"""The stored record of bad links stays readable."""

import json

from edgek.cluster.gossip import link_memory
from edgek.cluster.gossip.settings import LAN
from tests.support.paths import FIXTURES

FIXTURE = FIXTURES / "gossip" / "links-v1.json"
NOW, WALL = 1000.0, 1_800_000_000.0


def test_version_1_gives_each_link_its_fault_and_its_times():
    links = link_memory.decode(FIXTURE.read_bytes(), LAN, NOW, WALL)
    faults = {name: link.fault for name, link in links.items()}
    assert {name: (it.is_slow, it.loss, it.drops_out) for name, it in faults.items()} == {
        "slow": (True, 0.0, False),
        "lossy": (False, 0.5, False),
        "wireless": (False, 0.0, True),
    }
    assert faults["slow"].rtt_s == 0.8
    assert links["wireless"].stalls.ended_s == (NOW - 120, NOW - 60)
    assert list(links["wireless"].blackouts_s) == [NOW - 180, NOW - 120, NOW - 60]


def test_the_links_are_stored_as_they_were_read():
    links = link_memory.decode(FIXTURE.read_bytes(), LAN, NOW, WALL)
    assert json.loads(link_memory.encode(links, NOW, WALL)) == json.loads(FIXTURE.read_bytes())
