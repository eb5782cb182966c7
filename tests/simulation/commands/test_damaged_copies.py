"""No command uses a damaged copy unless a person agrees, or a flag names its damage."""

import re
from contextlib import contextmanager, nullcontext

import pytest

from edgek.api.kinds.restorepoint import RestorePoint
from edgek.controllers.settled import UNSETTLED
from edgek.controllers.storage import losses
from edgek.procedures import chooser
from edgek.projects.updates.points import timeline
from edgek.status.behaviours import registry
from tests.simulation.cluster import manifests
from tests.simulation.commands.accidents import damage
from tests.simulation.commands.project import Project
from tests.simulation.commands.site import FILES, LAST_S
from tests.simulation.storage import drive

NAMED = f"is damaged: '{drive.CONTENT}' has another size"


@pytest.fixture
def host_of_other():
    return "n2"


def refuses_without_a_person(site, command, flag=""):
    site.refuses(f"{command} {flag}", NAMED)
    site.refuses(command, "nothing was changed", answer=lambda: "n")
    site.refuses(f"{command} {flag}", NAMED)


def test_a_damaged_snapshot_replaces_no_live_file(site):
    site.shop.write()
    live = site.shop.data("db")
    damage(site, "monday")
    command, flag = "edgek volume recover db --from monday -n shop", "--yes"
    refuses_without_a_person(site, command, flag)

    result = site.attempt(command, on="n3", answer=lambda: "y")

    assert not result.failure
    assert NAMED in result.notes
    assert live <= site.shop.data("db")
    site.world.net.run(LAST_S)  # The service starts again.
    site.refuses(f"{command} {flag}", NAMED)


@contextmanager
def deployments_wait(world):
    """No host acts on a Deployment in the block, as if that controller were busy."""
    every = {agent: agent.loops for agent in world.agents}
    for agent, loops in every.items():
        agent.loops = [loop for loop in loops if loop.controller.name != "deployment"]
    yield
    for agent, loops in every.items():
        agent.loops = loops
        agent.wake()


@pytest.mark.parametrize("is_late", [False, True], ids=["at once", "late controller"])
def test_the_printed_command_ends_a_rollback_that_waits_for_a_damaged_snapshot(site, is_late):
    world, own = site.world, Project(site.world, "default")

    def deploy(image):
        rule = manifests.policy("notes", rollback={"probation": "1m", "data": "Restore"})
        docs = manifests.claim("notes", "notes"), manifests.deployment("notes", "notes", image)
        world.operators.apply(world.agents[0], rule, *docs)
        site.wait(lambda: runs(image))
        world.net.run(70.0)

    def runs(image):
        return [each.split()[0] for each in own.running()] == [image]

    def advised():
        return re.search(r"`(edgek volume recover [^`]+)`", site.attempt("edgek status").output)

    deploy("sound:1")
    own.write()
    deploy("sound:2")
    volume = own.volume("notes").key
    (copy,) = (path for path in own.places() if "/snapshot-" in path)
    for path, writes in drive.contents(f"{world.directory}/{copy}"):
        drive.fill(path, sorted(writes)[:-1], drive.modified_at(path))
    site.attempt("edgek rollout undo deploy/notes --with-data --yes")
    site.wait(advised)

    with deployments_wait(world) if is_late else nullcontext():
        site.run(advised()[1], answer=lambda: "y")
        world.net.run(10.0)
        assert not runs("sound:2"), "the undone version runs on the recovered data"

    site.wait(lambda: runs("sound:1"))
    assert own.volume("notes").key != volume


def test_a_flag_accepts_only_the_damage_that_it_names_and_only_once(site):
    command = f"edgek project restore shop {site.point} --yes"
    damage(site, site.point)
    site.refuses(f"{command} --accept-damage 0", NAMED)
    printed = re.search(r"damaged copy:\n +(.*)", site.attempt(command).failure)[1]

    assert f"were not restored: '{drive.CONTENT}'" in site.run(printed)

    site.world.net.run(LAST_S)  # The restore has started a backup, which removes an older one.
    site.refuses(printed, NAMED)


def test_a_refused_point_is_shown_on_every_host_with_steps_that_end_that(site):
    damage(site, site.point)
    site.refuses(f"edgek project restore shop {site.point} --yes", NAMED)
    site.run(f"edgek project restore shop {site.point} --file {FILES}:{drive.CONTENT} --dry-run")

    status = " ".join(site.attempt("edgek status", on="n3").output.split())
    history = site.run("edgek project history shop", on="n3")

    assert f"The restore point {site.point} of shop is damaged" in status
    assert f"in the volume db on host n1: '{drive.CONTENT}' has another size" in status
    assert re.search(rf"^{site.point} .* damaged$", history, re.M)
    assert f"{site.point} is damaged in the volume db on node n1: '{drive.CONTENT}'" in history
    steps = re.findall(r"`(edgek project (?:snapshot|delete-point) [^`]*)`", history)
    assert len(steps) == 2
    for step in steps:
        assert step in status
        site.run(step, answer=lambda: "y")
    assert "damaged" not in site.attempt("edgek status").output
    assert "damaged" not in site.run("edgek project history shop")


def found_damaged(site, point):
    damage(site, point)
    site.refuses(f"edgek project restore shop {point} --yes", NAMED)


def advice(site):
    """Return the texts of the status and the history, each as one line."""
    commands = "edgek status", "edgek project history shop"
    return [" ".join(site.attempt(command, on="n3").output.split()) for command in commands]


def test_recorded_damage_is_named_before_the_first_question(site):
    found_damaged(site, site.point)

    result = site.attempt(f"edgek project restore shop {site.point}", answer=lambda: "n")

    assert "nothing was changed" in result.failure
    assert f"That point is damaged in the volume db on node n1: '{drive.CONTENT}'" in result.output


def test_the_offer_of_a_point_names_its_recorded_damage(site):
    whole = site.read("edgek project history shop")["items"][0]
    found_damaged(site, site.point)
    damaged = site.read("edgek project history shop")["items"][0]
    copies = {"the whole copy": whole, "the older copy": damaged}
    texts = []

    def decide(question):
        texts.extend(repr(choice) for choice in question.choices)
        return question.choices[0]

    chooser.offer([], copies, decide, lambda point: point["name"])

    assert [", damaged)" in text for text in texts] == [False, True]


def test_the_advice_moves_on_with_a_newer_whole_point(site):
    found_damaged(site, site.point)
    assert all("take a whole point" in text for text in advice(site))

    site.run("edgek project snapshot shop")

    (newer,) = set(site.shop.names("RestorePoint")) - {site.point}
    for text in advice(site):
        assert "take a whole point" not in text
        assert f"delete-point shop {site.point}" in text
        assert f"the newer {newer} has no known damage" in text
        assert "last update" not in text
    found_damaged(site, newer)
    assert not any("no known damage" in text for text in advice(site))


def test_the_advice_is_not_to_take_or_delete_a_point_on_a_dead_host(site):
    found_damaged(site, site.point)
    site.switch_off("n1")

    status, history = advice(site)

    assert "since host n1 is unreachable, bring it back" in history
    assert not re.search("take a whole point|delete-point", status + history)
    site.switch_on("n1")


def test_the_advice_names_the_way_back_from_the_last_update(site, monkeypatch):
    found_damaged(site, site.point)

    def before_update(project, snapshot):
        return snapshot.get(RestorePoint, project, site.point)

    monkeypatch.setattr(timeline, "before_update", before_update)

    for text in advice(site):
        assert "way back from the last update, and its other files can still be restored" in text
        assert "if you will not undo the last update, give up this one" in text


def test_a_known_damaged_point_is_passed_over_but_not_by_its_printed_command(site):
    site.shop.write()
    site.run("edgek project snapshot shop")
    (newest,) = set(site.shop.names("RestorePoint")) - {site.point}
    damage(site, newest)
    items = site.read("edgek project history shop")["items"]
    command = f"edgek project restore shop --at {items[-1]['takenAt']}"
    printed = re.search(r"damaged copy:\n +(.*)", site.attempt(f"{command} --yes").failure)[1]

    plan = site.run(f"{command} --dry-run")
    copies = site.read("edgek volume recover db -n shop")["items"]

    assert re.search(rf"{newest} of .* is passed over: it is damaged in the volume db", plan)
    names = [copy["name"] for copy in copies]
    assert names.index(site.point) < names.index(newest)
    assert f"is damaged: '{drive.CONTENT}'" in site.run("edgek volume recover db -n shop")
    assert newest in printed
    assert f"were not restored: '{drive.CONTENT}'" in site.run(printed)


def test_a_damaged_snapshot_is_cloned_only_for_a_person(site):
    command = "edgek volume clone db copy --snapshot monday -n shop"
    damage(site, "monday")
    refuses_without_a_person(site, command)
    site.refuses(f"edgek volume export db {drive.FOLDERS}/a.tar --snapshot monday -n shop", NAMED)

    site.run(command, answer=lambda: "y")

    assert site.shop.data("copy") == site.shop.kept_in("monday")


@pytest.mark.parametrize("store", ["local", "replica"])
def test_a_project_is_restored_without_its_damaged_files(site, store):
    shop = site.shop
    history = site.read("edgek project history shop")
    (replica,) = (item["name"] for item in history["otherItems"] if item["store"] == "replica")
    point = site.point if store == "local" else replica
    damage(site, site.point if store == "local" else "/replica-")
    later = shop.write()
    db = shop.data("db")
    command = f"edgek project restore shop {point}"
    site.refuses(f"{command} --dry-run", "--accept-damage")
    refuses_without_a_person(site, command, "--yes")
    site.refuses(f"{command} --yes", NAMED, answer=lambda: "y")
    one_file = f"{command} --file db:{drive.CONTENT} --yes"
    site.refuses(one_file, NAMED)
    refusal = site.attempt(one_file).failure
    assert f"the point {point} on node" in refusal
    assert "`edgek project history shop` lists the other copies" in refusal

    output = site.run(command, on="n3", answer=lambda: "y")

    assert f"were not restored: '{drive.CONTENT}'" in output
    assert "`edgek project history shop` lists the other copies" in output
    assert "`edgek project restore shop POINT --file PATH`" in output
    assert db <= shop.data("db")
    assert not later & shop.data(FILES)


@pytest.mark.parametrize("host", ["n1", "n3"])
def test_a_restore_in_place_warns_of_the_files_that_it_leaves_out(site, host):
    command = f"edgek project restore shop {site.point} --file db:/"
    assert "left out" not in site.attempt(command, on=host, answer=lambda: "y").notes
    damage(site, site.point)

    result = site.attempt(command, on=host, answer=lambda: "y")

    assert not result.failure
    assert f"damaged in the point, and are left out: '{drive.CONTENT}'" in result.notes


def test_a_folder_is_put_back_without_its_damaged_file(site):
    damage(site, site.point)
    command = f"edgek project restore shop {site.point} --file db:/ --to {drive.FOLDERS}/out"
    refuses_without_a_person(site, command)

    result = site.attempt(command, answer=lambda: "y")

    assert not result.failure
    warning = f"Warning: these are damaged in the point, and are left out: '{drive.CONTENT}'\n"
    assert result.notes.count(warning) == 1
    assert site.shop.folder("n1", f"{drive.FOLDERS}/out").is_dir()
    assert not list(site.shop.folder("n1", f"{drive.FOLDERS}/out").rglob(drive.CONTENT))
    site.refuses(command, NAMED)


@pytest.mark.parametrize(
    "command", ["edgek node failover n1", "edgek volume recover db --from replica -n shop --force"]
)
def test_a_damaged_replica_is_promoted_only_for_a_person(site, command):
    site.switch_off("n1")
    damage(site, "/replica-")
    for answer in (None, lambda: "n"):
        result = site.attempt(command, answer=answer)
        assert result.failure
        assert NAMED in result.failure + result.notes
        assert site.shop.volume("db").node() == "n1"
    assert ("A move back does not mend them" in result.notes) == ("failover" in command)
    snapshot = site.world.agents[0].snapshot
    (replica,) = (
        each
        for each in site.shop.objects()
        if each.KIND == "VolumeReplica" and each.spec.claim_name == "db"
    )
    verdict = registry.settled(replica, snapshot, site.world.net.now)
    assert verdict.state == UNSETTLED
    assert NAMED in verdict.reason
    assert "`edgek node failover n1` in a terminal" in verdict.remedy

    site.run(command, answer=lambda: "y")

    assert site.shop.volume("db").node() != "n1"
    (loss,) = losses.pending(site.shop.claim("db"))
    assert f"damaged ('{drive.CONTENT}' has another size" in loss.cause
