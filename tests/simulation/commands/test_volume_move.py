"""`edgek volume move` and `edgek drain`."""

import pytest

from tests.simulation.commands.site import FILES
from tests.simulation.storage import drive


@pytest.fixture
def host_of_other():
    return "n2"


def expect_moved(site, command):
    shop = site.shop
    shop.write()
    written, files = shop.data(), shop.data(FILES)
    site.changes_nothing(f"{command} --dry-run")

    site.run(command)

    site.wait(shop.running)
    (host,) = set(shop.containers().values())
    assert host != "n1"
    assert {shop.volume(name).node() for name in ("db", FILES)} == {host}
    assert written <= shop.data()
    assert files <= drive.read(shop.folder("n1") / "files")


def test_the_volumes_of_a_pod_move_together(site):
    site.refuses("edgek volume move db n2 -n shop", FILES)

    expect_moved(site, f"edgek volume move db {FILES} n2 -n shop")


def test_a_drain_moves_the_volumes_of_its_host(site):
    expect_moved(site, "edgek drain n1 --move-volumes")


def test_a_plain_drain_leaves_the_data_where_it_is(site):
    written = site.shop.data()

    site.run("edgek drain n1")

    assert not site.shop.containers()
    assert site.shop.volume("db").node() == "n1"
    assert written <= site.shop.data()
