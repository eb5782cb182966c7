"""The previous release and this edgek, on three real hosts. The tests run in order.

node1 runs the release alone, so that it is the release that stores one of everything. node3 is
restored from its repository. It joins node1, and goes back to the release. node1 is then upgraded.
node2 joins it with the release, and is upgraded too. node3 is upgraded in the end.

A switch changes only the agent. `Node.edgek` stays the command that the host started with.
`test_stored_site.py` runs the first two tests for the earlier releases.
"""

# ruff: noqa: F811  (The tests name the imported fixtures.)

from __future__ import annotations

import json
from pathlib import Path

import pytest

from edgek.api.levels import LEVEL, LEVEL_MIN
from tests.e2e.conftest import cluster
from tests.e2e.harness.releases import (
    ROUTES,
    TOUR,
    Trio,
    check_join_is_refused,
    check_store_is_refused,
    command,
    copied,
    emptied,
    has_run,
    level_in_use,
    levels,
    served,
    together,
    tour,
)
from tests.e2e.harness.stored_site import (  # noqa: F401
    MARKS,
    NAME,
    WAIT_S,
    WEB,
    before,
    certificate,
    check_restore,
    check_unchanged,
    check_upgrade,
    lasting,
    released,
    switch,
    three,
    wait,
)
from tests.e2e.harness.volumes import inside
from tests.support import release
from tests.support.paths import ROOT
from tests.support.polling import until, until_equal

# These need a host that has stored one of everything, and leave all that as it was.
TOUR_OF_THE_SITE = """
0 get pvc,pv,storageclasses,volumereplicas,images,users -o json
0 volume ls to-old -o json
0 volume du to-old -o json
1 volume cat to-old:missing
0 volume status -o json
0 volume snapshots -o json
0 volume trash -o json
0 image ls -o json
0 user list -o json
0 loops -o json
0 create job NS --image=localhost/ledger:1 --dry-run -o json
0 get backupschedules,certificates,clusterissuers,ingresses,workloadpolicies -o json
0 get devices -o json
0 backup list -o json
0 volume recover to-old -o json
0 issuer root home
1 rollout status deployment/web
0 rebalance --dry-run
0 api-resources
0 auth can-i get pods
0 auth whoami -o json
0 set env deployment/web A=b --dry-run
0 get ingressroutes -o json
0 data -A -o json
0 update --dry-run
0 get restorepoints,projecthistories,replicapolicies -o json
0 project list -o json
0 project history default -o json
0 project snapshot default --dry-run -o json
1 project restore default missing --dry-run
1 project history missing
0 compose ls
0 compose version
0 ps -a
0 status default
1 project remove missing --dry-run
0 project move --back NODE --dry-run
1 user revoke login/missing
0 create job NS --image=localhost/ledger:1 --completions=3 --requests=cpu=1 --dry-run -o json
0 create job NS --image=localhost/ledger:1 --results=/out=results --dry-run -o json
0 members -o wide
"""
ROUTES_OF_PROJECTS = """
apis/edgek.dev/v1/projects apis/edgek.dev/v1/projects/default/history?stores=replica
apis/edgek.dev/v1/projects/default/readiness apis/edgek.dev/v1/projects/missing/activity
apis/edgek.dev/v1/data/next-point?namespace=default
"""
pytestmark = MARKS


@pytest.fixture(scope="module")
def commit() -> str:
    return release.LIVE


def test_the_repository_of_the_release_is_restored(three: Trio, released: Path, before):
    check_restore(three[2], released)


def test_the_release_does_not_join_a_cluster_of_this_version(three: Trio, released: Path, before):
    _, second, third = three
    assert [level_in_use(node) for node in (second, third)] == [LEVEL] * 2
    cluster("kill", second.name, name=NAME)
    check_store_is_refused(second, released)
    emptied(second, released, NAME)
    check_join_is_refused(second, released, third)


def test_the_release_opens_a_newer_store_of_its_cluster(three: Trio, released: Path, before):
    first, _, old = three
    old.edgek("join", "-", "--discard", input=first.edgek("token", "create").strip())
    until(lambda: levels(first).get(old.name) == str(LEVEL), "the join is recorded", WAIT_S)
    wait(old, "--for=condition=Ready", f"node/{old.name}")
    switch(old, released)
    until(lambda: levels(first)[old.name] == str(LEVEL_MIN), "the downgrade is recorded", WAIT_S)
    assert level_in_use(old) == LEVEL_MIN
    assert old.edgek("volume", "cat", "to-old:rows").startswith("started\nlater\n")


def test_all_that_the_release_stored_is_whole_and_in_use(three: Trio, released: Path, before):
    check_upgrade(three[0], released, before)


def test_the_release_joins_while_it_is_a_member(three: Trio, released: Path, before):
    first, second, old = three
    second.run(command(released), "join", "-", input=first.edgek("token", "create").strip())
    switch(second, ROOT)
    wanted = {"node1": str(LEVEL), "node2": str(LEVEL), "node3": str(LEVEL_MIN)}
    until(lambda: levels(old) == wanted, "the release knows every member", WAIT_S)
    for node in (second, old):
        until(lambda n=node: certificate(n, released), f"{node.name} serves the site", WAIT_S)
        assert certificate(node, released) == before["served"]
    # Nothing that the release has is refused or held back because it is a member.
    assert "upgrade edgek" not in first.edgek("status", check=False)
    second.apply(WEB.split("---")[0].replace("web", "other"))


def test_the_released_command_routes_and_metrics_are_served(three: Trio, released: Path, before):
    first, _, old = three
    lines = TOUR + TOUR_OF_THE_SITE.lstrip()
    by_old, by_new = together(tour, [lines] * 2, [released] * 2, (old, first))
    assert by_old - by_new == set()
    routes = ROUTES + ROUTES_OF_PROJECTS
    # Only node3 had pods that it discarded.
    lacking = served(old, routes) - served(first, routes)
    lacking = {key for key in lacking if "unknownLinks[" not in key}
    # That controller served only members before 2026.12.6.
    assert [key for key in lacking if "status.controllers.short-node." not in key] == []
    check_unchanged(first, released, before)


def test_a_volume_travels_to_and_from_the_release_which_backs_it_up(three: Trio, before):
    first, second, old = three
    first.edgek("volume", "move", "to-old", old.name)
    rows = "started\nlater\nstarted\n"
    until(lambda: inside(old, "to-old", "cat /data/rows") == rows, "it has moved", WAIT_S)
    assert old.json("get", "pod/to-old")["spec"]["nodeName"] == old.name
    replica = {"apiVersion": "edgek.dev/v1", "kind": "VolumeReplica"}
    spec = {"claimName": "to-old", "nodeName": second.name}
    old.apply(json.dumps({**replica, "metadata": {"name": "to-old"}, "spec": spec}))
    first.edgek("annotate", "backupschedule/offsite", "edgek.dev/run=1")
    until(lambda: has_run(first, "1"), "the next backup is complete", WAIT_S)
    until(lambda: copied(old, "to-old"), "the replica's first pass is complete", WAIT_S)
    until(lambda: len(old.json("get", "pv")["items"]) == 2, "the source is discarded", WAIT_S)
    earlier, later = second.json("backup", "list")["items"]
    assert (later["complete"], len(later["claims"])) == (True, 2)
    assert later["images"] == earlier["images"], "the image was not sent again"


def test_the_last_upgrade_changes_nothing(three: Trio, released: Path, before):
    first, _, old = three
    was = lasting(old, released)
    switch(old, ROOT)
    until(lambda: set(levels(first).values()) == {str(LEVEL)}, "the upgrade is recorded", WAIT_S)
    wait(old, "--settled", "volumereplica/to-old", "pod/to-old")
    check_unchanged(old, released, was)
    until_equal(lambda: [level_in_use(node) for node in three], [LEVEL] * 3, WAIT_S)
