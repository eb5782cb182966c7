"""`edgek protect --check`, the weekly checks of replicas, and the steps for their findings."""

import json
import os
import re
from itertools import pairwise
from pathlib import Path

import pytest

from edgek.api.kinds.backupschedule import BackupRehearsal
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.controllers.claims import replica_checks
from edgek.projects.project import Project
from edgek.server.dashboard import project_data
from edgek.storage.backup.rehearsals import Rehearsals
from tests.simulation.commands.site import FILES
from tests.simulation.controllers.host import Broken
from tests.simulation.storage import drive

CHECK = "edgek protect --check"
DIFFERS = "./files/writes differs from its replica on"


def replica(site, claim=FILES):
    every = site.world.agents[0].snapshot.list(VolumeReplica, "shop")
    return next(each for each in every if each.spec.claim_name == claim)


def stored(site, name):
    """Return the file of the one copy whose name begins so."""
    (record,) = Path(site.world.directory).glob(f"*/**/copies/{name}*/record.json")
    generation = json.loads(record.read_text())["generation"]
    return record.with_name(str(generation)) / "data" / drive.CONTENT


def in_replica(site):
    return stored(site, f"replica-{replica(site).metadata.uid}")


def next_pass(site):
    before = replica(site).status.copy.time
    assert site.world._within(400, lambda: replica(site).status.copy.time != before)
    site.world.net.run(10)


def at_rest(site):
    """Stop the writer, let the replicas catch up, and make their passes frequent."""
    site.run(f"{site.shop.compose} stop")
    often = json.dumps({"spec": {"interval": "20s"}})
    site.run(f"edgek patch vr/{replica(site).key.name} -n shop --type=merge -p '{often}'")
    next_pass(site)


def rot(file):
    """Change a file's bytes, but neither its size, its time nor the writes that it stands for."""
    before = file.stat()
    file.write_text(file.read_text().replace("\n", " ", 1))
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))


def has_rotted(file):
    return " " in file.read_text()


def status(site):
    return " ".join(site.attempt("edgek status").output.split())


def on_dashboard(site):
    """Return the row of the project's page that is about its replica."""
    agent = site.world.agents[0]
    project = Project("shop", agent.snapshot)
    return project_data._replica(agent.volumes.api, project, project.places())


def step(output, words):
    return re.search(rf"{words}, run `([^`]*)`", output)[1]


def test_whole_copies_pass_from_any_host_and_nothing_changes(site):
    at_rest(site)

    output = site.changes_nothing(CHECK, on="n3")

    assert re.search(r"^shop +whole +whole: 2 files compared ", output, re.M), output
    why = site.run(f"edgek why vr/{replica(site).key.name} -n shop")
    assert re.search(r"it was checked \d+s ago", why)


def test_it_goes_with_no_option_that_changes_something(site):
    for option in ("--replicas", "--to /mnt/usb", "--kit kit.txt", "--dry-run", "--to ''"):
        with pytest.raises(Broken, match="--check goes with none of"):  # It is a usage error.
            site.attempt(f"{CHECK} {option}")


def test_a_rotted_replica_stays_as_it_is_until_the_live_file_is_copied_anew(site):
    at_rest(site)
    rot(in_replica(site))

    result = site.attempt(CHECK, on="n2")

    assert "1 finding" in result.failure
    assert DIFFERS in result.output
    world, source = site.world, site.world.machines["n1"]
    for host in world.machines:
        world.stop(world.machines[host], power=True)
    for host in world.machines:
        world.start(world.machines[host])
    site.wait(lambda: source.agent and not any(a.snapshot.presence.away for a in world.agents))
    site._untouched = None  # The power cut has replaced its containers.
    next_pass(site)
    site._untouched = site.other.state()
    assert DIFFERS in status(site)
    assert has_rotted(in_replica(site))

    site.run(step(result.output, "to copy the live one anew"))

    site.wait(lambda: not replica(site).status.check.differing)
    assert not has_rotted(in_replica(site))
    assert not [key for key in replica(site).metadata.annotations if "copy-anew" in key]
    assert DIFFERS not in status(site)
    site.run(CHECK)


def test_a_rotted_live_file_is_taken_from_the_replica(site):
    at_rest(site)
    live = site.shop.directory(FILES) / drive.CONTENT
    rot(live)
    output = site.attempt(CHECK).output
    next_pass(site)
    assert has_rotted(live)
    assert DIFFERS in status(site)
    assert on_dashboard(site)["state"] == "Failing"
    assert DIFFERS in on_dashboard(site)["text"]

    site.run(step(output, "to take the replica's version"), answer=lambda: "y")

    assert not has_rotted(live)
    next_pass(site)
    assert DIFFERS not in status(site)
    assert on_dashboard(site)["state"] == "Protected"


def test_a_damaged_replica_is_told_until_a_pass_has_repaired_it(site):
    at_rest(site)
    in_replica(site).write_text("")

    report = json.loads(site.attempt(f"{CHECK} -o json").output)

    (found,) = [each for item in report["checks"] for each in item["findings"]]
    assert "is damaged: 'writes' has another size" in found["text"]
    assert sum("Damaged VolumeReplica shop/" in line for line in site.world.log) == 1  # an Event
    assert "is damaged: 'writes'" in status(site)
    next_pass(site)
    assert not replica(site).status.check.damage
    assert drive.read(in_replica(site).parent) == site.shop.data(FILES)


def test_a_damaged_restore_point_is_named_and_its_steps_end_the_finding(site):
    stored(site, f"snapshot-{site.shop.claim(FILES).metadata.uid}-{site.point}").unlink()

    result = site.attempt(CHECK, on="n2")

    assert f"shop: the folder ./files is damaged in the restore point {site.point}" in result.output
    assert re.search(r"^shop +1 finding .*\nshop-two +whole ", result.output, re.M)
    assert f"The restore point {site.point} of shop is damaged" in status(site)
    site.run(step(result.output, "to take a whole one"))
    site.run(step(result.output, "to give up the damaged one"), answer=lambda: "y")
    assert "damaged" not in status(site)
    site.run(CHECK)


def test_a_restore_point_is_shown_as_damaged_until_a_check_finds_it_whole(site):
    file = stored(site, f"snapshot-{site.shop.claim(FILES).metadata.uid}-{site.point}")
    aside = file.rename(Path(site.world.directory, "aside"))
    site.attempt(CHECK)
    assert "in the folder ./files on host n1: 'writes'" in status(site)
    aside.rename(file)

    site.run(CHECK, on="n2")

    assert "damaged" not in status(site)
    assert "damaged" not in site.run("edgek project history shop")


def test_what_is_on_a_host_that_is_off_is_never_shown_as_whole(site):
    site._untouched = None
    site.switch_off("n1")

    output = site.run(CHECK)

    assert re.search(r"^shop +not checked +not checked ", output, re.M), output
    assert "its restore points were not checked: node n1: it is unreachable" in output
    assert "whole" not in output
    why = site.run(f"edgek why vr/{replica(site).key.name} -n shop")
    assert "it cannot be checked now: node n1 is unreachable" in why
    site._untouched = site.other.state()


def test_ten_weeks_cover_all_contents_although_the_replicas_host_misses_some(site, monkeypatch):
    at_rest(site)
    rot(in_replica(site))
    assert "has not been checked yet" in site.run(f"edgek why vr/{replica(site).key.name} -n shop")
    week_s, holder = 30.0, replica(site).status.copy.node
    monkeypatch.setattr(replica_checks, "WEEK_S", week_s)
    monkeypatch.setattr("edgek.storage.replicas.checker.RETRY_S", 10.0)
    checks = []

    def has_ended(count):
        check = replica(site).status.check
        if check and check.time and check not in checks:
            checks.append(check)
        return len(checks) == count

    assert site.world._within(700, lambda: has_ended(3))
    site.switch_off(holder)
    site.world.net.run(2 * week_s)
    site.switch_on(holder)
    assert site.world._within(10 * week_s, lambda: has_ended(10) or checks[-1].differing)

    site._untouched = site.other.state()  # Its trash has expired by now.
    assert [check.next_tenth for check in checks[:3]] == [1, 2, 3]
    assert [bool(check.differing) for check in checks] == [c.next_tenth == 0 for c in checks]
    assert all((b.time - a.time).total_seconds() >= week_s - 1 for a, b in pairwise(checks))
    assert DIFFERS in status(site)
    assert has_rotted(in_replica(site))


def test_a_snapshot_outside_any_point_is_checked_and_so_is_one_that_has_vanished(site):
    uid = site.shop.claim("db").metadata.uid
    stored(site, f"snapshot-{uid}-monday").write_text("")
    in_point = stored(site, f"snapshot-{uid}-{site.point}")
    (in_point.parents[2] / "record.json").unlink()

    output = site.attempt(CHECK).output

    assert f"restore point {site.point} on node n1: it is missing" in output
    assert "the volume db is damaged in the snapshot monday on node n1: 'writes'" in output
    site.run(step(output, "to take a whole one").replace("NAME", "tuesday"))
    site.run(step(output, "to give up the damaged one"), answer=lambda: "y")
    assert "snapshot monday" not in site.attempt(CHECK).output


def test_the_backup_is_rehearsed_and_its_finding_or_its_absence_is_told(site, monkeypatch):
    assert re.search(r"^shop .* restored and compared: \d+ files$", site.run(CHECK), re.M)

    async def restore(_self, project, *_):
        if project == "shop":
            return BackupRehearsal(project=project, problem="'a.jpg' has other bytes")
        return BackupRehearsal(project=project, files=3, total_files=1204)

    monkeypatch.setattr(Rehearsals, "_restore", restore)
    result = site.attempt(CHECK)

    assert result.failure == "the check has 1 finding"
    assert "shop: 'a.jpg' has other bytes\n  repair the repository" in result.output
    assert "restored and compared: 3 of 1,204 files" in result.output
    assert "shop-two: the backup nightly was checked in part" in result.output
    site.run("""edgek patch backupschedule/nightly --type=merge -p '{"spec":{"suspend":true}}'""")
    assert re.search(r"^shop-two .* not checked$", site.attempt(CHECK).output, re.M)


def test_a_check_that_is_given_up_changes_nothing_and_holds_up_no_other(site):
    at_rest(site)
    site.refuses(f"{CHECK} --timeout 1s", "timed out before all copies were checked")

    next_pass(site)
    assert "whole: 2 files compared" in site.run(CHECK)
