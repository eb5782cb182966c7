"""`compose up` after the project's data has left its place."""

import os
import re
import shutil

import pytest

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import Conflict
from edgek.server.native.recovery import project_move
from tests.simulation.commands.project import Project
from tests.simulation.commands.site import COMPOSE_FILE, FILES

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


def test_a_terminal_is_asked_about_a_missing_folder_and_its_yes_is_final(site):
    folder = remove_folder(site)
    site.refuses(f"{site.shop.compose} up -d", "nothing was changed", answer=no)
    assert not folder.exists()
    site.run(f"{site.shop.compose} up -d", answer=yes)
    site.world.net.run(70.0)
    assert folder.is_dir()
    assert "empty" not in status(site)


def test_a_new_folder_is_created_unless_the_mount_forbids_it(site):
    entry = "{type: bind, source: ./new, target: /new, bind: {create_host_path: false}}"
    strict = COMPOSE_FILE.replace("- db:/db", f"- db:/db\n      - {entry}")
    (site.shop.folder("n1") / "compose.yaml").write_text(strict)
    for command in (f"{site.shop.compose} up -d", f"edgek apply -f {site.shop.path}"):
        site.refuses(command, "new is missing, and its mount has `create_host_path", answer=yes)
    assert not (site.shop.folder("n1") / "new").exists()
    site.up(strict.replace(", bind: {create_host_path: false}", ""))
    assert (site.shop.folder("n1") / "new").is_dir()


def test_a_folder_that_no_service_has_run_on_is_not_missing(site):
    site.run(f"{site.shop.compose} down")
    site.up(COMPOSE_FILE.replace("- db:/db", "- db:/db\n      - ./new:/new"), "--no-start")
    site.run(f"{site.shop.compose} start")
    assert (site.shop.folder("n1") / "new").is_dir()


@pytest.mark.parametrize("verb", ["up -d --force-recreate", "restart", "run --rm app"])
def test_a_service_that_has_the_missing_folder_open_is_not_stopped(site, verb):
    folder = site.shop.folder("n1") / "files"
    folder.rename(away := folder.with_name("files.old"))
    running = site.shop.containers()
    assert "still has the old folder open" in advised(site, f"{site.shop.compose} {verb}")
    assert site.shop.containers() == running
    away.rename(folder)


def test_leaving_a_claim_draws_no_warning_once_it_is_chosen(site):
    (site.shop.folder("n1") / "compose.yaml").write_text(RENAMED)
    result = site.attempt(f"{site.shop.compose} up -d", answer=yes)
    assert "leaves its data in the volume db" in result.notes
    assert not result.failure
    assert "taken its place" not in status(site)


def test_the_flag_accepts_only_the_switch_that_it_names(site):
    (site.shop.folder("n1") / "compose.yaml").write_text(RENAMED)
    for switch in ("db=other", "new=db", "db"):
        site.refuses(f"{site.shop.compose} up -d --switch-data {switch}", "--switch-data db=new")


def test_a_host_path_in_place_of_a_claim_is_asked_about_and_so_is_the_way_back(site):
    path = "/srv/shop-db"
    site.run(f"{site.shop.compose} stop")  # Simulated pods cannot mount a host path.
    (site.shop.folder("n1") / "compose.yaml").write_text(COMPOSE_FILE.replace("db:/", f"{path}:/"))
    site.refuses(f"{site.shop.compose} create", f"/db becomes {path}")
    site.run(f"{site.shop.compose} create --switch-data db={path}")
    (site.shop.folder("n1") / "compose.yaml").write_text(COMPOSE_FILE)
    site.refuses(f"{site.shop.compose} up -d", f"app leaves its data in {path}")


def test_one_question_covers_a_missing_folder_and_a_renamed_volume(site):
    folder, answers = remove_folder(site), []
    (site.shop.folder("n1") / "compose.yaml").write_text(RENAMED)
    site.refuses(f"{site.shop.compose} up -d", "nothing was changed", answer=no)
    assert not folder.exists()
    site.run(f"{site.shop.compose} up -d", answer=lambda: answers.append(1) or "y")
    assert (len(answers), site.shop.running()) == (1, ["sound:1 on n1"])


def test_apply_goes_on_with_the_other_projects(site):
    shop, third = site.shop, f"{site.shop.path}-three"
    shop.folder("n1", third).mkdir()
    (shop.folder("n1", third) / "compose.yaml").write_text("services: {app: {image: 'sound:1'}}")
    (shop.folder("n1") / "compose.yaml").write_text(RENAMED)
    before = shop.state()
    result = site.attempt(f"edgek apply -f {shop.path} -f {third} --prune")
    assert "project shop: nothing was changed: app leaves its data" in result.failure
    shop.expect_as(before, "after the apply of both")
    assert Project(site.world, "shop-three").names("Deployment") == ["app"]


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
    site.refuses(f"{shop.compose} up -d --yes", "nothing was changed", answer=yes)
    site.refuses(f"edgek apply -f {shop.path}", "compose -p shop up -d --switch-data", answer=yes)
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
