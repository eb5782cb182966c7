"""A Compose project goes back to its restore points: by itself, after edits, and in a power cut."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.conftest import NAME, Node, cluster, hosts
from tests.support.pods import archives
from tests.support.polling import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

CLUSTER = f"{NAME}b"
# Each start of web adds its version to a folder and to the volume of db. Version 9 then crashes.
COMPOSE = """\
services:
  web:
    image: localhost/shop:VERSION
    restart: always
    stop_grace_period: 0s
    depends_on: [db]
    environment: {COLOUR: red}
    x-edgek: {data: {/data: true}}
    command:
      - sh
      - -c
      - |
        echo $$MARK | tee -a /data/ran /db/ran
        [ $$MARK != 9 ] && exec sleep 9999
    volumes: ["./data:/data", "tables:/db"]
  db:
    image: localhost/store:1
    restart: always
    stop_grace_period: 0s
    command: [sh, -c, "echo started >>/db/starts; exec sleep 9999"]
    volumes: ["tables:/db"]
volumes:
  tables:
"""


class Shop:
    """The project, and what its owner does to it."""

    def __init__(self, node: Node, scratch: Path) -> None:
        self.node = node
        self.folder = node.projects_dir / "shop"
        (self.folder / "data").mkdir(parents=True)
        owner = node.state_dir.stat()
        os.chown(self.folder / "data", owner.st_uid, owner.st_gid)
        marks = {"store:1": "db", "shop:1": "1", "shop:2": "2", "shop:9": "9"}
        for name, mark in marks.items():
            archive = scratch / "image.tar"
            archive.write_bytes(archives.docker(f"localhost/{name}", mark=mark))
            with archive.open("rb") as image:
                node.edgek("image", "import", "-", stdin=image)

    def edgek(self, *words: str) -> str:
        return self.node.edgek(*words, "-n", "shop")

    def apply(self, version: str, *flags: str, colour: str = "red") -> None:
        text = COMPOSE.replace("VERSION", version).replace("red", colour)
        (self.folder / "compose.yaml").write_text(text)
        self.node.edgek("apply", "-f", str(self.folder), *flags)

    def shell(self, script: str) -> list[str]:
        """Return the words that the script prints in web, or nothing while that is down."""
        words = ("edgek", "exec", "-n", "shop", "deploy/web", "--", "sh", "-c", script)
        return self.node.run(*words, check=False).stdout.split()

    def in_folder(self) -> set[str]:
        """Return the versions that have run on the folder's present data."""
        return set((self.folder / "data/ran").read_text().split())

    def expect(self, version: str, written_by: set[str]) -> None:
        """Wait until the version runs, and check which versions have written to both claims."""
        until(lambda: self.shell("echo $MARK") == [version], f"version {version} runs", 90)
        assert set(self.shell("cat /db/ran")) == self.in_folder() == written_by

    def status(self) -> str:
        return self.node.run("edgek", "status", check=False).stdout

    def reasons(self) -> list[str]:
        history = self.node.json("project", "history", "shop")
        return [point["reason"] for point in history["items"]]


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with hosts(1, CLUSTER) as (node,):
        project = Shop(node, tmp_path)
        project.apply("1", "--wait")
        yield project


def test_a_crashing_version_leaves_its_writes_in_one_point(shop: Shop) -> None:
    shop.apply("9")
    until(lambda: shop.reasons() == ["BeforeUpdate", "BeforeRestore"], "it is rewound", 90)
    shop.expect("1", {"1"})
    assert shop.node.json("volume", "trash")["items"] == []
    until(lambda: "put localhost/shop:1 back" in shop.status(), "status asks for the old tag")
    shop.apply("1")
    until(lambda: "edgek project dismiss shop" in shop.status(), "status names the rewind")


def test_a_point_outlasts_edits_and_a_restore_outlasts_a_power_cut(shop: Shop) -> None:
    shop.apply("2", "--wait")
    shop.edgek("project", "snapshot")
    assert shop.shell("cat /db/starts") == ["started"]
    shop.edgek("rollout", "accept", "deploy/web")
    shop.edgek("rollout", "restart", "deploy/web")
    shop.apply("2", "--wait", colour="blue")
    shop.node.edgek("delete", "-f", str(shop.folder))
    shop.apply("2", "--wait", colour="blue")

    saved = shop.edgek("rollout", "undo", "deploy/web", "--with-data", "--yes").split()[-1]
    assert shop.in_folder() == {"1"}
    shop.expect("1", {"1"})
    assert shop.shell("echo $COLOUR") == ["red"]

    begin = ("edgek", "project", "restore", "shop", saved, "--yes", "--timeout", "1s")
    assert "the agent goes on" in shop.node.run(*begin, check=False).stderr
    cluster("kill", shop.node.name, name=CLUSTER)
    cluster("restart", shop.node.name, name=CLUSTER)
    shop.expect("2", {"1", "2"})

    (shop.folder / "compose.yaml").write_text(COMPOSE.replace("VERSION", "2"))
    shop.node.edgek("delete", "-f", str(shop.folder))
    shop.edgek("project", "restore", "--before-update", "--yes")
    assert shop.in_folder() == {"1"}
    shop.apply("2")
    shop.expect("1", {"1"})
