"""`edgek node remove`, and `edgek node add --replace`."""

import shutil

import pytest

from tests.simulation.commands.new_machine import installed_machine
from tests.simulation.commands.site import COMPOSE_FILE, FILES
from tests.simulation.storage import drive


@pytest.fixture
def host_of_other():
    return "n2"


def new_machine(site, monkeypatch):
    """Return a new host, and the command that has it replace n1."""
    new = installed_machine(site, monkeypatch)
    return new, f"edgek node add pi@{new.place} --replace n1"


def test_a_removed_hosts_claims_wait_and_do_not_start_empty(site):
    shop = site.shop
    site.refuses("edgek node remove n2 --yes", "cannot remove itself", on="n2")
    site.switch_off("n1")
    saved = shop.kept_in("/replica-")

    site.run("edgek node remove n1 --yes")
    site.world.net.run(30.0)

    assert not shop.containers()
    assert shop.kept_in("/replica-") == saved
    for claim in ("db", FILES):
        site.run(f"edgek volume recover {claim} --from replica --force -n shop")
    site.wait(shop.running)
    assert saved <= shop.data()


def test_a_host_is_replaced_only_if_it_is_dead_and_a_person_says_so(site, monkeypatch):
    new, command = new_machine(site, monkeypatch)
    site.refuses(f"{command} --yes", "n1 still answers", on="n2")
    site.switch_off("n1")

    site.refuses(command, "there is no terminal to ask")
    site.refuses(command, "nothing was changed", answer=lambda: "n")
    site.refuses(f"{command} --yes --name n2", "a member has that name")
    site.refuses(f"{command}0 --yes", "there is no node n10")
    site.changes_nothing(f"{command} --yes --dry-run")

    assert not site.world.machines["n1"].removed
    assert new.agent is None


def test_the_project_goes_on_from_its_replicas_and_an_old_folder_is_set_aside(site, monkeypatch):
    shop, (new, command) = site.shop, new_machine(site, monkeypatch)
    shutil.copytree(shop.folder("n1"), new.drive.real(shop.path))
    old = shop.data(FILES)
    drive.fill(shop.folder(new.place) / "files", old, new.drive.wall() - 3600)
    saved = shop.kept_in("/replica-")
    site.switch_off("n1")

    site.run(f"{command} --yes")

    home = shop.folder(new.name)
    assert shop.running() == [f"sound:1 on {new.name}"]
    assert saved <= shop.data()
    assert shop.directory(FILES) == home / "files"
    assert drive.read(home / "files.before-edgek") == old
    assert (home / "compose.yaml").read_text() == COMPOSE_FILE


def test_a_disk_that_has_survived_loses_no_write(site, monkeypatch):
    shop, (new, command) = site.shop, new_machine(site, monkeypatch)
    site.world.net.run(5.0)
    shop.write()
    site.switch_off("n1")
    written = shop.data()
    for path in (shop.path, drive.VOLUMES):
        shutil.copytree(shop.folder("n1", path), new.drive.real(path))

    site.run(f"{command} --yes")

    assert shop.running() == [f"sound:1 on {new.name}"]
    assert written <= shop.data()
