"""`edgek compose pull` and `build` in the orders that manuals use, with Debian's registry."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.conftest import Node, hosts
from tests.e2e.harness.updates import REGISTRY, push, running
from tests.support.pods import archives
from tests.support.polling import until

# Each start adds the image's mark to the data. An image with the mark "bad" then exits.
PROJECT = """
services:
  my_app:
    SOURCE
    restart: unless-stopped
    stop_grace_period: 0s
    command: [sh, -c, "echo $$MARK >> /data/log; test $$MARK != bad && exec sleep 9999"]
    volumes: [data:/data]
volumes:
  data:
"""
# With the mark "bad" the server dies, and its supervisor lives on.
SUPERVISED = f"""
x-service: &service
  image: {REGISTRY}/supervised:latest
  stop_grace_period: 0s
  volumes: [files:/data]
services:
  migrate:
    <<: *service
    command: [sh, -c, "echo migrate-$$MARK >> /data/log"]
  my_app:
    <<: *service
    restart: unless-stopped
    command: [sh, -c, "echo $$MARK >> /data/log; test $$MARK != bad && httpd -p 80; sleep 9999"]
    ports: ["8080:80"]
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
volumes:
  files:
x-edgek: {{update: {{deadline: 30s}}}}
"""
MIGRATE = ("run", "--rm", "my_app", "sh", "-c", "echo migrate-$MARK >> /data/log")
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.skipif(
        not all(map(shutil.which, ("docker-registry", "skopeo"))),
        reason="needs docker-registry and skopeo",
    ),
]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Node, ...]]:
    folder = tmp_path_factory.mktemp("registry")
    storage = {"filesystem": {"rootdirectory": str(folder / "data")}}
    settings = folder / "registry.yaml"
    settings.write_text(
        json.dumps({"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}})
    )
    with (
        hosts(2, "pulls", f"--flag=--registries-insecure={REGISTRY}") as both,
        running(both[0], folder / "requests", "docker-registry", "serve", str(settings)),
    ):
        until(lambda: ":5000 " in both[0].run("ss", "-ltn").stdout, "the registry listens", 30)
        yield both


class Owner:
    """Runs the commands for one project, whose builder has a store of its own."""

    def __init__(self, node: Node, top: Path, name: str) -> None:
        self.node = node
        self.name = name
        self.top = top
        self.folder = top / name
        self.folder.mkdir()
        self.write(f"image: {REGISTRY}/{name}:latest")

    def write(self, source: str) -> None:
        (self.folder / "compose.yaml").write_text(PROJECT.replace("SOURCE", source))

    def publish(self, mark: str, tag: str = "latest") -> None:
        archive = self.top / "image.tar"
        archive.write_bytes(archives.docker(mark=mark))
        push(self.node, archive, f"{self.name}:{tag}")

    def compose(self, *words: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        builder = (
            f"CONTAINERS_STORAGE_CONF={self.top}/storage.conf",
            f"DOCKER_HOST=unix://{self.top}/no-docker",
        )
        argv = ("env", "-C", str(self.folder), *builder, "edgek", "compose", *words)
        done = self.node.run(*argv, check=check, timeout=240, input="")
        print("$", *words, f"-> {done.returncode}\n{done.stdout}{done.stderr}")
        return done

    def starts(self) -> str:
        argv = ("edgek", "exec", "-n", self.name, "deploy/my-app", "--", "cat", "/data/log")
        return " ".join(self.node.run(*argv, check=False).stdout.split())

    def points(self) -> int:
        return len(self.node.json("get", "restorepoints", "-n", self.name)["items"])

    def way_back(self) -> list[str]:
        """Return the arguments of the restore that status offers beside `up`, if it does."""
        status = self.node.run("edgek", "why", self.name, check=False).stdout
        found = re.search(f"(?s)compose up -d`.*?`edgek (project restore {self.name} .*?)`", status)
        return found[1].split() if found else []

    def update(self, starts: str, *flags: str) -> None:
        """Run an `up` that must be an update and lead to these starts, and end its probation."""
        self.compose("up", "-d", *flags)
        assert self.starts() == starts
        self.node.edgek("rollout", "accept", "-n", self.name, "deploy/my-app")


def test_only_up_takes_a_pull_in_every_order(nodes: tuple[Node, ...], tmp_path: Path) -> None:
    owner = Owner(nodes[0], tmp_path, "orders")
    assert owner.compose("pull", check=False).returncode == 1
    owner.compose("pull", "--ignore-pull-failures")
    for mark in "01":  # The host's tag stays on the first.
        owner.publish(mark)
        owner.compose("pull")
    owner.compose("up", "-d")
    owner.compose("up", "-d", "--pull", "always")
    owner.publish("2")
    assert "Offered" in owner.node.edgek("update")
    owner.compose("up", "-d")
    assert (owner.starts(), owner.points()) == ("1", 0)

    owner.compose("pull", "my_app")
    owner.compose("restart")
    owner.update("1 1 2", "my_app")
    assert owner.points() == 1
    starts = "1 1 2"
    for mark, verbs in (("3", "down pull"), ("4", "pull down"), ("5", "stop pull")):
        owner.publish(mark)
        for verb in verbs.split():
            owner.compose(verb)
        starts += f" {mark}"
        owner.update(starts)
    owner.publish("6")
    owner.update(f"{starts} 6", "--pull", "always")
    owner.publish("7", "v7")
    owner.write(f"image: {REGISTRY}/orders:v7")
    owner.compose("pull")
    owner.update(f"{starts} 6 7")
    owner.compose("down")


def test_a_failed_up_goes_back_to_before_the_migration_on_another_host(
    nodes: tuple[Node, ...], tmp_path: Path
) -> None:
    owner = Owner(nodes[0], tmp_path, "nightly")
    owner.write(f"image: {REGISTRY}/nightly:latest\n    x-edgek: {{nodeName: {nodes[1].name}}}")
    owner.publish("good")
    owner.compose("pull")
    owner.compose("up", "-d")
    owner.publish("bad")
    owner.compose("pull")
    owner.compose(*MIGRATE)
    assert (owner.starts(), owner.points()) == ("good migrate-bad", 1)
    assert "edgek compose up -d" in owner.compose("restart", check=False).stderr
    assert owner.starts() == ""
    owner.compose("up", "-d", check=False)
    until(lambda: owner.starts() == "good good", "the data is as before the migration", 180)

    owner.compose("pull")
    said = owner.compose("up", "-d").stderr
    if f"`edgek why {owner.name}` has the other choices" in said:
        said = owner.node.edgek("why", owner.name)
    retry = re.search("`edgek (compose up -d --retry)`", said)
    owner.compose(*MIGRATE)
    assert retry
    assert owner.starts() == "good good migrate-good"
    owner.publish("mended")
    owner.compose("pull")
    owner.compose(*MIGRATE)
    owner.compose("restart", check=False)
    owner.update("good good migrate-good migrate-mended mended")
    owner.compose("down")


def test_a_run_with_an_edited_tag_holds_the_old_version_until_either_remedy(
    nodes: tuple[Node, ...], tmp_path: Path
) -> None:
    owner = Owner(nodes[0], tmp_path, "edited")
    owner.publish("1")
    owner.publish("2", "v2")
    owner.compose("pull")
    owner.compose(*MIGRATE)
    owner.compose("up", "-d")
    assert (owner.starts(), owner.points()) == ("migrate-1 1", 0)

    owner.write(f"image: {REGISTRY}/edited:v2")
    owner.compose(*MIGRATE)
    until(owner.way_back, "status names the two commands", 30)
    assert "edgek compose up -d" in owner.compose("restart", check=False).stderr
    owner.node.edgek(*owner.way_back(), "--yes")
    until(lambda: owner.starts() == "migrate-1 1 1", "the old version has its own data", 60)
    owner.compose(*MIGRATE)
    owner.update("migrate-1 1 1 migrate-2 2")
    until(lambda: not owner.way_back(), "the warning is gone", 30)
    owner.compose("down")


def test_a_version_that_dies_under_a_supervisor_is_undone_with_its_job(
    nodes: tuple[Node, ...], tmp_path: Path
) -> None:
    owner = Owner(nodes[0], tmp_path, "supervised")
    (owner.folder / "compose.yaml").write_text(SUPERVISED)
    owner.publish("good")
    owner.compose("up", "-d")
    owner.publish("bad")
    owner.compose("down")
    owner.compose("pull")
    owner.compose("up", "-d", check=False)
    restored = "migrate-good good migrate-good good"
    until(lambda: owner.starts() == restored, "the old version and its Job run again", 100)
    owner.compose("up", "-d", "--pull", "always")
    owner.publish("mended")
    owner.update(f"{restored} migrate-mended mended", "--pull", "always")
    owner.compose("down")


def test_only_a_changed_build_is_an_update(nodes: tuple[Node, ...], tmp_path: Path) -> None:
    store = f'driver = "vfs"\ngraphroot = "{tmp_path}/store"\nrunroot = "/run/edgek-test-builds"'
    (tmp_path / "storage.conf").write_text(f"[storage]\n{store}\n")
    owner = Owner(nodes[0], tmp_path, "built")
    (owner.folder / "root.tar").write_bytes(archives.root_archive())
    recipe = "FROM scratch AS app\nADD root.tar /\nARG V\nENV MARK=$V\nFROM app\nENV MARK=other\n"
    (owner.folder / "Dockerfile").write_text(recipe)
    owner.write("build: {context: ., target: app, args: {V: 1}}")
    assert owner.compose("up", "-d", "--no-build", check=False).returncode == 1
    owner.compose("up", "-d")
    owner.compose("pull")
    owner.compose("up", "-d", "--build", "my_app")
    assert (owner.starts(), owner.points()) == ("1", 0)

    assert owner.compose("build", "-q", "--build-arg", "V=2").stdout == ""
    owner.compose("restart")
    owner.update("1 1 2")
    inline = json.dumps("FROM scratch\nADD root.tar /\nENV MARK=3\n")
    owner.write(f"build: {{dockerfile_inline: {inline}}}")
    owner.update("1 1 2 3", "--build", "my_app")
    owner.write("build: {context: ., target: app, args: [V=4], no_cache: true}")
    owner.compose("down")
    owner.update("1 1 2 3 4", "--build")
    owner.compose("build", "--build-arg", "V=5")
    owner.compose(*MIGRATE)
    assert "edgek compose up -d" in owner.compose("restart", check=False).stderr
    owner.update("1 1 2 3 4 migrate-5 5")
    owner.compose("down")


def test_pulled_images_get_their_points_in_a_run_and_in_an_added_service(
    nodes: tuple[Node, ...], tmp_path: Path
) -> None:
    owner = Owner(nodes[0], tmp_path, "growing")
    owner.publish("first")
    owner.compose("pull")
    owner.compose("up", "-d")
    assert owner.points() == 0
    owner.publish("second")
    owner.compose("pull")
    owner.compose("run", "--rm", "my_app", "true")
    assert owner.points() == 1

    owner.publish("tool", "tool")
    tool = {"image": f"{REGISTRY}/growing:tool", "command": "true", "volumes": ["data:/data"]}
    (owner.folder / "compose.override.yaml").write_text(json.dumps({"services": {"tool": tool}}))
    owner.compose("pull", "tool")
    owner.compose("up", "-d", "tool")
    assert owner.points() == 2
    owner.compose("down")
