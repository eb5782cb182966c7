"""A project's replicas are of one instant, outlast a probation, and notice an emptied folder."""

from __future__ import annotations

import json
import re
import shlex
import time
from pathlib import Path

import pytest

from tests.e2e.conftest import NAME, Node, cluster, hosts
from tests.e2e.harness.projects import COMPOSE, found
from tests.support.pods import archives
from tests.support.polling import until_equal

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
SLOW = {
    "apiVersion": "edgek.dev/v1",
    "kind": "WorkloadPolicy",
    "metadata": {"name": "slow", "namespace": "diary"},
    "spec": {
        "targets": {"selector": {}},
        "together": True,
        "rollback": {"probation": "20m", "deadline": "30m", "data": "Restore"},
    },
}
INBOX = """\
services:
  web:
    image: localhost/diary:1
    restart: always
    stop_grace_period: 0s
    command: [sh, -c, "echo $$MARK >/found; exec sleep 9999"]
    volumes: ["consume:/consume"]
volumes: {consume: {}}
"""


def apply(node: Node, text: str, version: str, interval: str, tmp_path: Path) -> None:
    archive = tmp_path / "image.tar"
    archive.write_bytes(archives.docker(f"localhost/diary:{version}", mark=version))
    with archive.open("rb") as image:
        node.edgek("image", "import", "-", stdin=image)
    folder = node.projects_dir / "diary"
    folder.mkdir(parents=True, exist_ok=True)
    extension = f"\n    x-edgek: {{replica: {{interval: {interval}}}}}\nvolumes:"
    text = text.replace("diary:1", f"diary:{version}").replace("\nvolumes:", extension)
    (folder / "compose.yaml").write_text(text)
    node.edgek("apply", "-f", str(folder))
    until_equal(lambda: found(node)[:1], [version], 180)


def in_web(node: Node, script: str) -> str:
    return node.edgek("exec", "-n", "diary", "deploy/web", "--", "sh", "-c", script)


def status(node: Node) -> str:
    return node.run("edgek", "status", check=False).stdout


def points(node: Node) -> set[str | None]:
    replicas = node.json("get", "vr", "-n", "diary")["items"]
    return {replica.get("status", {}).get("copy", {}).get("point") for replica in replicas}


def next_point(node: Node, before: set[str | None]) -> set[str | None]:
    until_equal(lambda: bool(points(node) - before - {None}) and len(points(node)) == 1, True, 120)
    return points(node)


def await_passes(node: Node, count: int) -> None:
    def taken() -> str | None:
        (replica,) = node.json("get", "vr", "-n", "diary")["items"]
        return replica.get("status", {}).get("copy", {}).get("time")

    for _ in range(count):
        before = taken()
        until_equal(lambda before=before: taken() != before, True, 120)


def test_a_failover_on_probation_finds_the_instant_before_the_update(tmp_path: Path) -> None:
    with hosts(2, f"{NAME}r") as (first, second):
        first.edgek("cordon", second.name)
        apply(first, COMPOSE, "1", "1h", tmp_path)
        first.edgek("uncordon", second.name)
        first.edgek("wait", "--settled", "deploy/web", "-n", "diary", "--timeout=3m")
        hourly = next_point(first, set())
        assert "are from one instant" in first.edgek("why", "vr/db", "-n", "diary")

        first.edgek("apply", "-f", "-", input=json.dumps(SLOW))
        apply(first, COMPOSE, "2", "1h", tmp_path)
        before_update = points(first)
        assert len(before_update) == 1
        assert before_update != hourly
        often = json.dumps({"spec": {"interval": "1s"}})
        first.edgek("patch", "vr/db", "-n", "diary", "--type=merge", "-p", often)
        time.sleep(8)
        assert points(first) == before_update
        assert "until the update has passed" in first.edgek("why", "vr/db", "-n", "diary")

        cluster("kill", first.name, name=f"{NAME}r")
        until_equal(lambda: "node failover" in status(second), True, 60)
        second.edgek("node", "failover", first.name, "--yes")
        until_equal(lambda: len(found(second)), 3, 180)
        version, rows, uploads = map(int, found(second))
        assert version == 1
        assert 0 < rows <= uploads <= rows + 1


def test_the_advised_restore_of_an_emptied_folder_needs_no_dismissal(tmp_path: Path) -> None:
    with hosts(2, f"{NAME}r") as (first, second):
        first.edgek("cordon", second.name)
        apply(first, INBOX, "1", "5s", tmp_path)
        first.edgek("uncordon", second.name)
        in_web(first, "echo draft >/consume/scan")
        first.edgek("project", "snapshot", "diary")
        in_web(first, "echo page >/consume/scan")  # Only the replica gets this.
        await_passes(first, 2)
        in_web(first, "rm /consume/scan")
        until_equal(lambda: "was removed between" in status(first), True, 90)
        fetch = "--at=now", "--file=consume:scan", f"--to={first.projects_dir}"
        first.edgek("project", "restore", "diary", *fetch)
        assert (first.projects_dir / "scan").read_text() == "page\n"
        advice = re.search(r"`(edgek project restore [^`]*)`", status(first))[1]
        said = first.run("sh", "-c", f"echo y | script -qec '{advice}' /dev/null").stdout
        assert "project dismiss" not in said
        assert in_web(first, "cat /consume/scan") == "page\n"
        await_passes(first, 1)
        first.settled()
        assert status(first).count("The project diary was restored") == 1
        assert first.edgek("volume", "trash").count("not dismissed") == 1


def test_idle_passes_write_nothing_and_an_emptied_folder_is_reported(tmp_path: Path) -> None:
    with hosts(2, f"{NAME}r") as (first, second):
        first.edgek("cordon", second.name)
        apply(first, INBOX, "1", "1s", tmp_path)
        first.edgek("uncordon", second.name)
        passes_without_a_change_write_nothing(first, second)
        an_emptied_folder_is_reported_until_it_is_an_inbox(first)
        the_time_of_a_pass_without_a_change_counts(first, second)


def passes_without_a_change_write_nothing(first: Node, second: Node) -> None:
    def written() -> dict[Path, int]:
        tops = [node.state_dir / part for node in (first, second) for part in ("volumes", "store")]
        return {path: path.lstat().st_ctime_ns for top in tops for path in top.rglob("*")}

    in_web(first, ": >/consume/scan")
    await_passes(first, 5)
    before = written(), points(first)
    await_passes(first, 3)
    assert (written(), points(first)) == before


def an_emptied_folder_is_reported_until_it_is_an_inbox(node: Node) -> None:
    def fill_and_empty() -> None:
        for script in ("echo page >/consume/scan", "rm /consume/scan"):
            in_web(node, script)
            await_passes(node, 2)

    fill_and_empty()
    until_equal(lambda: "was removed between" in status(node), True, 90)
    said = node.edgek("why", "diary", check=False)
    said += node.edgek("volume", "recover", "diary/consume")
    assert "1970" not in said
    node.run(*shlex.split(re.search(r"`(edgek project dismiss [^`]*--inbox[^`]*)`", said)[1]))
    node.edgek("apply", "-f", str(node.projects_dir / "diary"))
    fill_and_empty()
    assert len(node.json("volume", "trash")["items"]) == 1
    assert "was removed" not in status(node)


def the_time_of_a_pass_without_a_change_counts(first: Node, second: Node) -> None:
    await_passes(first, 5)
    (replica,) = second.json("get", "vr", "-n", "diary")["items"]
    cluster("kill", first.name, name=f"{NAME}r")
    until_equal(lambda: "node failover" in status(second), True, 60)
    said = second.edgek("volume", "recover", "diary/consume", "--from=replica", "--force")
    assert re.search(r"with the data of (\S+)", said)[1] >= replica["status"]["copy"]["time"]
