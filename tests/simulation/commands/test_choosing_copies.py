"""The choice among a project's copies, beyond the cases of `data_cases/copies.py`."""

import re

import pytest

from tests.simulation.commands import accidents
from tests.simulation.commands.data_cases import copies
from tests.simulation.commands.site import COMPOSE_FILE, FILES


@pytest.fixture
def host_of_other():
    return "n2"


def test_a_replica_that_a_failover_has_used_up_is_not_listed(site):
    site.switch_off("n1")
    site.run("edgek node failover n1 --yes")

    listed = site.read("edgek project history shop")["otherItems"]

    (home,) = site.shop.running()
    assert f"replica-{home.split()[-1]}" not in [point["name"] for point in listed]


def test_a_removed_project_gets_the_trash_only_if_that_has_newer_data(site):
    shop, later = site.shop, accidents.replicated_write(site)
    items = site.read("edgek project history shop")["otherItems"]
    (backup,) = (item["name"] for item in items if item["store"] == "backup")
    command = f"edgek project restore shop {backup} --yes"
    site.refuses(f"{command} --surviving keep", "shop is not deleted")
    site.run("edgek project remove shop --yes")
    site.refuses(f"{command} --surviving replace", "still holds files")
    accidents.move_folder_away(site)
    site.refuses(command, "The trash has newer data")
    site.refuses("edgek project restore shop --at now --surviving replace", "name of a backup")

    output = site.run(f"{command} --surviving keep")

    assert "from the trash" in output
    assert "is lost" not in output
    site.run(re.search(r"until you run: (.*)", output)[1])
    assert later <= shop.data()
    assert shop.directory(FILES) == shop.folder("n1") / "files"


def test_the_backup_does_not_replace_newer_data_that_was_asked_for_and_is_gone(site):
    accidents.replicated_write(site)
    site.run("edgek project remove shop --yes")
    accidents.move_folder_away(site)
    refusal = site.attempt("edgek project restore shop --at now --yes").failure
    accidents.purge_trash(site)

    site.refuses(re.search(r"from the trash:\n +(.*)", refusal)[1], "has left no newer data")


def test_a_folder_with_an_edited_compose_file_goes_on_by_the_printed_steps(site):
    shop, later = site.shop, accidents.replicated_write(site)
    site.run("edgek project remove shop --yes")
    (shop.folder("n1") / "compose.yaml").write_text(f"{COMPOSE_FILE}# edited\n")
    refusal = site.attempt("edgek project restore shop --at now --yes").failure

    for step in re.search(r"from them, run: (.*)", refusal)[1].split(" && "):
        if not step.startswith("cd "):
            site.run(step.replace("edgek compose", shop.compose))

    site.wait(lambda: shop.running() == ["sound:1 on n1"])
    assert later <= shop.data()
    assert shop.directory(FILES) == shop.folder("n1") / "files"


def test_a_person_goes_on_from_the_newer_folder_of_a_removed_project(site):
    shop, command = site.shop, "edgek project restore shop --at now"
    later = accidents.replicated_write(site)
    unreplicated = shop.write() & shop.data(FILES)
    assert unreplicated - shop.kept_in("/replica-")
    site.run("edgek project remove shop --yes")
    compose_file = shop.folder("n1") / "compose.yaml"
    site.refuses(command, "to take the backup, move it away", answer=lambda: "n")
    site.refuses(command, "nothing was changed", answer=iter(["y", "n"]).__next__)
    compose_file.write_text(COMPOSE_FILE.replace("sound:1", "sound:2"))
    site.refuses(command, "to go on from them, run", answer=lambda: "y")
    compose_file.write_text(COMPOSE_FILE)

    output = site.run(command, answer=lambda: "y")

    assert f"volume {FILES}: it is intact" in output
    site.wait(lambda: shop.running() == ["sound:1 on n1"])
    assert later | unreplicated <= shop.data()
    assert shop.directory(FILES) == shop.folder("n1") / "files"


@pytest.mark.parametrize("command", [copies.NOW, "edgek restore --schedule nightly -n shop"])
def test_a_backup_that_a_restore_has_passed_over_is_not_taken_by_the_next(site, command):
    is_whole = copies.deleted_after_an_emptying(site)["the last good copy"]
    refusal = site.attempt(command).failure
    emptied = re.search(r"the newest copy, (\S+)", refusal)[1]
    site.run(command, answer=iter(["2", "y"]).__next__)
    is_whole()

    listed = site.read("edgek project history shop")["otherItems"]

    assert [it["standing"] for it in listed if it["name"] == emptied] == ["TakenBack"]
    assert [it["standing"] for it in listed if it["store"] == "backup"].count("TakenBack") == 1
    site.run(copies.NOW, answer=iter(["2", "y"]).__next__)  # not the new replica
    is_whole()


def test_the_advice_of_a_failover_leads_to_the_replica_from_before_an_emptying(site):
    situation = copies.emptied_replica_of_a_dead_host(site)
    refusal = site.attempt(f"{situation.command} --yes").failure

    site.run(re.search(r"^ +(edgek node failover .*)", refusal, re.MULTILINE)[1])
    site.run(re.search(r"last good data with `(.*)`", refusal)[1] + " --yes")

    situation.outcomes["the last good copy"]()
