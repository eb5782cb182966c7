"""The README's steps for a Compose project, typed as printed by an owner who has sudo.

The tests share their hosts, and each can also run alone.
"""

from __future__ import annotations

import hashlib
import random
import shutil

import pytest

from tests.installed import environments
from tests.installed.host import PATIENCE_S, Host
from tests.installed.reader import on_a_terminal
from tests.installed.tours import OWNER, Step, tours
from tests.support.polling import until, until_equal

START, UPGRADE, UNDO, PROTECT, MISTAKE, LOSS, REPLICAS = range(1, 8)  # the README's numbers
DATA = "/home/pi/notes/data"
KIT = "/home/pi/edgek-kit-offsite.txt"
NOTES = "Buy milk.\n"
PHOTO = random.Random(0).randbytes(1 << 20)

needs_restic = pytest.mark.skipif(not shutil.which("restic"), reason="needs restic")


def steps(number: int) -> list[Step]:
    return [step for step in tours()[OWNER] if step.number == number]


def follow(host: Host, number: int) -> None:
    for step in steps(number):
        on_a_terminal(host, step)


def new_host(boot, name: str, options: str, token: str = "") -> Host:
    host = boot(name)
    host.run("useradd -m -s /bin/bash pi; chmod 700 /home/pi")
    host.run("echo 'pi ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/pi")
    if restic := shutil.which("restic"):
        shutil.copy(restic, host.path("/usr/bin/restic"))
    environments.install(host, options, token)
    return host


def start_the_project(host: Host) -> None:
    follow(host, START)
    host.path(f"{DATA}/photo").write_bytes(PHOTO)
    host.settle()
    assert_has_the_notes(host)


def page(host: Host) -> str:
    return host.attempt("curl -m 5 localhost:8080").stdout


def assert_has_the_notes(host: Host, notes: str = NOTES) -> None:
    """The files are in the owner's folder, and the project's port serves them."""
    assert host.path(f"{DATA}/index.html").read_text() == notes
    assert host.path(f"{DATA}/photo").read_bytes() == PHOTO
    until_equal(lambda: page(host), notes, PATIENCE_S)
    served = host.run("curl -fsS -m 30 localhost:8080/photo | sha256sum")
    assert served.split()[0] == hashlib.sha256(PHOTO).hexdigest()


def running_version(host: Host) -> str:
    return host.run("edgek compose -p notes exec -T web sh -c 'echo $VERSION'").strip()


@pytest.fixture(scope="module")
def first(boot) -> Host:
    host = new_host(boot, "first", "--sample")
    start_the_project(host)
    return host


@pytest.fixture(scope="module")
def cellar(boot) -> Host:
    return new_host(boot, "cellar", "--sample")


def test_every_step_has_a_story():
    assert {step.number for step in tours()[OWNER]} == set(range(START, REPLICAS + 1))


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


@pytest.mark.story("failover and back")
@needs_restic
def test_the_project_goes_on_from_its_replica_and_moves_back(cellar, boot):
    if not cellar.exists(DATA):  # Otherwise the kit has brought it here.
        start_the_project(cellar)
    attic = new_host(boot, "attic", "--join -", cellar.run("edgek token create"))
    hosts = {"cellar": cellar, "attic": attic}
    protecting, failing_over = steps(REPLICAS)
    on_a_terminal(hosts[protecting.prompt], protecting)

    cellar.sync()
    cellar.cut_power()
    until_equal(lambda: attic.members()["cellar"], "dead", PATIENCE_S)
    on_a_terminal(hosts[failing_over.prompt], failing_over)
    assert_has_the_notes(attic)
    attic.run("edgek compose -p notes exec -T web sh -c 'echo Buy bread. >> /www/index.html'")

    cellar.boot()
    back = "edgek project move --back cellar"
    until(lambda: back in cellar.attempt("edgek status").stdout, "status names it", PATIENCE_S)
    assert page(cellar) != NOTES, "the old data is served"
    on_a_terminal(cellar, Step("", f"sudo {back}"))
    assert_has_the_notes(cellar, f"{NOTES}Buy bread.\n")
    on_a_terminal(cellar, Step("", "sudo edgek project dismiss notes"))
    cellar.settle()
    assert [pod["spec"]["nodeName"] for pod in cellar.get("pods -n notes")["items"]] == ["cellar"]
