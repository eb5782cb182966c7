"""`edgek volume purge`, `undelete` and `adopt`."""

from tests.simulation.storage import drive


def entry_of(site, project):
    (entry,) = (e for e in site.read("edgek volume trash")["items"] if e["namespace"] == project)
    return entry["name"]


def test_only_the_named_entry_is_purged(site):
    entry = entry_of(site, "shop")
    site.refuses(f"edgek volume purge {entry}", "nothing was removed")
    site.refuses(f"edgek volume purge {entry}", "nothing was removed", answer=lambda: "n")
    site.refuses(f"edgek volume purge {entry[:-1]} --yes", "the trash has no entry")
    site.refuses(f"edgek volume purge {entry} --node n2 --yes", "the trash has no entry")
    site.refuses("edgek volume purge pvc-", "several entries match", answer=lambda: "y")
    site.refuses("edgek volume purge '' --yes", "the trash has no entry")
    site.refuses(f"edgek volume purge {site.shop.volume('db').key.name} --yes", "has no entry")
    others = {place for place in site.shop.places() if "/trash/" not in place}

    site.run(f"edgek volume purge {entry} --yes")

    assert site.shop.places().keys() == others


def test_a_deleted_claim_gets_its_own_data_back_and_replaces_none(site):
    trashed, foreign = site.shop.kept_in("/trash/"), entry_of(site, "shop-two")
    site.refuses(f"edgek volume undelete old --entry {foreign} -n shop", "found no such volume")
    site.refuses("edgek volume undelete old --as db -n shop", "db")

    site.run("edgek volume undelete old -n shop")

    assert site.shop.data("old") == trashed
    assert not site.shop.kept_in("/trash/")


def test_an_orphaned_directory_becomes_a_claim(site):
    orphan = site.shop.folder("n1", f"{drive.VOLUMES}/pvc-found")
    orphan.mkdir()
    found = site.shop.data("db")
    drive.fill(orphan, found, site.world.agents[0].wall())
    site.refuses("edgek volume adopt pvc-found --as shop-two/db", "db")

    site.run("edgek volume adopt pvc-found --as shop/found")

    assert site.shop.data("found") == found
