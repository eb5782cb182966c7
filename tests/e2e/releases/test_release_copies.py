"""Replicas and backups that a release has made, or makes beside this edgek.

Each host has a project of two claims, whose pod keeps a file open in both.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from edgek.storage.layout import on_disk
from tests.e2e.conftest import NAME as E2E
from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.releases import SCHEDULE, checked_out, command, has_run, upgraded
from tests.e2e.harness.volumes import manifest
from tests.support import release
from tests.support.paths import ROOT
from tests.support.polling import until

NAME = f"c{E2E}"[:8]
CLAIMS = "db", "uploads"
WAIT_S = 200
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git"),
    pytest.mark.skipif(not shutil.which("restic"), reason="needs restic"),
]


@pytest.fixture
def released(request) -> Iterator[Path]:
    with checked_out(request.param) as folder:
        yield folder


def start_project(node: Node, keeper: Node) -> None:
    """The project has the name of its host."""
    script = "exec 3>>/data/rows 4>>/uploads/rows; exec sleep 9999"
    claim, pod = map(json.loads, manifest("db", script).split("\n---\n"))
    spec = pod["spec"]
    spec["nodeName"] = node.name
    spec["volumes"].append({"name": "uploads", "persistentVolumeClaim": {"claimName": "uploads"}})
    spec["containers"][0]["volumeMounts"].append({"name": "uploads", "mountPath": "/uploads"})
    docs = [pod]
    for name in CLAIMS:
        head = {"apiVersion": "edgek.dev/v1", "kind": "VolumeReplica", "metadata": {"name": name}}
        rule = {"claimName": name, "nodeName": keeper.name, "interval": "10s", "freezeLimit": "1m"}
        docs += {**claim, "metadata": {"name": name}}, {**head, "spec": rule}
    node.edgek("create", "namespace", node.name)
    node.edgek("apply", "-n", node.name, "-f", "-", input="\n---\n".join(map(json.dumps, docs)))


def write_and_replicate(nodes: tuple[Node, Node], row: str) -> None:
    """Write the row to all claims, and wait until the other host's complete copies have it."""
    for node in nodes:
        node.edgek("wait", "-n", node.name, "--for=condition=Ready", "pod/db", "--timeout=200s")
        script = f"echo {node.name} {row} | tee /data/rows /uploads/rows"
        node.edgek("exec", "-n", node.name, "db", "--", "sh", "-c", script)
    for node, keeper in (nodes, nodes[::-1]):
        wanted = [f"{node.name} {row}\n"] * len(CLAIMS)
        until(lambda k=keeper, w=wanted: kept_rows(k) == w, f"{keeper.name} has {row}", WAIT_S)


def kept_rows(keeper: Node) -> list[str]:
    rows = []
    for place in keeper.state_dir.glob("volumes/.edgek/copies/*"):
        try:
            generation = json.loads((place / on_disk.COPY_RECORD).read_text())["generation"]
            rows.append((place / f"{generation}/data/rows").read_text())
        except FileNotFoundError:
            continue
    return rows


def points(node: Node) -> set[str | None]:
    replicas = node.json("get", "volumereplicas", "-n", node.name)["items"]
    return {replica["status"].get("copy", {}).get("point") for replica in replicas}


def await_one_point(nodes: tuple[Node, Node]) -> None:
    for node in nodes:
        until(lambda n=node: len(points(n) - {None}) == 1, "they are one point", WAIT_S)


def back_up(node: Node, request: str) -> None:
    node.edgek("annotate", "backupschedule/offsite", f"edgek.dev/run={request}", "--overwrite")
    until(lambda: has_run(node, request), "the backup is complete", WAIT_S)


def backups(node: Node, project: str) -> list[dict]:
    """Return the project's points in the repository, which a busy host may not list at once."""
    found = []

    def are_listed() -> bool:
        listed = node.json("project", "history", project)["otherItems"]
        found.extend(item for item in listed if item["store"] == "backup")
        return bool(found)

    until(are_listed, "the backups are listed", WAIT_S)
    return sorted(found, key=lambda item: item["takenAt"])


def start_backups(node: Node, released: Path) -> None:
    (repository := released / "repository").mkdir()
    shutil.chown(repository, "edgek", "edgek")
    node.apply(SCHEDULE.replace("FOLDER", str(repository)))
    until(lambda: has_run(node, None), "the backup is complete", WAIT_S)


@pytest.mark.parametrize("released", [release.LIVE], indirect=True)
def test_copies_of_either_version_are_renewed_and_read_by_the_other(released: Path) -> None:
    """A third member, which is off, stays on the release, so that the second can go back to it."""
    with hosts(3, NAME, f"--checkout=2={released}", f"--checkout=3={released}") as three:
        new, old = nodes = three[:2]
        cluster("kill", three[2].name, name=NAME)
        start_project(new, old)
        start_project(old, new)
        write_and_replicate(nodes, "mixed")
        await_one_point(nodes)
        start_backups(new, released)

        cluster("restart", old.name, f"--checkout={ROOT}", name=NAME)
        write_and_replicate(nodes, "upgraded")
        await_one_point(nodes)
        back_up(new, "upgraded")
        earlier, later = backups(new, old.name)
        assert earlier["claims"] == later["claims"] == list(CLAIMS)
        assert earlier["partTimes"] == later["partTimes"] == {}

        cluster("restart", old.name, f"--checkout={released}", name=NAME)
        write_and_replicate(nodes, "downgraded")
        old.edgek("delete", "-n", old.name, "volumereplica/db", "pod/db", "pvc/db")
        restore = "restore", "--schedule=offsite", "-n", old.name, "--claim=db"
        old.run(command(released), *restore, timeout=WAIT_S)
        restored = old.edgek("volume", "cat", "-n", old.name, "db:rows")
        assert restored == f"{old.name} upgraded\n"


# The first release has no volumes.
@pytest.mark.parametrize("released", release.STORED_ONLY[1:], indirect=True)
def test_the_copies_of_an_earlier_release_are_renewed_after_a_direct_upgrade(released: Path):
    has_backups = released.name != release.LEVEL_2
    has_points = release.level_of(released.name) >= 5  # It saves a project's claims at one instant.
    with hosts(2, NAME, f"--checkout=1={released}", f"--checkout=2={released}") as nodes:
        first, second = nodes
        start_project(first, second)
        start_project(second, first)
        write_and_replicate(nodes, "released")
        if has_backups:
            start_backups(first, released)

        for node in nodes:
            cluster("kill", node.name, "--agent", name=NAME)
        first, second = nodes = upgraded(first, NAME), upgraded(second, NAME)
        write_and_replicate(nodes, "upgraded")
        await_one_point(nodes)
        if has_backups:
            back_up(first, "upgraded")
            earlier, later = backups(first, second.name)
            assert earlier["claims"] == later["claims"] == list(CLAIMS)
            assert sorted(earlier["partTimes"]) == ([] if has_points else list(CLAIMS))
            assert later["partTimes"] == {}
