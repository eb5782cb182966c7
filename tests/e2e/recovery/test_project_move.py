"""A Compose project moves between real hosts and paths, and is then applied in its new folder."""

import json
import re
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.e2e.conftest import Node, hosts
from tests.e2e.harness.projects import WIKI, import_image
from tests.e2e.harness.volumes import shell
from tests.support.polling import until_equal

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

COMPOSE = """\
x-service: &service
  image: localhost/edgek-hello:1
  entrypoint: [sh, -c, "trap exit TERM; while :; do sleep 0.2; done"]
  restart: always
services:
  web:
    <<: *service
    entrypoint: [sh, -c, "trap exit TERM; while :; do echo x >> /data/log; sleep 0.1; done"]
    env_file: app.env
    volumes: ["./data:/data", "./app.env:/app.env:ro"]
    x-edgek: {data: {/data: true, /app.env: true}}
  db:
    <<: *service
    volumes: ["rows:/rows"]
  cache: *service
volumes: {rows: }
"""


def up(node: Node, folder: Path) -> str:
    done = node.run("edgek", "compose", "-f", str(folder / "compose.yaml"), "up", "-d")
    return done.stdout + done.stderr


def refused(node: Node, *words: str) -> str:
    done = node.run("edgek", *words, check=False)
    assert done.returncode, done.stdout
    print(done.stderr)
    return done.stderr


def pods(node: Node) -> dict[str, str]:
    found = node.json("get", "pods", "-n", "wiki")["items"]
    return {pod["metadata"]["uid"]: pod["spec"].get("nodeName") for pod in found}


def move(node: Node, place: str) -> str:
    said = node.edgek("project", "move", "wiki", place, "--yes", "--timeout", "3m")
    print(said)
    return said


def assert_is_home(node: Node, name: str, folder: Path) -> None:
    until_equal(lambda: [*pods(node).values()], [name] * 3)
    before = pods(node)
    said = up(node, folder)
    assert "warning" not in said.lower(), said
    assert pods(node) == before
    node.edgek("exec", "-n", "wiki", "deploy/web", "--", "touch", f"/data/{folder.parent.name}")
    assert (folder / "data" / folder.parent.name).exists()
    assert node.edgek("exec", "-n", "wiki", "deploy/db", "--", "cat", "/rows/1") == "row\n"
    assert (folder / "data/page").read_text() == "text\n"
    assert not list(folder.glob(".edgek*"))
    node.settled()
    assert "stale" not in node.edgek("status")


def begin_and_cancel_a_move(one: Node, two: Node, folder: Path, other_folder: Path) -> None:
    running = pods(one)
    slowly = ("--yes", "--bandwidth", "50Ki", "--timeout", "3s")
    said = refused(one, "project", "move", "wiki", f"node2:{folder}", *slowly)
    assert "is being moved to" in refused(two, "project", "move", "wiki", f"node2:{other_folder}")
    assert "is cancelled" in one.edgek(*said.rpartition("give it up: edgek")[2].split())
    assert pods(one) == running


def test_a_project_moves_after_a_cancelled_move_while_running_stopped_and_down() -> None:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as top, hosts(2, "e2emove") as (one, two):
        first, second, third, fourth = (Path(top, name, "wiki") for name in "abcd")
        Path(top).chmod(0o777)
        shell(one, top, "mkdir -p a/wiki/data c/wiki/data; echo A=1 > a/wiki/app.env")
        shell(one, top, "echo text > a/wiki/data/page; echo theirs > c/wiki/data/other")
        shell(one, first, "head -c 5M /dev/urandom > data/large")
        (first / "compose.yaml").write_text(COMPOSE)
        up(one, first)
        write = ("exec", "-n", "wiki", "deploy/db", "--", "sh", "-c", "echo row > /rows/1; echo ok")
        until_equal(lambda: one.edgek(*write, check=False), "ok\n")
        begin_and_cancel_a_move(one, two, second, fourth)
        one.edgek("project", "snapshot", "wiki")

        said = refused(one, "project", "move", "wiki", f"node2:{third}", "--yes")
        assert "holds other files" in said
        assert not (third / "compose.yaml").exists()

        said = move(one, f"node2:{second}")
        assert "Its restore point stays on node1" in said
        assert (second / "data/log").read_text().startswith((first / "data/log").read_text())
        assert_is_home(two, "node2", second)
        old_file = str(first / "compose.yaml")
        assert str(second) in refused(one, "compose", "-f", old_file, "up", "-d")
        assert "the project has moved" in refused(one, "apply", "-f", old_file)
        assert "already at" in move(one, f"node2:{second}")

        shell(one, top, "rm -r c/wiki/data")
        said = move(two, f"node2:{third}")
        assert_is_home(two, "node2", third)
        removal = re.findall(r"on node2 is kept.*\n  sudo (rm .*)", said)[0]
        subprocess.run(removal, shell=True, check=True)
        assert [path.name for path in second.iterdir()] == ["compose.yaml"]

        shell(one, first, "echo late > data/page")
        two.edgek("compose", "-p", "wiki", "stop")
        said = move(two, f"node1:{first}")
        assert "'page'" in said
        listed = json.loads(one.edgek("project", "list", "-o", "json"))["items"]
        assert [project["state"] for project in listed] == ["Stopped"]
        one.edgek("dismiss", "-n", "wiki", "pvc/folder-data")
        one.edgek("compose", "-p", "wiki", "start")
        assert_is_home(one, "node1", first)

        one.edgek("compose", "-p", "wiki", "down")
        move(one, f"node2:{fourth}")
        assert not pods(two)
        up(two, fourth)
        assert_is_home(two, "node2", fourth)


def test_the_target_has_the_image_before_the_services_stop() -> None:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as top, hosts(3, "e2emove") as (one, *others):
        Path(top).chmod(0o777)
        import_image(one, Path(top), "1")
        shell(one, top, "mkdir -p a/wiki/rows")
        Path(top, "a/wiki/compose.yaml").write_text(WIKI.replace(", replica: {interval: 1h}", ""))
        up(one, Path(top, "a/wiki"))
        (image,) = one.json("get", "images")["items"]

        def lacking() -> list[str]:
            statuses = {n.name: one.json("get", "node", n.name)["status"] for n in others}
            return [n for n, status in statuses.items() if image["spec"]["id"] not in str(status)]

        until_equal(lambda: len(lacking()), 1)
        (target,) = lacking()
        move(one, f"{target}:{top}/b/wiki")
        assert [*pods(one).values()] == [target]
        events = one.edgek("get", "events", "-n", "wiki")
        assert "already present" in events
        assert "Copying image" not in events
