"""`edgek volume recover`, `delete-snapshot`, `clone` and `import`."""

import pytest

from edgek.api.kinds.persistentvolume import UPDATES_PREFIX
from edgek.cluster.cache import update_marks
from edgek.errors import Unavailable
from edgek.storage.copies.folder_checks import FolderChecks
from tests.simulation.commands.site import COMPOSE_FILE, FILES
from tests.simulation.storage import drive


def test_a_snapshot_is_recovered_and_the_present_is_kept(site):
    shop = site.shop
    shop.write()
    db, files, saved = shop.data("db"), shop.data(FILES), shop.kept_in("monday")
    former = shop.directory("db")
    site.refuses("edgek volume recover db --from friday -n shop -y", "no copy matches friday")
    site.refuses(f"edgek volume recover {FILES} --from monday -n shop -y", "no copy matches monday")

    said = site.run("edgek volume recover db --from monday -n shop -y")

    assert "(atomic)" in said
    assert shop.data("db") & db == saved != db
    assert files <= shop.data(FILES)
    assert db <= drive.read(former)
    assert shop.kept_in("monday") == saved


def test_a_folder_is_recovered_in_place_and_the_trash_leads_back(site):
    shop = site.shop
    later = shop.write() & shop.data(FILES)

    site.run(f"edgek volume recover {FILES} --from {site.point} -n shop -y")

    assert shop.directory(FILES) == shop.folder("n1") / "files"
    assert not later & shop.data(FILES)
    trash = site.read("edgek volume trash")["items"]
    (entry,) = (it for it in trash if (it["claim"], it["node"]) == (FILES, "n1"))
    assert "dismiss" in entry["kept"]
    site.run(f"edgek volume recover {FILES} --from {entry['name']} -n shop -y")
    assert later <= shop.data(FILES)


def test_a_folder_that_cannot_take_a_snapshot_is_refused_before_its_pods_stop(site, monkeypatch):
    async def refuse(*_, **__):
        raise Unavailable("its files cannot be replaced")

    monkeypatch.setattr(FolderChecks, "check_files", refuse)

    command = f"edgek volume recover {FILES} --from {site.point} -n shop -y"
    site.refuses(command, "its files cannot be replaced")


def test_a_snapshot_without_a_sub_folder_replaces_no_volume(site):
    (site.shop.directory(FILES) / "films").mkdir()
    site.run(f"edgek data -n shop --leave-out {FILES}/films")
    site.run("edgek project snapshot shop")
    (point,) = set(site.shop.names("RestorePoint")) - {site.point}

    site.refuses(f"edgek volume recover {FILES} --from {point} -n shop -y", "it lacks films")


def test_a_snapshot_from_between_a_restore_and_its_undo_says_what_else_it_lacks(site):
    site.shop.write()
    undo = site.read(f"edgek project restore shop {site.point} --yes")["undoCommand"]
    site.run("edgek volume snapshot db friday -n shop")
    site.run(f"{undo} --yes")

    assert "also lacks any writes" in site.run("edgek volume recover db --from friday -n shop -y")
    assert "also lacks" not in site.run("edgek volume recover db --from monday -n shop -y")


def update(site):
    """Return the name of the restore point from before the update."""
    site.up(COMPOSE_FILE.replace("sound:1", "sound:2"))
    site.wait(lambda: site.shop.running() == ["sound:2 on n1"])
    (point,) = set(site.shop.names("RestorePoint")) - {site.point}
    return point


def test_an_undo_by_hand_is_no_update_of_the_recovered_data(site):
    shop, point = site.shop, update(site)
    migrated = shop.write()
    site.run("edgek rollout accept deploy/app -n shop")
    site.run("edgek stop --all -n shop")
    site.wait(lambda: not shop.containers())
    for claim in ("db", FILES):
        site.run(f"edgek volume recover {claim} --from {point} -n shop -y")
    site.run("edgek rollout undo deploy/app -n shop --yes")

    site.run("edgek start --all -n shop")

    site.wait(shop.running)
    assert shop.running() == ["sound:1 on n1"]
    assert not migrated & shop.data()
    site.refuses(f"{shop.compose} up -d", "sound:2 was undone")


def test_a_recovered_volume_remembers_the_snapshots_of_updates(site):
    def remembered():
        volume = site.shop.volume("db")
        keys = (key for key in volume.metadata.annotations if key.startswith(UPDATES_PREFIX))
        marks = (update_marks.marks_of(volume, key.removeprefix(UPDATES_PREFIX)) for key in keys)
        return {taken.name for each in marks for taken in each.snapshots}

    point = update(site)
    assert point in remembered()

    site.run("edgek volume recover db --from monday -n shop -y")

    assert point in remembered()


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
