"""`compose up` after the project's data has left its place."""

import os
import re
import shutil

import pytest

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import Conflict
from edgek.server.native import project_move
from tests.simulation.commands.site import COMPOSE_FILE, FILES

STARTED_EMPTY = "was missing, so `up` started it empty"
REPLACED = "`up` has given app other files in its place"
RENAMED = COMPOSE_FILE.replace(" db:", " new:")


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


@pytest.mark.parametrize("edited", [RENAMED, COMPOSE_FILE.replace("./files", "./other")])
def test_a_mount_that_is_edited_after_down_is_asked_about(site, edited):
    site.run(f"{site.shop.compose} down")
    (site.shop.folder("n1") / "compose.yaml").write_text(edited)
    site.refuses(f"{site.shop.compose} up -d", "nothing was started", answer=no)
    site.up(edited)
    assert REPLACED in status(site)
    site.run("edgek project dismiss shop")
    assert REPLACED not in status(site)


def test_status_tells_of_a_host_path_in_place_of_a_claim_until_it_is_put_back(site):
    site.run(f"{site.shop.compose} stop")  # Simulated pods cannot mount a host path.
    site.up(COMPOSE_FILE.replace("db:/db", f"{site.shop.path}-db:/db"), "--no-start")
    assert REPLACED in status(site)
    site.up(COMPOSE_FILE)
    site.run(f"{site.shop.compose} down")
    assert REPLACED not in status(site)
    site.run(f"{site.shop.compose} up -d", answer=no)


def advised(site, command):
    """Return the advice of a command that must be refused."""
    result = site.attempt(command)
    assert result.failure, result
    return " ".join(f"{result.failure} {result.notes}".split())


@pytest.mark.parametrize("verb", ["up -d", "stop"])
def test_the_advice_for_a_copied_folder_works(site, verb):
    shop, copy = site.shop, f"{site.shop.path}-copies/shop"
    (shop.folder("n1", copy) / "files").mkdir(parents=True)
    shutil.copy(shop.folder("n1") / "compose.yaml", shop.folder("n1", copy))
    in_copy = f"edgek compose -f {copy}/compose.yaml {verb}"
    advice = advised(site, in_copy)
    assert "compose -p" not in advice
    (home,) = re.findall(r"run the command in (\S+);", advice)
    site.run(f"edgek compose -f {home}/compose.yaml {verb}")
    (setting,) = re.findall(r"put another (\w+) in \.env", advice)
    (shop.folder("n1", copy) / ".env").write_text(f"{setting}=copy\n")
    before = shop.state()
    site.run(in_copy)
    shop.expect_as(before, "after the command in the copy")


@pytest.mark.parametrize("way", [shutil.copytree, shutil.move], ids=["copied", "moved"])
def test_the_advised_move_makes_a_folder_below_another_parent_the_projects(site, way):
    shop, new = site.shop, f"{site.shop.path}-renamed/shop"
    site.run(f"{shop.compose} stop")
    before = shop.data(FILES)
    shop.folder("n1", new).parent.mkdir()
    way(shop.folder("n1"), shop.folder("n1", new))
    up = f"edgek compose -f {new}/compose.yaml up -d"
    (move,) = re.findall("`(edgek project move [^`]+)`", advised(site, up))
    if way is shutil.copytree:  # The copy's data may be older, so the move does not take it.
        (files,) = re.findall(
            r"(\S+) on n1 holds other files .* move them away", advised(site, move)
        )
        shutil.rmtree(shop.folder("n1", files))
    site.run(move, answer=yes)
    site.run(up)
    assert shop.directory(FILES) == shop.folder("n1", new) / "files"
    assert before <= shop.data(FILES)


def move_and_link(site):
    site.run(f"{site.shop.compose} down")
    folder = site.shop.folder("n1") / "files"
    target = folder.parent.parent / "ssd/files"
    target.parent.mkdir()
    shutil.move(folder, target)
    folder.symlink_to(os.path.relpath(target, folder.parent))
    return target


def test_a_folder_that_has_become_a_link_is_followed_after_one_question(site):
    shop, questions = site.shop, []
    before = shop.data(FILES)
    target = move_and_link(site)
    site.refuses(f"{shop.compose} up -d --yes", "nothing was changed", answer=no)
    site.run(f"{shop.compose} up -d", answer=lambda: questions.append(1) or "y")
    assert len(questions) == 1
    assert shop.directory(FILES) == target
    assert before <= shop.data(FILES)
    assert "arning" not in site.attempt(f"{shop.compose} up -d", answer=no).notes
    newest = shop.write()
    site.world.net.run(400.0)  # Replicas are made every five minutes.
    assert newest <= shop.kept_in("/replica-")
    assert "/project/shop on n1" in site.run("edgek project move shop n2 --dry-run")
    site.run(f"edgek project restore shop {site.point} --yes")
    assert shop.directory(FILES) == target
    assert not newest & shop.data()


def test_a_link_is_followed_although_its_grant_changes_the_volume(site, monkeypatch):
    real, stale = project_move.commit, [Conflict("it changed since it was read")]

    async def commit(context, writes):
        if stale:
            claim = next(iter(context.cache.snapshot.list(PersistentVolumeClaim, "shop")))
            await real(context, edit(claim, with_annotations(claim, {"changed": "meanwhile"})))
            raise stale.pop()
        await real(context, writes)

    monkeypatch.setattr(project_move, "commit", commit)
    target = move_and_link(site)
    site.run(f"{site.shop.compose} up -d", answer=yes)
    assert not stale
    assert site.shop.directory(FILES) == target

    (site.shop.folder("n1") / "files").unlink()
    assert "put the link back" in site.attempt(f"{site.shop.compose} up -d").notes


def test_a_link_that_a_service_may_have_made_is_not_offered(site):
    site.up(COMPOSE_FILE.replace("- db:/db", "- db:/db\n      - .:/all"), "--yes")
    move_and_link(site)
    site.refuses(f"{site.shop.compose} up -d", "a service may have made", answer=yes)
