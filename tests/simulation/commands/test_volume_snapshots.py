"""`edgek volume restore`, `delete-snapshot`, `clone`, `recover` and `import`."""

import pytest

from tests.simulation.commands.site import FILES
from tests.simulation.storage import drive


def test_a_snapshot_is_restored_and_the_present_goes_to_the_trash(site):
    shop = site.shop
    shop.write()
    db, files, saved = shop.data("db"), shop.data(FILES), shop.kept_in("monday")
    site.refuses("edgek volume restore db friday -n shop", "has no snapshot friday")
    site.refuses(f"edgek volume restore {FILES} monday -n shop", "has no snapshot monday")

    site.run("edgek volume restore db monday -n shop")

    assert shop.data("db") & db == saved != db
    assert files <= shop.data(FILES)
    site.wait(lambda: db <= shop.kept_in("/trash/"))
    assert shop.kept_in("monday") == saved


def test_only_the_named_snapshot_is_deleted(site):
    site.run("edgek volume snapshot db monday2 -n shop")
    site.refuses("edgek volume delete-snapshot db monday friday -n shop", "no snapshot friday")
    others = {place for place in site.shop.places() if not place.endswith("monday")}
    assert others != site.shop.places().keys()

    site.run("edgek volume delete-snapshot db monday -n shop")

    assert site.shop.places().keys() == others


def test_a_clone_overwrites_no_claim(site):
    site.refuses("edgek volume clone shop/db shop-two/db", "exists")

    site.run("edgek volume clone db copy --snapshot monday -n shop")

    assert site.shop.data("copy") == site.shop.kept_in("monday")


@pytest.mark.parametrize(
    ("claim", "source"), [("db", "backup"), (FILES, "backup"), ("db", "empty")]
)
def test_a_claim_goes_on_from_the_chosen_copy_and_its_data_is_kept(site, claim, source):
    shop = site.shop
    shop.write()
    had, rest = shop.data(claim), shop.data() - shop.data(claim)
    saved = had & shop.kept_in("repository/") if source == "backup" else set()

    site.run(f"edgek volume recover {claim} --from {source} -n shop", answer=lambda: "y")
    site.wait(shop.running)

    assert shop.data(claim) & had == saved != had
    assert rest <= shop.data()
    assert had <= shop.kept_in("n1/state/volumes/")


def test_a_copy_of_another_project_is_not_recovered(site):
    theirs = site.read("edgek volume recover db -n shop-two")["items"]
    own = {item["id"] for item in site.read("edgek volume recover db -n shop")["items"]}
    foreign = [item["id"] for item in theirs if item["id"] not in own]
    assert foreign

    for copy in foreign:
        site.refuses(f"edgek volume recover db --from {copy} -n shop", "no copy matches")


def test_an_import_replaces_data_only_on_request_and_only_if_it_is_whole(site):
    shop, archive = site.shop, f"{drive.FOLDERS}/db.tar"
    site.changes_nothing(f"edgek volume export db {archive} --snapshot monday -n shop")
    shop.folder("n1", f"{archive}.part").write_bytes(shop.folder("n1", archive).read_bytes()[:-1])
    db = shop.data("db")
    site.refuses(f"edgek volume import db {archive} -n shop", "--replace")
    site.refuses(f"edgek volume import db {archive}.part --replace -n shop", "nothing was imported")

    site.run(f"edgek volume import db {archive} --replace -n shop")

    assert shop.data("db") & db == shop.kept_in("monday") != db
    site.wait(lambda: db <= shop.kept_in("/trash/"))
