"""`edgek project restore` of a whole project, `project delete-point`, and `rollout undo`."""

import shutil

import pytest

from tests.simulation.commands.site import COMPOSE_FILE, FILES
from tests.simulation.storage import drive


def restore(site, words):
    return site.read(f"edgek project restore shop {words} --yes")


def copy_in(site, store):
    history = site.read("edgek project history shop")
    (name,) = (item["name"] for item in history["otherItems"] if item["store"] == store)
    return name


def test_a_restore_rewinds_all_data_and_can_be_undone(site):
    shop = site.shop
    saved = shop.kept_in(site.point)
    later = shop.write()

    result = restore(site, site.point)

    assert saved
    assert saved <= shop.data()
    assert not later & shop.data()
    assert shop.running() == ["sound:1 on n1"]
    assert shop.directory(FILES) == shop.folder("n1") / "files"
    site.run(f"{result['undoCommand']} --yes")
    assert later <= shop.data()


def test_a_time_chooses_the_newest_point_up_to_it(site):
    shop = site.shop
    first = shop.write()
    site.run("edgek project snapshot shop")
    site.world.net.run(30.0)
    second = shop.write()
    site.run("edgek project snapshot shop")

    restore(site, "--at '20 seconds ago'")

    assert first <= shop.data()
    assert not second & shop.data()


@pytest.mark.parametrize("store", ["backup", "replica"])
def test_a_backup_or_a_replica_is_fetched_and_restored(site, store):
    name = copy_in(site, store)
    saved = site.shop.kept_in("repository/" if store == "backup" else "/replica-")
    later = site.shop.write()

    restore(site, name)

    assert saved <= site.shop.data()
    assert not later & site.shop.data()
    assert later <= site.shop.kept_in("/snapshot-")


def test_the_present_is_not_kept_only_on_request(site):
    later = site.shop.write()
    site.world.data.given_up |= site.shop.data() | set(range(max(later), max(later) + 20))

    result = restore(site, f"{site.point} --discard-present")

    assert not result["undoPoint"]
    assert not later & site.shop.kept_in("n1/")
    assert not later & site.shop.data()
    assert site.shop.names("RestorePoint") == [site.point]


@pytest.mark.parametrize(
    "undo",
    [
        "edgek project restore shop --before-update --yes",
        "edgek rollout undo deploy/app -n shop --with-data --yes",
    ],
    ids=["project restore", "rollout undo"],
)
def test_an_update_is_undone_with_its_data_and_only_once(site, undo):
    shop = site.shop
    before = shop.data() | shop.write()
    site.up(COMPOSE_FILE.replace("sound:1", "sound:2"))
    site.wait(lambda: shop.running() == ["sound:2 on n1"])
    migrated = shop.write()
    assert "--before-update` goes to" in site.run("edgek project history shop")

    site.run(undo)
    site.wait(lambda: shop.running() == ["sound:1 on n1"])

    assert before <= shop.data()
    assert not migrated & shop.data()
    since = shop.write()
    assert "already undone" in str(site.attempt(undo))
    history = site.run("edgek project history shop")
    assert "already undone" in history
    assert "--before-update" not in history
    assert since <= shop.data()


@pytest.mark.parametrize("flag", ["", "--with-data"])
def test_an_undo_during_the_probation_needs_consent_and_rewinds_only_with_data(site, flag):
    shop = site.shop
    site.up(COMPOSE_FILE.replace("sound:1", "sound:2"))
    migrated = shop.write()
    undo = f"edgek rollout undo deploy/app -n shop {flag}"
    site.refuses(undo, "to agree, add --yes")
    site.refuses(undo, "nothing was changed", answer=lambda: "n")

    site.run(f"{undo} --yes")

    site.wait(lambda: shop.running() == ["sound:1 on n1"])
    assert migrated & shop.data() == (set() if flag else migrated)


@pytest.mark.parametrize("left_out", ["", "db"])
def test_up_names_a_way_back_only_if_the_point_has_the_data(site, left_out):
    if left_out:
        site.run(f"edgek data -n shop --leave-out {left_out}")
    (site.shop.folder("n1") / "compose.yaml").write_text(COMPOSE_FILE.replace(":1", ":2"))

    said = site.attempt(f"{site.shop.compose} up -d").notes

    assert ("There is no way back for db" if left_out else "To go back: edgek") in said
    assert ("To go back" in said) != bool(left_out)


def test_nothing_is_restored_without_consent_or_a_fitting_point(site):
    command = f"edgek project restore shop {site.point}"
    (foreign,) = site.other.names("RestorePoint")
    site.changes_nothing(f"{command} --dry-run --yes")
    site.refuses(command, "there is no terminal to ask")
    site.refuses(command, "nothing was changed", answer=lambda: "n")
    site.refuses(f"{command} --to {drive.FOLDERS}/new --yes", "--to is only for")
    site.refuses(f"edgek project restore shop {foreign} --yes", foreign)
    site.refuses("edgek project restore shop --yes", "give exactly one of")
    site.refuses("edgek project restore shop --at yesterday --yes", "no restore point that is so")
    site.refuses("edgek project restore shop --before-update --yes", "from before an update")


def test_a_removed_project_comes_back_from_its_backup_but_not_over_its_files(site):
    shop, command = site.shop, "edgek project restore shop --at now"
    saved = shop.kept_in("repository/")
    site.run("edgek project remove shop --yes")
    site.refuses(f"{command} --yes", "still holds files")
    shutil.move(shop.folder("n1"), shop.folder("n1", f"{drive.FOLDERS}/aside"))
    for entry in site.read("edgek volume trash")["items"]:
        if entry["namespace"] == "shop":
            site.run(f"edgek volume purge {entry['name']} --node {entry['node']} --yes")
    site.refuses(command, "there is no terminal to ask")

    site.run(f"{command} --yes")

    assert saved <= shop.data()
    assert shop.running() == ["sound:1 on n1"]
    assert shop.directory(FILES) == shop.folder("n1") / "files"
    assert (shop.folder("n1") / "compose.yaml").read_text() == COMPOSE_FILE


def test_only_the_named_point_is_deleted(site):
    shop, command = site.shop, f"edgek project delete-point shop {site.point}"
    kept = site.read("edgek project snapshot shop")["point"]["name"]
    site.refuses(command, "there is no terminal to ask")
    site.changes_nothing(f"{command} --dry-run")
    site.refuses(f"{command} point-none --yes", "point-none")
    site.refuses(f"{command} {copy_in(site, 'backup')} --yes", "names a backup")
    site.refuses(f"{command} {copy_in(site, 'replica')} --yes", "names a replica")
    others = {place for place in shop.places() if site.point not in place}

    site.run(f"{command} --yes")
    site.wait(lambda: not shop.kept_in(site.point))

    assert shop.names("RestorePoint") == [kept]
    assert shop.places().keys() == others
