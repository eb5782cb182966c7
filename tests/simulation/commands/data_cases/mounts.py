"""Changes that would start a service without its data."""

import os
import shutil

from tests.simulation.commands.data_cases import source
from tests.simulation.commands.data_cases.case import Situation, case
from tests.simulation.commands.site import COMPOSE_FILE, FILES
from tests.simulation.storage import drive

EMPTY, WITHOUT, THERE = "start empty", "without that data", "the data there"
RENAMED = COMPOSE_FILE.replace(" db:", " new:")


def _mounted(site):
    """Return the claims of the running service."""
    site.wait(site.shop.running)
    (box,) = site.shop.containers()
    return set(box.pod.claim_names())


def _missing(site, ending, command):
    """./files has been moved away while nothing ran."""
    shop = site.shop
    site.run(f"{shop.compose} {ending}")
    had, folder = shop.data(FILES), shop.folder("n1") / "files"
    away = folder.rename(folder.with_name("files.old"))

    def starts_empty():
        if command.endswith("create"):
            site.run(f"{shop.compose} start")
        assert FILES in _mounted(site)
        assert not had & shop.data(FILES)
        assert had <= set(drive.read(away))

    return Situation(command, {EMPTY: starts_empty})


@case("compose up", EMPTY)
def up_on_a_missing_folder(site):
    return _missing(site, "down", f"{site.shop.compose} up -d")


@case("compose create", EMPTY)
def create_on_a_missing_folder(site):
    return _missing(site, "down", f"{site.shop.compose} create")


@case("compose start", EMPTY)
def start_on_a_missing_folder(site):
    return _missing(site, "stop", f"{site.shop.compose} start")


@case("start", EMPTY)
def plain_start_on_a_missing_folder(site):
    return _missing(site, "stop", "edgek start -n shop --all")


@case("apply", EMPTY)
def apply_on_a_missing_folder(site):
    return _missing(site, "down", f"edgek apply -f {site.shop.path}")


def _edited(site, command, text=RENAMED, old="db", new="new"):
    """The file gives the service the claim `new` in place of `old`."""
    shop = site.shop
    had = shop.data(old)
    (shop.folder("n1") / "compose.yaml").write_text(text)

    def goes_on_without():
        site.wait(lambda: any(new in box.pod.claim_names() for box in shop.containers()))
        assert old not in _mounted(site)
        assert not had & shop.data(new)
        assert had <= shop.data(old)

    return Situation(command, {WITHOUT: goes_on_without}, "", lambda: source.deliver(site, text))


@case("compose up", WITHOUT, has_source=True)
def up_with_a_renamed_volume(site):
    return _edited(site, f"{site.shop.compose} up -d")


@case("compose up", WITHOUT, has_source=True)
def up_with_a_volume_in_place_of_the_folder(site):
    text = COMPOSE_FILE.replace("./files:", "new:") + "  new:\n"
    return _edited(site, f"{site.shop.compose} up -d", text, FILES)


@case("compose up", WITHOUT, has_source=True)
def up_with_another_volume_at_another_path(site):
    return _edited(site, f"{site.shop.compose} up -d", RENAMED.replace(":/db", ":/db/18"))


@case("compose up", WITHOUT)
def up_with_the_service_and_its_volume_renamed(site):
    command = f"{site.shop.compose} up -d --remove-orphans"
    return _edited(site, command, RENAMED.replace(" app:", " web:"))


@case("apply", WITHOUT)
def apply_with_a_renamed_volume(site):
    return _edited(site, f"edgek apply -f {site.shop.path}")


@case("compose up", WITHOUT)
def up_with_another_folder_after_down(site):
    site.run(f"{site.shop.compose} down")
    text = COMPOSE_FILE.replace("./files", "./other")
    return _edited(site, f"{site.shop.compose} up -d", text, FILES, "folder-other")


@case("compose up", THERE)
def up_on_a_folder_that_has_become_a_link(site):
    shop = site.shop
    site.run(f"{shop.compose} down")
    had, folder = shop.data(FILES), shop.folder("n1") / "files"
    target = folder.parent.parent / "ssd/files"
    target.parent.mkdir()
    shutil.move(folder, target)
    folder.symlink_to(os.path.relpath(target, folder.parent))

    def follows():
        assert FILES in _mounted(site)
        assert shop.directory(FILES) == target
        assert had <= shop.data(FILES)

    return Situation(f"{shop.compose} up -d", {THERE: follows})
