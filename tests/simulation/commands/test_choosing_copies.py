"""The questions and warnings of the commands that choose among a project's copies."""

import pytest

from tests.simulation.commands.site import FILES


@pytest.fixture
def host_of_other():
    return "n2"


def replicated_write(site):
    site.world.net.run(5.0)
    later = site.shop.write()
    for claim in (FILES, "db"):
        patch = '{"spec": {"interval": "1m"}}'
        site.run(f"edgek patch volumereplica {claim} -n shop --type merge -p '{patch}'")
    site.wait(lambda: later <= site.shop.kept_in("/replica-"))
    return later


def test_a_person_takes_another_point_than_the_replica_of_data_in_use(site):
    shop, command = site.shop, "edgek project restore shop --at now"
    mistake = replicated_write(site)
    site.world.net.run(5.0)
    assert "may have your mistake too" in str(site.attempt(f"{command} --dry-run"))

    site.run(command, answer=iter(["2", "y"]).__next__)

    assert not mistake & shop.data()


def test_a_replica_that_a_failover_has_used_up_is_not_listed(site):
    site.switch_off("n1")
    site.run("edgek node failover n1 --yes")

    listed = site.read("edgek project history shop")["otherItems"]

    (home,) = site.shop.running()
    assert f"replica-{home.split()[-1]}" not in [point["name"] for point in listed]
