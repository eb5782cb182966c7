"""The questions and warnings of the commands that choose among a project's copies."""

import re
import shutil

import pytest

from tests.simulation.commands.site import COMPOSE_FILE, FILES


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


@pytest.mark.parametrize("way", ["terminal", "script", "folder"])
def test_a_removed_project_can_get_the_writes_that_its_backup_lacks(site, way):
    shop, command = site.shop, "edgek project restore shop --at now"
    later = replicated_write(site)
    assert not later & shop.kept_in("repository/")
    site.run("edgek project remove shop --yes")
    if way != "folder":
        shutil.move(shop.folder("n1"), shop.folder("n1").with_name("aside"))

    if way == "terminal":
        output = site.run(command, answer=iter(["2", "y"]).__next__)
        assert "from the trash" in output
        assert "is lost" not in output
        site.run(re.search(r"until you run: (.*)", output)[1])
    else:
        result = site.attempt(f"{command} --yes")
        assert bool(result.failure) is (way == "folder")
        assert not later & shop.data()
        said = result.failure or result.notes
        printed = re.search(r"(?:from them, run|run afterwards): (.*)", said)[1]
        for step in printed.split(" && "):
            if not step.startswith("cd "):
                site.run(step.replace("edgek compose", shop.compose))

    site.wait(lambda: shop.running() == ["sound:1 on n1"])
    assert later <= shop.data()
    assert shop.directory(FILES) == shop.folder("n1") / "files"


def test_a_person_goes_on_from_the_newer_folder_of_a_removed_project(site):
    shop, command = site.shop, "edgek project restore shop --at now"
    later = replicated_write(site)
    unreplicated = shop.write() & shop.data(FILES)
    assert unreplicated - shop.kept_in("/replica-")
    site.run("edgek project remove shop --yes")
    compose_file = shop.folder("n1") / "compose.yaml"
    site.refuses(command, "still holds files", answer=lambda: "1")
    site.refuses(command, "nothing was changed", answer=iter(["2", "n"]).__next__)
    compose_file.write_text(COMPOSE_FILE.replace("sound:1", "sound:2"))
    site.refuses(command, "to go on from them, run", answer=lambda: "2")
    compose_file.write_text(COMPOSE_FILE)

    output = site.run(command, answer=iter(["2", "y"]).__next__)

    assert f"volume {FILES}: it is intact" in output
    site.wait(lambda: shop.running() == ["sound:1 on n1"])
    assert later | unreplicated <= shop.data()
    assert shop.directory(FILES) == shop.folder("n1") / "files"
