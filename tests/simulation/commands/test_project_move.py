"""`edgek project move` to another host, and `--cancel`."""

from tests.simulation.commands.site import COMPOSE_FILE, FILES
from tests.simulation.storage import drive

MOVE = "edgek project move shop n2 --yes"


def test_the_data_and_the_files_arrive_and_the_old_folder_is_kept(site):
    shop = site.shop
    shop.write()
    db, files = shop.data("db"), shop.data(FILES)

    site.run(MOVE)

    assert shop.running() == ["sound:1 on n2"]
    assert shop.volume("db").node() == "n2"
    assert db <= shop.data("db")
    assert shop.directory(FILES) == shop.folder("n2") / "files"
    assert files <= shop.data(FILES)
    assert (shop.folder("n2") / "compose.yaml").read_text() == COMPOSE_FILE
    old = drive.read(shop.folder("n1") / "files")
    assert files <= old
    assert not old & shop.write()


def test_a_file_that_is_in_the_way_is_kept_under_another_name(site):
    shop, path = site.shop, f"{drive.FOLDERS}/elsewhere/shop"
    (there := shop.folder("n2", path)).mkdir(parents=True)
    (there / "compose.yaml").write_text("theirs")
    files = shop.data(FILES)

    site.run(f"edgek project move shop n2:{path} --yes")

    assert files <= drive.read(there / "files")
    assert not shop.folder("n2").exists()
    assert (there / "compose.yaml").read_text() == COMPOSE_FILE
    assert (there / "compose.yaml.before-edgek").read_text() == "theirs"


def test_nothing_moves_without_consent_or_a_host(site):
    site.changes_nothing(f"{MOVE} --dry-run")
    site.refuses("edgek project move shop n2", "there is no terminal to ask")
    site.refuses("edgek project move shop n2", "nothing was changed", answer=lambda: "n")
    site.refuses("edgek project move shop n9 --yes", "n9")
    site.refuses("edgek project move shop n2:shop --yes", "is not [USER@]NODE[:PATH]")
    assert not site.shop.folder("n2").exists()


def test_a_folder_with_other_files_is_refused_before_anything_is_written(site):
    (theirs := site.shop.folder("n2") / "files").mkdir(parents=True)
    (theirs / "letter").write_text("theirs")

    site.refuses(f"{MOVE} --dry-run", "holds other files")
    site.refuses(MOVE, "holds other files")

    assert [file.name for file in theirs.iterdir()] == ["letter"]


def test_data_does_not_move_through_a_link(site):
    there = site.shop.folder("n2")
    (there / "elsewhere").mkdir(parents=True)
    (there / "files").symlink_to("elsewhere")

    site.refuses(MOVE, "not moved through a symbolic link")


def test_a_disk_without_room_is_refused(site):
    site.world.machines["n2"].drive.free = 0

    site.refuses(MOVE, "free")


def test_a_file_that_names_the_old_path_is_refused(site):
    mount = f"${{APPS:-{site.shop.path}}}/files:/files"
    tool = f"  tool: {{image: 'sound:1', profiles: [rare], volumes: ['{mount}']}}\n"
    site.up(COMPOSE_FILE.replace("services:\n", f"services:\n{tool}"))

    site.refuses(f"edgek project move shop n2:{drive.FOLDERS}/new --yes", "names the old path")


def test_a_folder_that_is_mounted_whole_keeps_its_name(site):
    site.up(
        COMPOSE_FILE.replace(
            "volumes:\n  db:", "  tool: {image: 'sound:1', volumes: ['.:/all']}\nvolumes:\n  db:"
        )
    )

    site.refuses(f"edgek project move shop n2:{drive.FOLDERS}/new --yes", "must keep its name")


def test_a_cancelled_move_leaves_the_project_where_it_was(site):
    shop = site.shop
    site.world.machines["n2"].sync_s = 8.0  # Its disk is slow.
    assert "timed out" in site.attempt(f"{MOVE} --timeout 1s").failure
    written = shop.data() | shop.write()

    site.run("edgek project move shop --cancel")
    site.world.net.run(30.0)

    assert shop.running() == ["sound:1 on n1"]
    assert written <= shop.data()
    assert not drive.read(shop.folder("n2") / "files")
