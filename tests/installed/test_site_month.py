"""A month on the real site, in which the owner does only what edgek prints.

No line about a project may have a word of Kubernetes, and no message more than one next step.
Each event begins and ends with a site that is well. EDGEK_TRANSCRIPT names the transcript's file.
"""

from __future__ import annotations

import json
import os
import re
import socket
from datetime import datetime
from pathlib import Path

import pytest

from tests.installed.harness import environments
from tests.installed.harness.host import PATIENCE_S
from tests.installed.harness.visited_site import acknowledged, missing, site
from tests.site import nas, wording
from tests.site.images import FIXTURES
from tests.site.owner import Owner
from tests.site.site import APPS
from tests.support.polling import until

__all__ = ["site"]

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.skipif(bool(nas.lacking()), reason="needs a NAS"),
]

UP = "edgek compose up -d"
YES = "y\n"
FATAL = "FATAL: database files are incompatible with server"
FILMS = "/home/owner/films"  # On a rig, /home and /var are two mounts of one disk.


def test_a_month_is_told_in_the_owners_words_with_steps_that_work(site, tmp_path):
    transcript = Path(os.environ.get("EDGEK_TRANSCRIPT", tmp_path / "month.txt"))
    transcript.write_text("")
    owner = Owner(site, transcript)
    try:
        boot(site)
        for event in (first_day, *EVENTS):
            owner.begin(event.__name__.replace("_", " "))
            event(owner, site)
            site.await_writes()
            owner.end()
    finally:
        print(transcript.read_text())
    skipped = (f"a step was not carried out: {step}" for step in owner.open_steps())
    faults = [*dict.fromkeys(owner.faults), *skipped]
    assert not faults, "\n\n".join(faults)


def boot(site):
    site.prepare(second_host=True)
    environments.install(site.one)
    environments.install(site.two, "--join -", site.one.run("edgek token create"))
    site.add_nas()
    site.nas.plug(nas.Switch.of_rig(site.gateway), near=True)
    site.run(
        "feeds", "cat >> compose.yaml", "\nx-edgek: {update: {follow: tell, probation: 10s}}\n"
    )
    site.run("feeds", "sed -i 's/interval: 10s/interval: 2s/' compose.yaml")


def first_day(owner, site):
    for project in ("feeds", "proxy"):
        owner.run(f"{UP} --yes", project)
    site.start_visitor("feeds")
    owner.run(f"edgek protect --to {site.nas.repository()} --replicas --yes")
    owner.subscribe()


def image_in_file(site, name):
    return re.search(rf"/({name}:\d+)", site.run("feeds", "cat compose.yaml"))[1]


def name_new_version(owner, site, name, before_start=""):
    """Publish the next version of an image of feeds, edit the file, and return both versions."""
    old = image_in_file(site, name)
    new = f"{name}:{int(old.partition(':')[2]) + 1}"
    site.publish(new, before_start)
    owner.edit("feeds", old, new)
    return old, new


def put_back(owner, said, old, new):
    """Take the step that follows a rollback or an undo."""
    owner.edit("feeds", new, old)
    said = owner.follow(said, f"{old} back", "feeds")
    assert old in owner.run("edgek compose ps", "feeds")
    return said


def good_upgrade(owner, site):
    lost = missing(site, "feeds")
    _, new = name_new_version(owner, site, "miniflux")
    owner.run("edgek update")
    owner.run(f"edgek compose pull && {UP}", "feeds")
    owner.run("edgek status", code=None)
    owner.run("edgek why", "feeds", code=None)
    owner.run("edgek data", "feeds")
    assert new in owner.run("edgek compose ps", "feeds")
    await_end_of_probation(site)
    assert missing(site, "feeds") == lost


def await_end_of_probation(site):
    def has_passed():
        return not site.one.status().get("probation")

    until(has_passed, "the end of the probation", PATIENCE_S)


def upgrade_that_crashes(owner, site):
    kept = set(acknowledged(site, "feeds")) - missing(site, "feeds")
    old, new = name_new_version(owner, site, "postgres", f"echo '{FATAL}'; exit 1")
    said = owner.run(UP, "feeds", code=1)
    assert "The upgrade of feeds failed" in said
    assert f"  | {FATAL}" in said
    owner.look_into("feeds", "The upgrade of feeds failed")
    owner.follow(put_back(owner, said, old, new), "dismiss")
    site.await_writes()
    assert not kept & missing(site, "feeds")


def crash(owner, site):
    owner.edit("proxy", "auto_https", "auto_htps", "Caddyfile")
    owner.run("edgek compose restart", "proxy", code=None)
    status = owner.look_into("proxy", "logs caddy")
    assert "auto_htps" in owner.follow(status, "logs")
    owner.edit("proxy", "auto_htps", "auto_https", "Caddyfile")
    owner.run("edgek compose restart", "proxy")


def undo(owner, site):
    kept = set(acknowledged(site, "feeds")) - missing(site, "feeds")
    damaging = (FIXTURES / "versions/miniflux-damaging.sh").read_text()
    old, new = name_new_version(owner, site, "miniflux", damaging)
    (way_back,) = wording.commands(owner.run(UP, "feeds"))
    await_end_of_probation(site)
    assert kept <= missing(site, "feeds")
    owner.run("edgek project history", "feeds")
    owner.run(way_back, answer=YES)
    put_back(owner, owner.look_into("feeds", f"{old} back"), old, new)
    owner.run("edgek project dismiss", "feeds")  # The warning would last for a day.
    site.await_writes()
    assert not kept & missing(site, "feeds")


def full_disk(owner, site):
    lost = missing(site, "feeds")
    site.one.run(f"mkdir {FILMS}; sync -f {FILMS}; ! fallocate -l 1T {FILMS}/all.mkv")
    status = owner.look_into("feeds", "is full")
    assert FILMS in owner.follow(status, "du ")
    owner.run(f"rm -r {FILMS}")
    owner.end()
    for step in owner.open_steps():  # A folder may have been reported before its host.
        if " du " in step:
            owner.run(step)
    site.await_writes()
    assert missing(site, "feeds") == lost


def failed_backup(owner, site):
    site.nas.fill()
    said = owner.run(f"edgek protect --to {site.nas.repository()} --yes", code=1)
    owner.look_into("feeds", "give it more room")
    site.nas.mend()
    before = complete_backups(site)
    owner.follow(said, "edgek protect", answer=YES)
    assert complete_backups(site) - before


def complete_backups(site):
    points = json.loads(site.one.run("edgek backup list -o json"))["items"]
    return {point["time"] for point in points if point["complete"]}


def wrong_image_name(owner, site):
    owner.edit("feeds", "/miniflux:", "/minifux:")
    said = owner.run(UP, "feeds", code=1)
    status = owner.look_into("feeds", "could not be pulled")
    assert "minifux" in status
    assert re.search(r"^feeds +Running ", status, re.MULTILINE)
    owner.edit("feeds", "/minifux:", "/miniflux:")
    owner.follow(said, "correct the image", "feeds")


def take_port(site):
    site.one.run("systemd-run --collect --unit other python3 -m http.server -d /srv 8080")
    until(lambda: site.one.run("ss -Hltn sport = 8080"), "the other program", PATIENCE_S)


def taken_port(owner, site):
    take_port(site)
    ports = re.search(r"ports: .*", site.run("proxy", "cat compose.yaml"))[0]
    owner.edit("proxy", ports, 'ports: ["80:80", "8080:80"]')
    assert "nothing was changed: the port 8080" in owner.run(UP, "proxy", code=1)
    assert re.search(r"^proxy +Running ", owner.run("edgek status"), re.MULTILINE)
    # The other program takes the port again while the service is stopped.
    site.one.run("systemctl stop other")
    owner.run(UP, "proxy")
    owner.run("edgek compose stop", "proxy")
    take_port(site)
    owner.run("edgek compose start", "proxy", code=1)
    said = owner.look_into("proxy", "8080")
    assert re.search(r"^proxy +Failing ", said, re.MULTILINE)
    owner.edit("proxy", "8080:", "8081:")
    owner.follow(said, "port", "proxy")
    site.await_writes()
    with site.gateway.network():
        socket.create_connection((site.one.address, 8081), timeout=10).close()
    site.one.run("systemctl stop other")


def is_caddyfile_replicated(site):
    copy = site.one.get("volumereplica folder-caddyfile -n proxy")["status"]["copy"]
    edited_at = int(site.one.run(f"stat -c %Z {APPS}/proxy/Caddyfile"))
    return datetime.fromisoformat(copy["time"]).timestamp() >= edited_at


def failover(owner, site):
    # A fast machine gets here before the next pass, and the earlier edit would be one more loss.
    until(lambda: is_caddyfile_replicated(site), "a replica of the edited Caddyfile", PATIENCE_S)
    site.one.sync()
    site.one.cut_power()
    owner.host = site.two
    status = owner.look_into("feeds", "edgek node failover one")
    said = owner.follow(status, "failover", answer=YES)
    site.await_writes()
    lost = missing(site, "feeds")
    assert acknowledged(site, "feeds")[0] not in lost
    status = owner.look_into("feeds", "edgek project dismiss")
    assert "proxy: accepted" in owner.follow(status, "dismiss proxy")
    assert "feeds: accepted" in owner.follow(said, "dismiss")
    assert "Next: bring it back" in owner.run("edgek status", code=None)

    site.one.boot()
    owner.host = site.one
    said = owner.follow(owner.await_status("move them back"), "move them back", answer=YES)
    owner.host = site.two
    for command in re.findall(r"^  (sudo .*)", said.partition("To remove it")[2], re.MULTILINE):
        owner.run(command)
    assert not site.two.exists(f"{APPS}/feeds/data")
    owner.host = site.one
    site.await_writes()
    assert missing(site, "feeds") == lost
    projects = json.loads(site.one.run("edgek project list -o json"))["items"]
    assert [project["nodes"] for project in projects] == [["one"], ["one"]]


EVENTS = (
    good_upgrade,
    upgrade_that_crashes,
    crash,
    undo,
    full_disk,
    failed_backup,
    wrong_image_name,
    taken_port,
    failover,
)
