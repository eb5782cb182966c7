"""The real site fails over and moves back, with a visitor who keeps to one address.

Then one project's folder is renamed, another project is removed, and the kit restores the rest.
"""

from __future__ import annotations

import json
import re
import time

import pytest

from tests.installed.harness import rig
from tests.installed.harness.host import PATIENCE_S, Host
from tests.installed.harness.visited_site import site
from tests.site import nas
from tests.site.site import APPS, PROJECTS, Site
from tests.support.polling import until

__all__ = ["site"]

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.skipif(bool(nas.lacking()), reason="needs a NAS"),
]

ADDRESS = f"{rig.SUBNET}.50"
KIT = "/root/kit.txt"
RENAMED = f"{APPS}/news"
KEPT = {"blog", "feeds", "proxy"}
COMMAND_S = 900


def test_a_site_fails_over_moves_back_and_outlives_a_rename_and_a_removal(site):
    start(site)
    lost = fail_over_and_move_back(site)
    rename_and_remove(site)
    backed_up_at = back_up(site)
    restore_from_the_kit(site)
    for project in ("blog", "feeds"):
        gone = {write for write in site.missing(project) if write.ended < backed_up_at}
        assert gone == lost[project]


def say(host: Host, command: str) -> str:
    began = time.monotonic()
    said = host.run(f"{command} 2>&1", timeout_s=COMMAND_S)
    print(f"{host.name}$ {command}  # {time.monotonic() - began:.0f} s\n{said}")
    return said


def protect(site: Site) -> str:
    return say(site.one, f"edgek protect --to {site.nas.repository()} --kit {KIT} --replicas --yes")


def await_advice(host: Host, command: str) -> None:
    until(
        lambda: command in host.attempt("edgek status").stdout,
        f"status to name {command}",
        PATIENCE_S,
    )


def require_clean(host: Host, but: str = "") -> None:
    """Wait until `status` has neither a problem nor a warning, except one about the kind `but`."""

    def is_clean() -> bool:
        causes = host.status()["causes"]
        return all(cause["kind"] == but for cause in causes)

    host.settle()
    until(is_clean, "a status without warnings", PATIENCE_S)


def nodes_by_project(host: Host) -> dict[str, list[str]]:
    items = json.loads(host.run("edgek project list -o json"))["items"]
    return {item["name"]: item["nodes"] for item in items}


def start(site: Site) -> None:
    site.up(second_host=True)
    site.add_nas()
    site.nas.plug(nas.Switch.of_rig(site.gateway), near=True)
    assert "x-edgek: {address: IP}" in say(site.one, "edgek protect --replicas --dry-run")
    site.run("proxy", "cat >> compose.yaml", f"\nx-edgek: {{address: {ADDRESS}}}\n")
    site.run("proxy", "edgek compose up -d --yes")
    site.gateway.keep_clients_to(ADDRESS)
    site.await_writes()


def fail_over_and_move_back(site: Site) -> dict[str, set]:
    """Take three commands, each named by edgek. Return the writes that the failover has lost."""
    one, two = site.one, site.two
    protected_at = time.time()
    assert "x-edgek: {address: IP}" not in protect(site)
    one.sync()
    one.cut_power()
    died_at = time.time()
    await_advice(two, "edgek node failover one")
    said = say(two, "edgek node failover one --yes")
    assert "The address of" not in said
    site.await_writes()
    lost = {project: set(site.missing(project)) for project in site.visited()}
    for write in set().union(*lost.values()):
        assert write.ended > protected_at
        assert write.sent < died_at

    back = "edgek project move --back one"
    one.boot()
    await_advice(one, back)
    await_advice(two, back)
    site.await_writes()
    said = say(one, f"{back} --yes")
    site.await_writes()
    at_home = {project: ["one"] for project in PROJECTS}
    until(lambda: nodes_by_project(one) == at_home, "all projects to be on their host", PATIENCE_S)
    assert {project: set(site.missing(project)) for project in site.visited()} == lost

    assert "`edgek status` still reports the lost writes" in said
    status = one.attempt("edgek status --all").stdout
    for step in sorted(set(re.findall(r"`(edgek project dismiss [\w-]+)`", status))):
        say(one, step)
    require_clean(one)
    for project in site.visited():
        outages = site.log(project).outages(since=died_at)
        print(project, "was out for", [round((o.end or time.time()) - o.start) for o in outages])
    return lost


def rename_and_remove(site: Site) -> None:
    one, before = site.one, site.missing("feeds")
    say(one, f"edgek project move feeds :{RENAMED} --yes")
    assert one.exists(f"{RENAMED}/compose.yaml")
    assert not one.exists(f"{APPS}/feeds")
    site.await_writes("feeds")
    assert site.missing("feeds") == before

    say(one, "edgek project remove torrents --yes")
    assert one.exists(f"{APPS}/torrents/data/config")
    require_clean(one)
    assert nodes_by_project(one).keys() == KEPT
    assert "torrents" not in say(one, "edgek status")


def back_up(site: Site) -> float:
    """Make the next backup, and return a time before it."""
    began = time.time()
    said = protect(site)
    assert not re.search("warning|not protected|torrents", said, re.I)
    points = json.loads(site.one.run("edgek backup list -o json"))["items"]
    newest = max(points, key=lambda point: point["time"])
    assert newest["complete"]
    assert {part["claim"].partition("/")[0] for part in newest["claims"]} == KEPT
    require_clean(site.one)
    return began


def restore_from_the_kit(site: Site) -> None:
    one, kit = site.one, site.one.run(f"cat {KIT}")
    for host in (one, site.two):
        host.down()
    site.boot(one)
    one.run("useradd --create-home --uid 1000 owner")
    site.install_edgek()
    one.run(f"umask 077; cat > {KIT}", kit)
    said = say(one, f"edgek restore --kit {KIT} --yes")
    assert not re.search("warning|torrents", said, re.I)
    assert one.run(f"ls {APPS}").split() == ["blog", "news", "proxy"]
    site.await_writes("blog", "feeds")
    assert nodes_by_project(one).keys() == KEPT
    require_clean(one, but="ReplicaPolicy")  # It asks for a second host.
