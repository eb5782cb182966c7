"""`edgek node failover`, `project move --back` and `volume recover`, after the loss of n1."""

import re
from unittest.mock import patch

import pytest

from edgek.cluster.replication.backlog import Backlog, Behind
from edgek.storage.replicas.sender import Sender
from tests.simulation.commands.site import COMPOSE_FILE, FILES
from tests.simulation.storage import drive

FAILOVER, BACK = "edgek node failover n1 --yes", "edgek project move --back n1 --yes"


@pytest.fixture
def host_of_other():
    return "n2"


def lose_host(site):
    """Return the writes that the replicas have, and the later ones."""
    lost = site.shop.write()
    saved = site.shop.kept_in("/replica-")
    site.switch_off("n1")
    return saved, lost


def test_a_project_fails_over_and_moves_back_and_no_write_is_gone(site):
    shop = site.shop
    site.refuses(FAILOVER, "n1", on="n2")
    saved, lost = lose_host(site)
    site.refuses("edgek node failover n1", "--yes")
    site.changes_nothing(f"{FAILOVER} --dry-run")

    site.run(FAILOVER)

    (host,) = shop.containers().values()
    assert saved <= shop.data()
    assert not lost & shop.data()
    assert shop.directory(FILES) == shop.folder(host) / "files"
    assert (shop.folder(host) / "compose.yaml").read_text() == COMPOSE_FILE
    site.refuses(BACK, "n1 has not returned")
    site.switch_on("n1")
    newest = shop.write()
    site.refuses("edgek project move --back n1", "there is no terminal to ask")
    site.changes_nothing(f"{BACK} --dry-run")

    site.run(BACK)

    assert shop.running() == ["sound:1 on n1"]
    assert saved | newest <= shop.data()
    assert shop.directory(FILES) == shop.folder("n1") / "files"
    assert lost <= shop.kept_in("n1/state/volumes/")


def test_status_names_the_move_back_only_once_the_returned_host_has_caught_up(site):
    def is_advised():
        return "move --back n1" in site.attempt("edgek status -o json", on="n1").output

    def behind(backlog):
        return Behind.REPLAYING if backlog is agent.exchange.backlog else None

    lose_host(site)
    site.run(FAILOVER)
    site.switch_on("n1")
    agent = site.world.machines["n1"].agent

    with patch.object(Backlog, "behind", property(behind)):
        site.wait(lambda: agent.snapshot.presence.behind)
        site.refuses(BACK, "this host is still catching up", on="n1")
        assert not is_advised()

    site.wait(lambda: not agent.snapshot.presence.behind)
    assert is_advised()
    site.run(BACK, on="n1")


def test_a_failover_overwrites_no_other_files_and_a_removal_keeps_the_folders_data(site):
    shop = site.shop
    for host in ("n2", "n3"):
        (shop.folder(host) / "files").mkdir(parents=True)
        (shop.folder(host) / "files" / "letter").write_text("theirs")
    lose_host(site)

    assert "holds other files" in site.run(FAILOVER)

    volume = shop.volume(FILES)
    assert volume.is_provisioned()
    assert [file.name for file in (shop.folder(volume.node()) / "files").iterdir()] == ["letter"]
    site.switch_on("n1")
    site.run("edgek project dismiss shop")
    shop.write()
    newest, directory, db = shop.data(FILES), shop.directory(FILES), shop.data("db")

    output = site.run("edgek project remove shop --yes")

    assert newest <= drive.read(directory)
    assert f"the newest data of {FILES}" in output
    assert db <= shop.kept_in("/trash/")


def test_a_project_that_is_down_is_not_removed_while_the_host_of_its_data_is_away(site):
    site.run(f"{site.shop.compose} down")
    site.switch_off("n1")

    site.refuses("edgek project remove shop --yes", "n1 has data or services of shop")


def test_a_replica_is_promoted_only_with_force_and_the_old_volume_is_kept(site):
    shop, old = site.shop, site.shop.directory("db")
    saved, lost = lose_host(site)
    db = drive.read(old)
    site.refuses("edgek volume recover db --from replica -n shop", "--force")

    site.run("edgek volume recover db --from replica -n shop --force")
    site.switch_on("n1")

    assert shop.data("db") == db & saved
    assert db & lost
    assert db <= drive.read(old)


def test_recover_and_status_advise_the_same_move(site):
    def advised(text):
        return set(re.findall(r"edgek project move shop (n\d)", text))

    lose_host(site)

    said = site.run(f"edgek volume recover {FILES} --from replica -n shop --force")

    status = "edgek status -o json"
    assert advised(said) == {site.shop.volume(FILES).node()}
    site.run("edgek project dismiss shop")
    assert advised(site.attempt(status).output) == advised(said)
    site.switch_on("n1")
    site.run("edgek project dismiss shop")
    assert advised(site.attempt(status).output) == {"n1"}


def test_force_does_not_replace_the_intact_volume_of_a_host_that_answers(site):
    command = "edgek volume recover db --from replica -n shop --force"
    site.refuses(command, "add --yes")
    assert "`edgek volume move shop/db n" in site.attempt(command).notes


def test_a_replica_from_before_a_restore_needs_force_also_if_the_volumes_host_answers(site):
    shop = site.shop
    saved = shop.data("db") & shop.kept_in("/replica-")
    with patch.object(Sender, "_is_held", return_value=True):  # No pass follows the restore.
        site.run(f"edgek project restore shop {site.point} --yes")
        assert not saved <= shop.data("db")
        command = "edgek volume recover db --from replica -n shop --yes"
        site.refuses(command, f"before the project went back to {site.point}")

        site.run(f"{command} --force")

    assert saved <= shop.data("db")


def test_a_lost_project_comes_back_from_its_backup_only_with_force(site):
    shop, saved = site.shop, site.shop.kept_in("repository/")
    lost = shop.write()
    site.switch_off("n1")
    history = site.read("edgek project history shop")
    (backup,) = (item["name"] for item in history["otherItems"] if item["store"] == "backup")
    command = f"edgek project restore shop {backup}"
    site.refuses(f"{command} --yes", "n1 may still run shop")
    site.refuses(command, "nothing was changed", answer=lambda: "n")

    site.run(f"{command} --yes --force")

    assert shop.running() == ["sound:1 on n2"]
    assert saved <= shop.data()
    assert shop.directory(FILES) == shop.folder("n2") / "files"
    site.switch_on("n1")
    assert lost <= shop.kept_in("n1/")
    assert not lost & shop.data()
