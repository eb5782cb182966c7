"""`edgek node remove`, and `edgek node add --replace`."""

import shutil
from functools import partial

import pytest

from edgek.api.core import Node
from edgek.procedures.hosts import node_add
from edgek.procedures.replace import new_host
from tests.simulation.cluster.world import node_id
from tests.simulation.commands import shell
from tests.simulation.commands.site import COMPOSE_FILE, FILES
from tests.simulation.storage import drive


@pytest.fixture
def host_of_other():
    return "n2"


def new_machine(site, monkeypatch):
    """Return a host on which edgek is installed, and the command that has it replace n1.

    The join itself needs TLS, so the host is admitted as every simulated one is."""
    world, member = site.world, site.world.machines["n2"]
    new = world.machine()

    def join(*_):
        new.seeds = (member.place,)
        member.agent.admit(new.name, node_id(new.key))
        world.machines[new.name] = new
        world.start(new)

    def wait_until_ready(*_):
        site.wait(lambda: member.agent.snapshot.get(Node, "", new.name))

    monkeypatch.setattr(new_host, "Host", partial(shell.Login, member))
    monkeypatch.setattr(new_host, "Cluster", lambda *_: None)
    monkeypatch.setattr(node_add, "install_if_needed", lambda _, __, found, ___: found)
    monkeypatch.setattr(node_add, "join", join)
    monkeypatch.setattr(node_add, "wait_until_ready", wait_until_ready)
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
    site.refuses(command, "the cluster was not changed", answer=lambda: "n")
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
