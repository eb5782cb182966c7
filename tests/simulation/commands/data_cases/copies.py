"""Commands that could take more than one copy, or a damaged one."""

from functools import partial

import pytest

from tests.simulation.commands import accidents
from tests.simulation.commands.data_cases.case import Situation, case
from tests.simulation.commands.new_machine import installed_machine
from tests.simulation.commands.site import FILES
from tests.simulation.storage import drive

NOW = "edgek project restore shop --at now"
DAMAGED = "this damaged copy"


def has(site, writes, but=frozenset()):
    """The project runs with these writes, and without the others."""
    site.wait(site.shop.running)
    assert writes
    assert writes <= site.shop.data()
    assert not but & site.shop.data()


def backed_up(site):
    return site.shop.kept_in("repository/")


def replace_n1(site):
    """Switch n1 off, and return the command. A test's process ends with the test."""
    new = installed_machine(site, pytest.MonkeyPatch())
    site.switch_off("n1")
    return f"edgek node add pi@{new.place} --replace n1"


def emptied_or_whole(site, removed, newest="the newest copy"):
    return {
        newest: partial(has, site, backed_up(site) & site.shop.data(FILES), but=removed),
        "the last good copy": partial(has, site, removed),
    }


# --- a replica that has followed a mistake -------------------------------------------------------


@case("project restore", "the replica", "the older copy")
def replica_with_the_mistake(site):
    mistake = accidents.replicated_write(site)
    outcomes = {
        "the replica": partial(has, site, mistake),
        "the older copy": partial(has, site, backed_up(site), but=mistake),
    }
    return Situation(NOW, outcomes)


@case("project restore", "the replica", "the older copy")
def replica_with_the_mistake_in_one_file(site):
    mistake = accidents.replicated_write(site) & site.shop.data("db")
    later = site.shop.write() & site.shop.data("db")
    outcomes = {
        "the replica": partial(has, site, mistake, but=later),
        "the older copy": partial(has, site, backed_up(site), but=mistake),
    }
    return Situation(f"{NOW} --file db:{drive.CONTENT}", outcomes)


# --- a removed project that has left newer data --------------------------------------------------


@case("project restore", "take the backup", "from the trash")
def newer_data_in_the_trash(site):
    later = accidents.replicated_write(site)
    site.run("edgek project remove shop --yes")
    accidents.move_folder_away(site)
    outcomes = {
        "take the backup": partial(has, site, backed_up(site), but=later),
        "from the trash": partial(has, site, later),
    }
    return Situation(NOW, outcomes)


@case("project restore", "from its files")
def newer_data_in_the_folder(site):
    later = accidents.replicated_write(site) | site.shop.write()
    site.run("edgek project remove shop --yes")
    return Situation(NOW, {"from its files": partial(has, site, later)})


@case("volume undelete", "take a snapshot")
def only_a_snapshot_in_the_trash(site):
    saved = site.shop.data("db") & site.shop.kept_in(site.point)
    site.run("edgek project remove shop --yes")
    for entry in site.read("edgek volume trash")["items"]:
        if entry["namespace"] == "shop" and entry["kind"] != "snapshot":
            site.run(f"edgek volume purge {entry['name']} --node {entry['node']} --yes")

    def has_the_snapshot():
        assert site.shop.data("db") == saved

    return Situation("edgek volume undelete db -n shop", {"take a snapshot": has_the_snapshot})


# --- copies from after an emptying ---------------------------------------------------------------


def deleted_after_an_emptying(site):
    """Only the backups are left, and the newest has an empty `db`."""
    removed = accidents.empty_the_volume(site)
    accidents.back_up(site)
    outcomes = emptied_or_whole(site, removed)
    site.run("edgek delete namespace shop")
    accidents.move_folder_away(site)
    accidents.purge_trash(site)
    return outcomes


@case("project restore", "the newest copy", "the last good copy")
def emptied_backup_of_a_deleted_project(site):
    return Situation(NOW, deleted_after_an_emptying(site))


@case("restore", "the newest copy", "the last good copy")
def emptied_backup_of_a_namespace(site):
    return Situation("edgek restore --schedule nightly -n shop", deleted_after_an_emptying(site))


@case("node add", "the newest copy", "the last good copy")
def emptied_replica_of_a_replaced_host(site):
    outcomes = emptied_or_whole(site, accidents.empty_the_volume(site))
    return Situation(replace_n1(site), outcomes)


@case("node failover", "the replica")
def emptied_replica_of_a_dead_host(site):
    outcomes = emptied_or_whole(site, accidents.empty_the_volume(site), "the replica")
    site.switch_off("n1")
    return Situation("edgek node failover n1", outcomes)


# --- damaged copies ------------------------------------------------------------------------------


@case("volume clone", DAMAGED)
def damaged_snapshot_to_clone(site):
    accidents.damage(site, "monday")

    def is_cloned():
        assert site.shop.data("copy") == site.shop.kept_in("monday")

    return Situation("edgek volume clone db copy --snapshot monday -n shop", {DAMAGED: is_cloned})


def damaged_replica(site):
    """Return the check that `db` has gone on from it. The damage takes its last write."""
    saved = site.shop.data("db") & site.shop.kept_in("/replica-")
    accidents.damage(site, "/replica-")

    def is_promoted():
        assert site.shop.volume("db").node() != "n1"
        assert site.shop.data("db") & saved == saved - {max(saved)}

    return is_promoted


@case("node failover", DAMAGED)
def damaged_replica_of_a_dead_host(site):
    site.switch_off("n1")
    return Situation("edgek node failover n1", {DAMAGED: damaged_replica(site)})


@case("volume recover", DAMAGED)
def damaged_replica_to_promote(site):
    site.switch_off("n1")
    command = "edgek volume recover db --from replica -n shop --force"
    return Situation(command, {DAMAGED: damaged_replica(site)})


@case("node add", DAMAGED, "take the backup")
def damaged_replica_of_a_replaced_host(site):
    accidents.replicated_write(site)  # The backup would otherwise be newer.
    command = replace_n1(site)
    outcomes = {
        DAMAGED: damaged_replica(site),
        "take the backup": partial(has, site, backed_up(site)),
    }
    return Situation(command, outcomes)


# --- a host that may only be cut off -------------------------------------------------------------


@case("project restore", "is switched off")
def backup_of_a_host_that_may_run(site):
    later = site.shop.write()
    site.switch_off("n1")
    items = site.read("edgek project history shop")["otherItems"]
    (backup,) = (item["name"] for item in items if item["store"] == "backup")
    outcomes = {"is switched off": partial(has, site, backed_up(site), but=later)}
    return Situation(f"edgek project restore shop {backup}", outcomes)


@case("volume recover", "is switched off")
def replica_of_a_host_that_may_run(site):
    saved = site.shop.data("db") & site.shop.kept_in("/replica-")
    site.switch_off("n1")

    def is_recovered():
        assert site.shop.volume("db").node() != "n1"
        assert saved <= site.shop.data("db")

    command = "edgek volume recover db --from replica -n shop"
    return Situation(command, {"is switched off": is_recovered})
