"""A dead host has two projects, and nobody chooses the copy of one. The other goes on."""

import re

import pytest

from tests.simulation.commands import accidents
from tests.simulation.commands.new_machine import installed_machine
from tests.simulation.commands.project import Project
from tests.simulation.commands.site import COMPOSE_FILE, FILES


@pytest.fixture
def host_of_other():
    return "n2"


def second_project(site):
    wiki = Project(site.world, "wiki")
    (wiki.folder("n1") / "files").mkdir(parents=True)
    (wiki.folder("n1") / "compose.yaml").write_text(COMPOSE_FILE)
    site.run(f"{wiki.compose} up -d", on="n1")
    site.world.net.run(10.0)
    accidents.renew_replicas(site, wiki)
    written = wiki.write()
    site.wait(lambda: written <= wiki.kept_in("/replica-"))
    return wiki, written


def refused_for_shop_alone(site, command, wiki, written):
    """Return the printed commands, once it is seen that `shop` waits with all its copies."""
    copies = {n: site.shop.kept_in(n) for n in ("/replica-", "repository/")}
    site.refuses(f"{command} --dry-run", "for shop, nothing was changed")

    failure = site.attempt(command).failure

    assert failure.startswith("for shop, nothing was changed")
    site.world.net.run(70.0)
    assert wiki.running()
    assert written <= wiki.data()
    assert not [host for host in site.shop.containers().values() if host != "n1"]
    assert all(writes <= site.shop.kept_in(part) for part, writes in copies.items())
    assert site.attempt(command).failure.startswith("for shop, nothing was changed")
    return dict(re.findall(r"^  To (.*?)(?:, .*)?:\n    (.*)$", failure, re.MULTILINE))


def test_a_failover_leaves_only_the_project_with_a_doubtful_replica(site):
    wiki, written = second_project(site)
    removed = accidents.empty_the_volume(site)
    site.switch_off("n1")
    command = "edgek node failover n1 --yes"
    site.refuses(f"{command} --point shoq=replica-n2", "names shoq, which has no data on n1")
    site.refuses(f"{command} --point shop=backup-1", "can fail over only to replica-")

    printed = refused_for_shop_alone(site, command, wiki, written)
    site.run(printed["take the replica"])

    assert site.shop.running()
    assert not removed & site.shop.data()


@pytest.mark.parametrize("choice", ["take the newest copy", "take the last good copy"])
def test_a_replacement_is_finished_by_the_choice_of_a_copy(site, monkeypatch, choice):
    shop, (wiki, written) = site.shop, second_project(site)
    later = accidents.replicated_write(site) & shop.data(FILES)
    removed = accidents.empty_the_volume(site)
    new = installed_machine(site, monkeypatch)
    site.switch_off("n1")
    command = f"edgek node add pi@{new.place} --replace n1 --yes"
    site.refuses(f"{command} --point shop=backup-1", "shop has no usable copy backup-1")

    printed = refused_for_shop_alone(site, command, wiki, written)
    assert wiki.running() == [f"sound:1 on {new.name}"]
    site.run(printed[choice])

    assert shop.running() == [f"sound:1 on {new.name}"]
    assert shop.directory(FILES) == shop.folder(new.name) / "files"
    has, lacks = (later, removed) if "newest" in choice else (removed, later)
    assert has <= shop.data()
    assert not lacks & shop.data()
    assert "nothing to replace" in site.run(command)


def test_a_replacement_goes_on_from_a_damaged_replica_later(site, monkeypatch):
    shop, (wiki, written) = site.shop, second_project(site)
    later = accidents.replicated_write(site) & shop.data(FILES)
    new = installed_machine(site, monkeypatch)
    site.switch_off("n1")
    accidents.damage(site, "/replica-")
    command = f"edgek node add pi@{new.place} --replace n1 --yes"

    printed = refused_for_shop_alone(site, command, wiki, written)
    site.run(printed["go on with this damaged copy"])

    assert shop.running() == [f"sound:1 on {new.name}"]
    assert later <= shop.data()


def test_a_replica_that_is_taken_later_gets_the_version_that_ran_on_it(site, monkeypatch):
    shop, (wiki, written) = site.shop, second_project(site)
    accidents.replicated_write(site)
    accidents.renew_replicas(site, interval="6h")
    site.up(COMPOSE_FILE.replace("sound:1", "sound:2"), "--wait")
    new = installed_machine(site, monkeypatch)
    site.switch_off("n1")
    accidents.damage(site, "/replica-")
    command = f"edgek node add pi@{new.place} --replace n1 --yes"

    printed = refused_for_shop_alone(site, command, wiki, written)
    site.run(printed["go on with this damaged copy"])

    assert shop.running() == [f"sound:1 on {new.name}"]


def test_no_project_waits_past_the_join_of_a_host_with_the_old_name(site, monkeypatch):
    second_project(site)
    accidents.empty_the_volume(site)
    new = installed_machine(site, monkeypatch)
    site.switch_off("n1")

    command = f"edgek node add pi@{new.place} --replace n1 --name n1 --yes"
    site.refuses(command, "The other projects wait too")
