"""What a restore says of the files that it changes, and of the backup that it starts."""

import shutil

import pytest

from edgek.controllers.access import project_rights
from edgek.errors import Forbidden, UnknownRoute
from edgek.server.volumes import file_changes
from edgek.util.classes import evolve
from tests.simulation.commands.site import COMPOSE_FILE
from tests.simulation.storage.tasks import Patched


def backups(site, project):
    history = site.read(f"edgek project history {project}")
    return [item for item in history["otherItems"] if item["store"] == "backup"]


def test_the_backup_after_a_restore_is_marked_for_other_projects_only(site):
    site.run(f"edgek project restore shop {site.point} --yes")
    site.wait(lambda: site.world.repository.points()[-1].is_extra())

    marks = [item.get("startedByRestoreOf") for item in backups(site, "shop-two")]
    assert marks == [None, ["shop"]]
    assert [item.get("startedByRestoreOf") for item in backups(site, "shop")] == [None, None]
    assert "after a restore of shop" in site.run("edgek project history shop-two")


@pytest.mark.parametrize("on", ["n1", "n2"])
def test_a_restore_counts_the_files_of_every_claim(site, on):
    site.shop.write()

    output = site.run(f"edgek project restore shop {site.point} --yes", on=on)

    assert "0 files will come back, 2 will change (db:writes, ...), and 0 will go." in output
    assert "0 files came back, 2 changed (db:writes, ...), and 0 went." in output


def test_the_files_of_a_backup_are_counted_after_the_fetch(site):
    site.shop.write()
    (backup,) = backups(site, "shop")
    command = f"edgek project restore shop {backup['name']}"
    assert "files" not in site.read(f"{command} --dry-run")
    assert site.read(f"{command} --yes")["files"]["changed"] == 2


def test_a_restore_that_changes_no_file_does_not_say_that_the_project_is_back(site):
    site.run(f"{site.shop.compose} stop")
    point = site.read("edgek project snapshot shop")["point"]["name"]

    output = site.run(f"edgek project restore shop {point} --yes")

    assert "No file of shop differed" in output
    assert "is back" not in output


def test_an_older_member_hinders_no_restore(site):
    async def unknown(*_):
        raise UnknownRoute()

    with Patched([(file_changes, "count_here", unknown)]):
        output = site.run(f"edgek project restore shop {site.point} --yes", on="n2")
    assert "shop is back at" in output
    assert "came back" not in output


def test_an_equal_file_leads_to_the_next_older_point_in_which_it_differs(site):
    site.shop.write()
    site.run(f"{site.shop.compose} stop")
    *_, point = (site.read("edgek project snapshot shop")["point"]["name"] for _ in range(2))

    output = site.changes_nothing(f"edgek project restore shop {point} --file db:writes --yes")

    assert "equals the present one" in output
    assert "is back" not in output
    assert (
        f"edgek project restore shop backup-{site.world.repository.points()[0].saved.id} " in output
    )


def test_an_equal_compose_file_is_left_alone(site):
    output = site.changes_nothing(f"edgek project restore shop {site.point} --file compose.yaml")

    assert "No older good point has another version" in output
    assert not list(site.shop.folder("n1").glob("*.replaced-*"))


def test_an_older_compose_file_is_told_apart_by_its_content(site):
    site.up(f"{COMPOSE_FILE}# edited\n")
    point = site.read("edgek project snapshot shop")["point"]["name"]

    output = site.changes_nothing(f"edgek project restore shop {point} --file compose.yaml")

    assert "It differs in the point of" in output


def test_a_project_that_is_back_from_its_backup_has_that_backup(site):
    site.run("edgek project remove shop --yes")
    shutil.rmtree(site.shop.folder("n1"))
    (backup,) = backups(site, "shop")
    site.run(f"edgek project restore shop {backup['name']} --surviving replace --yes")
    containers = site.shop.containers()

    site.run(f"{site.shop.compose} up -d")

    (item,) = site.read("edgek project list -n shop")["items"]
    assert item["lastBackup"]
    assert site.shop.containers() == containers


def test_a_client_that_may_not_read_the_files_gets_only_their_count(site):
    def refuse(*_):
        raise Forbidden("it may not read them")

    async def as_user(context, *arguments):
        return await count_here(evolve(context, rights=object()), *arguments)

    count_here = file_changes.count_here
    site.shop.write()
    with Patched(
        [(project_rights, "require_claim", refuse), (file_changes, "count_here", as_user)]
    ):
        files = site.read(f"edgek project restore shop {site.point} --yes")["files"]
    assert files == {"back": 0, "changed": 2, "gone": 0, "first": {}}


def test_an_equal_file_at_a_time_changes_nothing_and_names_the_next_older_version(site):
    def point():
        site.world.net.run(2.0)
        return site.read("edgek project snapshot shop")["point"]["name"]

    site.shop.write()
    oldest = point()
    site.shop.write()
    differing = point()
    site.shop.write()
    site.run(f"{site.shop.compose} stop")
    equal = point(), point()

    output = site.changes_nothing("edgek project restore shop --at now --file db:writes --yes")

    assert "equals the present one" in output
    assert f"edgek project restore shop {differing} --file db:writes" in output
    assert not any(name in output for name in (oldest, *equal))
