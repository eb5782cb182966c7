"""`edgek project restore --file`."""

import os

from tests.simulation.commands.site import COMPOSE_FILE, FILES
from tests.simulation.storage import drive


def command(site, words):
    return f"edgek project restore shop {site.point} --file {words}"


def test_one_file_is_put_back_and_what_it_replaces_is_kept(site):
    shop = site.shop
    shop.write()
    db, files, boxes = shop.data("db"), shop.data(FILES), shop.containers()
    saved = files & shop.kept_in(site.point)
    (shop.directory(FILES) / "added").write_text("new")

    result = site.read(f"{command(site, './files/writes')} --yes")

    assert shop.data(FILES) & files == saved != files
    assert sorted(os.listdir(shop.directory(FILES))) == ["added", drive.CONTENT]
    assert (shop.directory(FILES) / "added").read_text() == "new"
    assert db <= shop.data("db")
    assert shop.containers() == boxes
    (entry,) = (it for it in site.read("edgek volume trash")["items"] if not it["claimUid"])
    assert entry["name"] == result["trashEntry"]
    assert "until you purge it" in entry["kept"]
    assert files <= drive.read(shop.folder("n1", entry["path"]))
    site.run(f"edgek volume adopt {entry['name']} --as shop/replaced")
    assert drive.CONTENT in site.run("edgek volume ls shop/replaced:")


def test_a_service_that_mounts_the_file_itself_is_to_be_restarted(site):
    site.up(COMPOSE_FILE.replace("- db:/db", "- db:/db\n      - ./files/writes:/writes:ro"))
    site.shop.write()

    said = site.run(f"{command(site, './files/writes')} --yes")

    assert "To make the service use it, run: edgek rollout restart" in said


def test_a_copy_goes_to_a_new_file_and_overwrites_none(site):
    out = f"{drive.FOLDERS}/out"
    saved = site.shop.data("db") & site.shop.kept_in(site.point)

    site.changes_nothing(command(site, f"db:writes --to {out}"))

    assert drive.read(site.shop.folder("n1", out)) == saved
    site.refuses(command(site, f"db:writes --to {out}"), "is not overwritten")


def test_the_compose_file_is_put_back_and_the_present_one_is_kept(site):
    folder = site.shop.folder("n1")
    (folder / "compose.yaml").write_text("edited")
    site.refuses(command(site, "compose.yaml --yes"), "not on this machine", on="n2")

    site.run(command(site, "compose.yaml --yes"))

    assert (folder / "compose.yaml").read_text() == COMPOSE_FILE
    assert [file.read_text() for file in folder.glob("compose.yaml.replaced-*")] == ["edited"]


def test_no_file_is_replaced_without_consent_or_outside_the_project(site):
    site.shop.write()
    site.refuses(command(site, "db:writes"), "there is no terminal to ask")
    site.changes_nothing(command(site, "db:writes --dry-run --yes"))
    site.refuses(command(site, "db:none --yes"), "that point does not have")
    site.refuses(command(site, "db:../writes --yes"), "leads outside the volume")
    site.refuses(command(site, "../shop-two/files/writes --yes"), "is neither in the data of shop")
    site.refuses(command(site, "db:writes --discard-present --yes"), "--file goes with none")
