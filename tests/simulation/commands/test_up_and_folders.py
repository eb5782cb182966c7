"""`compose up` after the project's data has left its place."""

import shutil

import pytest

from edgek.cli.console import Terminal
from tests.simulation.commands.site import COMPOSE_FILE

STARTED_EMPTY = "was missing, so `up` started it empty"
RENAMED = COMPOSE_FILE.replace(" db:", " new:")


@pytest.fixture(autouse=True)
def _questions_are_seen(monkeypatch):
    monkeypatch.setattr(Terminal, "is_live", Terminal.can_ask)


def yes(*_):
    return "y"


def no(*_):
    return "n"


def status(site):
    return " ".join(site.attempt("edgek status").output.split())


def remove_folder(site):
    site.run(f"{site.shop.compose} down")
    folder = site.shop.folder("n1") / "files"
    shutil.move(folder, folder.with_name("files.old"))
    return folder


def test_a_script_starts_a_missing_folder_empty_and_status_says_so(site):
    remove_folder(site)
    site.run(f"{site.shop.compose} up -d")
    site.wait(lambda: STARTED_EMPTY in status(site))
    site.run("edgek project dismiss shop")
    assert STARTED_EMPTY not in status(site)


def test_a_terminal_is_asked_about_a_missing_folder_and_its_yes_is_final(site):
    folder = remove_folder(site)
    site.refuses(f"{site.shop.compose} up -d", "nothing was started", answer=no)
    assert not folder.exists()
    site.run(f"{site.shop.compose} up -d", answer=yes)
    site.world.net.run(70.0)
    assert folder.is_dir()
    assert "empty" not in status(site)


def test_a_terminal_is_asked_before_a_mount_leaves_its_claim(site):
    (site.shop.folder("n1") / "compose.yaml").write_text(RENAMED)
    site.refuses(f"{site.shop.compose} up -d", "nothing was started", answer=no)
    result = site.attempt(f"{site.shop.compose} up -d", answer=yes)
    assert "leaves its data in the volume db" in result.notes
    assert not result.failure
    assert "taken its place" not in status(site)


def test_a_script_is_warned_when_a_mount_leaves_its_claim(site):
    site.up(RENAMED)
    assert "taken its place" in status(site)
