"""A restore that is tried again, after the replica had the mistake too."""

import pytest

from tests.simulation.commands.site import FILES


@pytest.fixture
def host_of_other():
    return "n2"


def test_the_other_point_is_no_copy_of_the_replica(site):
    shop, command = site.shop, "edgek project restore shop --at now"
    site.world.net.run(5.0)
    mistake = shop.write()
    for claim in (FILES, "db"):
        patch = '{"spec": {"interval": "1m"}}'
        site.run(f"edgek patch volumereplica {claim} -n shop --type merge -p '{patch}'")
    site.wait(lambda: mistake <= shop.kept_in("/replica-"))
    site.world.net.run(5.0)
    site.run(command, answer=iter(["1", "y"]).__next__)
    site.world.net.run(180.0)
    assert mistake <= shop.data()

    site.run(command, answer=iter(["2", "y"]).__next__)

    assert not mistake & shop.data()
