"""`edgek restore` of one namespace or claim into a running cluster."""

import shutil

from tests.simulation.commands.site import FILES
from tests.simulation.storage import drive

RESTORE = "edgek restore --schedule nightly -n shop"


def test_a_restore_replaces_nothing_that_exists(site):
    site.shop.write()

    site.changes_nothing(RESTORE)
    site.refuses(f"{RESTORE} --claim db", "exists, and is left as it is")
    site.refuses("edgek restore --schedule nightly", "this host is a member of a cluster")


def test_one_deleted_claim_comes_back_from_the_backup(site):
    shop = site.shop
    shop.write()
    saved, files = shop.data("db") & shop.kept_in("repository/"), shop.data(FILES)
    site.run(f"{shop.compose} down -v")
    site.changes_nothing(f"{RESTORE} --claim db --dry-run")

    site.run(f"{RESTORE} --claim db")

    assert shop.data("db") == saved
    assert files <= shop.data(FILES)
    assert not shop.containers()


def test_a_deleted_namespace_comes_back_from_the_backup(site):
    shop, saved = site.shop, site.shop.kept_in("repository/")
    site.run("edgek project remove shop --yes")
    shutil.move(shop.folder("n1"), shop.folder("n1", f"{drive.FOLDERS}/aside"))

    site.run(RESTORE)
    site.wait(shop.running)

    assert saved <= shop.data()
