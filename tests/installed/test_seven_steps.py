"""The seven steps of docs/compose.md, typed as printed by an owner who has sudo.

The tests share their hosts, and each can also run alone.
"""

from __future__ import annotations

import pytest

from tests.installed.harness.host import PATIENCE_S, Host
from tests.installed.harness.reader import TIMEOUT_S, on_a_terminal, try_on_a_terminal
from tests.installed.harness.seven_steps import (
    DATA,
    KIT,
    LOSS,
    MISTAKE,
    NOTES,
    PROTECT,
    REPLICAS,
    START,
    UNDO,
    UPGRADE,
    assert_has_the_notes,
    follow,
    needs_restic,
    new_host,
    page,
    running_version,
    start_the_project,
    steps,
)
from tests.installed.harness.tours import SEVEN_STEPS, Step, tours
from tests.support.polling import until, until_equal


@pytest.fixture(scope="module")
def first(boot) -> Host:
    host = new_host(boot, "first", "--sample")
    start_the_project(host)
    return host


@pytest.fixture(scope="module")
def cellar(boot) -> Host:
    return new_host(boot, "cellar", "--sample")


def test_every_step_has_a_story():
    assert {step.number for step in tours()[SEVEN_STEPS]} == set(range(START, REPLICAS + 1))


@pytest.mark.story("upgrade and undo")
def test_a_damaging_upgrade_is_undone_with_its_data(first):
    old_version = running_version(first)
    follow(first, UPGRADE)
    assert running_version(first) == "2" != old_version
    assert "overwritten" in first.path(f"{DATA}/index.html").read_text()

    restoring, editing = steps(UNDO)
    on_a_terminal(first, restoring)
    assert_has_the_notes(first)
    assert running_version(first) == old_version
    on_a_terminal(first, editing)
    first.settle()
    assert_has_the_notes(first)


@pytest.mark.story("protect and the kit")
@needs_restic
def test_a_backup_mends_a_mistake_and_the_kit_replaces_a_lost_host(first, cellar):
    follow(first, PROTECT)
    follow(first, MISTAKE)
    first.settle()
    assert_has_the_notes(first)
    saved = first.run(f"tar -cP /mnt/backups {KIT} | base64")
    first.down()

    cellar.run("base64 -d | tar -xP", saved)
    follow(cellar, LOSS)
    assert_has_the_notes(cellar)
    cellar.settle()


def photos_in(spare: Host) -> set[str]:
    """Return the inodes of the photo in the replica, once that is only in the project's folder."""
    if spare.run("ls /var/lib/edgek/volumes/.edgek/copies"):
        return set()
    copies = "/home/pi/notes/.edgek-snapshots/replicas/.edgek/copies"
    return set(spare.attempt(f"stat -c %i {copies}/*/*/data/photo").stdout.split())


@pytest.mark.story("failover and back")
@needs_restic
def test_the_project_goes_on_from_its_replica_and_moves_back(cellar, boot):
    if not cellar.exists(DATA):  # Otherwise the kit has brought it here.
        start_the_project(cellar)
    attic = new_host(boot, "attic", "--join -", cellar.run("edgek token create"))
    hosts = {"cellar": cellar, "attic": attic}
    protecting, failing_over = steps(REPLICAS)
    on_a_terminal(hosts[protecting.prompt], protecting)
    on_a_terminal(attic, protecting)  # It prepares the folder there, since these hosts lack ssh.
    until(lambda: photos_in(attic), "the replica in its folder", PATIENCE_S)
    (inode,) = photos_in(attic)

    cellar.sync()
    cellar.cut_power()
    until_equal(lambda: attic.members()["cellar"], "dead", PATIENCE_S)
    on_a_terminal(hosts[failing_over.prompt], failing_over)
    assert_has_the_notes(attic)
    assert attic.run(f"stat -c %i {DATA}/photo").split() == [inode], "it was copied"
    attic.run("edgek compose -p notes exec -T web sh -c 'echo Buy bread. >> /www/index.html'")

    cellar.boot()
    back = "edgek project move --back cellar"
    until(lambda: back in cellar.attempt("edgek status").stdout, "status names it", PATIENCE_S)
    assert page(cellar) != NOTES, "the old data is served"
    moved = try_on_a_terminal(cellar, Step("", f"sudo {back}"), TIMEOUT_S)
    assert moved.returncode == 0
    assert "host revoke" not in moved.stdout, "the grant on attic holds the replica"
    assert_has_the_notes(cellar, f"{NOTES}Buy bread.\n")
    on_a_terminal(cellar, Step("", "sudo edgek project dismiss notes"))
    cellar.settle()
    assert [pod["spec"]["nodeName"] for pod in cellar.get("pods -n notes")["items"]] == ["cellar"]
