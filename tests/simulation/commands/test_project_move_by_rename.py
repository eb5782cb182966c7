"""`edgek project move` to another folder of the same host."""

import errno
import os

import pytest

from edgek.api.kinds.pod_state import is_stopped
from edgek.api.pod import Pod
from edgek.host.install import project_home, project_rename
from tests.simulation.cluster import manifests
from tests.simulation.commands.site import COMPOSE_FILE, FILES
from tests.simulation.storage import drive

NEW = f"{drive.FOLDERS}/store"
RENAME = f"edgek project move shop :{NEW} --yes"


def expect_in_new_folder(site, files):
    shop, new = site.shop, site.shop.folder("n1", NEW)
    assert shop.directory(FILES) == new / "files"
    assert files <= shop.data(FILES)
    assert (new / "compose.yaml").read_text() == COMPOSE_FILE
    assert site.point in shop.names("RestorePoint")


def fail(*_):
    raise OSError(errno.EIO, os.strerror(errno.EIO))


def test_the_folder_is_renamed_with_all_its_files(site):
    shop = site.shop
    (shop.folder("n1") / "notes.txt").write_text("mine")
    files, db = shop.data(FILES), shop.volume("db").key

    site.run(RENAME)

    expect_in_new_folder(site, files)
    assert not shop.folder("n1").exists()
    assert shop.volume("db").key == db
    assert (shop.folder("n1", NEW) / "notes.txt").read_text() == "mine"
    assert shop.running() == ["sound:1 on n1"]
    assert shop.write() & drive.read(shop.folder("n1", NEW) / "files")


def test_a_stopped_service_stays_stopped(site):
    site.run(f"{site.shop.compose} stop")
    files = site.shop.data(FILES)

    assert "These services are stopped: app" in site.run(RENAME)

    expect_in_new_folder(site, files)
    assert not site.shop.containers()


def test_the_services_start_again_if_the_rename_fails(site, monkeypatch):
    monkeypatch.setattr(project_rename, "rename", fail)
    files = site.shop.data(FILES)

    assert os.strerror(errno.EIO) in site.attempt(RENAME).failure

    site.wait(site.shop.running)
    assert files <= drive.read(site.shop.folder("n1") / "files")


def test_the_services_stay_stopped_if_a_step_after_the_rename_fails(site, monkeypatch):
    files = site.shop.data(FILES)

    with monkeypatch.context() as broken:
        broken.setattr(project_home, "write", fail)
        assert "the services are stopped" in site.attempt(RENAME).failure
    site.world.net.run(20.0)

    assert all(is_stopped(it) for it in site.shop.objects() if isinstance(it, Pod))
    assert not site.shop.folder("n1").exists()
    site.run(RENAME)
    expect_in_new_folder(site, files)


def test_the_services_stay_stopped_after_ctrl_c(site, monkeypatch):
    def interrupt(_):
        raise KeyboardInterrupt

    monkeypatch.setattr(project_home, "write", interrupt)

    assert "the move was interrupted" in site.attempt(RENAME).failure
    site.world.net.run(20.0)

    assert all(is_stopped(it) for it in site.shop.objects() if isinstance(it, Pod))


def test_no_service_runs_while_the_folder_is_renamed(site, monkeypatch):
    rename, running = project_rename.rename, []

    def watched(request):
        running.append(site.shop.containers())
        rename(request)

    monkeypatch.setattr(project_rename, "rename", watched)

    site.run(RENAME)

    assert running == [{}]


@pytest.fixture
def rename_by_hand(site):
    def rename():
        site.run(f"{site.shop.compose} stop")
        return site.shop.folder("n1").rename(site.shop.folder("n1", NEW))

    return rename


def test_a_folder_that_a_person_has_renamed_is_taken(site, rename_by_hand):
    files = drive.read(rename_by_hand() / "files")
    site.refuses(f"edgek compose -p shop -f {NEW}/compose.yaml up -d", "the folder of shop is")

    site.run(RENAME)

    expect_in_new_folder(site, files)


def test_a_renamed_folder_that_lacks_the_data_is_refused(site, rename_by_hand):
    new = rename_by_hand()
    (new / "files").rename(new / "kept")

    site.refuses(RENAME, "has no files in files")
    (new / "files").symlink_to("kept")
    site.refuses(RENAME, "leads through a symbolic link")


def test_the_folder_of_another_project_is_refused(site):
    move = f"edgek project move shop :{site.other.path} --yes"
    site.refuses(move, "shop-two")

    site.run(f"{site.shop.compose} stop")
    site.shop.folder("n1").rename(site.shop.folder("n1", NEW))
    site.refuses(move, "shop-two")


def test_a_file_that_would_mean_other_data_is_refused(site):
    file = site.shop.folder("n1") / "compose.yaml"

    file.write_text(COMPOSE_FILE.replace("./files", f"{site.shop.path}/files"))
    site.refuses(RENAME, "names the old path")
    file.write_text(COMPOSE_FILE.replace("./files", "../media"))
    site.refuses(f"edgek project move shop :{NEW}/deeper --yes", "would then mean")


def test_a_folder_that_another_project_also_mounts_is_copied(site):
    tool = manifests.daemon_set("tool")
    volumes = [{"name": "media", "hostPath": {"path": f"{site.shop.path}/media"}}]
    tool["spec"]["template"]["spec"] |= {"volumes": volumes, "nodeSelector": {"no": "host"}}
    site.world.operators.apply(site.world.agents[0], tool)
    files = site.shop.data(FILES)

    assert "because the project default also uses it" in site.run(RENAME)

    assert files <= site.shop.data(FILES)
    assert files <= drive.read(site.shop.folder("n1") / "files")


def test_into_an_existing_folder_the_data_is_copied_and_the_old_folder_is_kept(site):
    site.shop.folder("n1", NEW).mkdir()
    files = site.shop.data(FILES)

    assert "It is copied and not renamed" in site.run(RENAME)

    assert site.shop.directory(FILES) == site.shop.folder("n1", NEW) / "files"
    assert files <= site.shop.data(FILES)
    assert files <= drive.read(site.shop.folder("n1") / "files")
