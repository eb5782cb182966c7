"""On real hosts and with a real terminal, updates for which no whole restore point can be taken."""

import json
import os
import pty
import re
import shlex
import shutil
import subprocess
from contextlib import suppress
from itertools import groupby
from pathlib import Path

import pytest

from tests.e2e.conftest import NAME, Node, cluster, missing
from tests.e2e.harness.updates import REGISTRY, push, running
from tests.support.pods import archives
from tests.support.polling import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
CLUSTER = f"{NAME[:7]}q"
HOME = Path("/var/lib/edgek-clusters", CLUSTER)
SCRIPT = "echo $$MARK >> /data/log; test $$MARK != bad && exec sleep 9999"
POLICY = {"update": {"follow": "tell", "probation": "2s"}}
DISK_MIB = 60


@pytest.fixture(scope="module")
def pair():
    """Two hosts. The first keeps its restore points on a small disk."""
    if why := missing():
        pytest.skip(f"e2e: {why}")
    cluster("down", name=CLUSTER)
    disk = HOME / "node1/volumes"
    disk.mkdir(parents=True, exist_ok=True)
    options = f"size={DISK_MIB}m,mode=755"
    subprocess.run(["mount", "-t", "tmpfs", "-o", options, "edgek-test", disk], check=True)
    try:
        made = cluster("up", "--nodes=2", f"--flag=--registries-insecure={REGISTRY}", name=CLUSTER)
        nodes = tuple(map(Node, json.loads(made)["nodes"]))
        give_to_agent(nodes[0], disk)
        file = nodes[0].projects_dir / "image.tar"
        for tag in ("one", "two", "three", "bad"):
            file.write_bytes(archives.docker(f"app:{tag}", mark=tag))
            nodes[0].edgek("image", "import", str(file))
        yield nodes
    finally:
        cluster("down", name=CLUSTER)
        if disk.is_mount():
            subprocess.run(["umount", disk], check=True)
        shutil.rmtree(HOME, ignore_errors=True)


def give_to_agent(host, *paths):
    subprocess.run(["chown", "-R", f"--reference={host.state_dir}", *paths], check=True)


class Project:
    """A project whose service appends its tag to ./data/log."""

    def __init__(self, host, name, *, outside=(), settings=None, others=None, image="app:one"):
        self.host = host
        self.name = name
        self.folder = host.projects_dir / name
        self.outside = [host.projects_dir / f"{name}-{each}" for each in outside]
        self.settings = settings or {}
        self.others = others or {}
        host.run("mkdir", "-p", self.folder / "data", *self.outside)
        give_to_agent(host, self.folder, *self.outside)
        host.edgek(*self.edit(image))
        host.edgek("wait", "--for=condition=Available", "deploy", "--all", "-n", name)
        until((self.folder / "data/log").exists, host.seen, 120)

    def edit(self, image):
        """Write the file, and return the command that applies it."""
        app = {
            "image": image,
            "pull_policy": "missing" if REGISTRY in image else "never",
            "restart": "always",
            "stop_grace_period": "0s",
            "command": ["/bin/sh", "-c", SCRIPT],
            "volumes": ["./data:/data", *(f"{path}:/{path.name}" for path in self.outside)],
            "x-edgek": {"data": {"/data": True}},
        }
        services = {"app": app, **{name: app | keys for name, keys in self.others.items()}}
        doc = {"services": services, "x-edgek": self.settings, "volumes": {"far": {}}}
        (self.folder / "compose.yaml").write_text(json.dumps(doc))
        return "apply", "-f", str(self.folder)

    def fill(self, name):
        """Write a file that is larger than the disk of the restore points."""
        path = self.folder / "data" / name
        script = f"mkdir -p {path.parent}; head -c {DISK_MIB}M /dev/urandom > {path}"
        self.host.run("sh", "-c", script)
        give_to_agent(self.host, path.parent)
        return path

    def in_terminal(self, argv, answer, code=0):
        """Run a command that is given one answer. A second question would meet Ctrl-D."""
        ours, theirs = pty.openpty()
        command = [*self.host.prefix, "edgek", *argv]
        shown = b""
        with subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs) as process:
            os.close(theirs)
            os.write(ours, f"{answer}\n\x04".encode())
            with suppress(OSError):
                while chunk := os.read(ours, 4096):
                    shown += chunk
        os.close(ours)
        print(shown.decode())
        assert process.returncode == code
        return shown.decode()

    def log(self):
        """Return the versions that have had the data, in their order."""
        return [tag for tag, _ in groupby((self.folder / "data/log").read_text().split())]

    def passes(self, *log):
        until(lambda: self.log() == list(log), self.host.seen, 120)
        self.host.run("edgek", "rollout", "accept", "deploy/app", "-n", self.name, check=False)
        self.says("the phase is Passed")

    def says(self, words, *argv):
        command = argv or ("why", "deploy/app", "-n", self.name)

        def text():
            shown = self.host.run("edgek", *command, check=False).stdout
            return shown if words in shown else ""

        shown = until(text, self.host.seen, 120)
        print(shown)
        return shown

    def refusal(self, *argv):
        """Run a command that a script is refused, and return its choices' commands."""
        done = self.host.run("edgek", *argv, check=False)
        print(done.stderr)
        assert (done.returncode, "nothing was changed" in done.stderr) == (1, True)
        return re.findall("^    (edgek .*)", done.stderr, re.MULTILINE)

    def follow_remedy(self, text):
        self.host.run(*shlex.split(re.search("`(edgek data .*?)`", text)[1]))

    def points(self):
        points = self.host.json("get", "restorepoints", "-n", self.name)["items"]
        return sorted((point["spec"] for point in points), key=lambda spec: spec["takenAt"])


def test_one_question_covers_all_places_and_its_answer_is_kept(pair):
    host = pair[0]
    project = Project(host, "docs", outside=("papers", "music"))
    assert "Which?" in project.in_terminal(project.edit("app:two"), "", code=1)
    assert "app:two" not in host.edgek("get", "deploy/app", "-n", "docs", "-o", "json")
    project.in_terminal(project.edit("app:two"), "l")
    project.passes("one", "two")
    assert project.points()[0]["lacks"] == sorted(map(str, project.outside))
    host.edgek("delete", "-f", str(project.folder))
    assert "lack" not in project.in_terminal([*project.edit("app:three"), "--prune"], "n")
    project.passes("one", "two", "three")
    assert "Which?" not in project.in_terminal(("project", "snapshot", "docs"), "")
    host.edgek("data", "-n", "docs", "--include", str(project.outside[0]))
    assert len(project.refusal("project", "snapshot", "docs")) == 2


def test_a_script_is_refused_and_its_answer_holds_for_that_change(pair):
    host = pair[0]
    project = Project(host, "script", outside=("papers",))
    host.edgek("stop", "--all", "-n", "script")
    once, _ = project.refusal(*project.edit("app:two"))
    host.run("sh", "-c", once)
    project.passes("one", "two")
    assert len(project.points()) == 1
    once, _ = project.refusal(*project.edit("app:bad"))
    host.run("sh", "-c", once)
    project.says("nothing is rewound")
    assert set(project.log()[2:]) == {"bad"}
    host.edgek("delete", "-f", str(project.folder))


@pytest.mark.parametrize("name", ["asked", "unasked"])
def test_a_library_that_does_not_fit_is_left_out_and_a_restore_spares_it(pair, name):
    project = Project(pair[0], name)
    film = project.fill("library/film")
    if name == "asked":
        assert "data/library (60 MiB)" in project.in_terminal(project.edit("app:two"), "")
    else:
        pair[0].run("sh", "-c", project.refusal(*project.edit("app:two"))[-1])
    project.passes("one", "two")
    assert project.points()[0]["claims"][0]["leftOut"] == ["library"]
    renamed = film.rename(film.with_name("renamed"))
    said = pair[0].edgek("project", "restore", name, "--before-update", "--yes")
    assert re.search(rf"{name} is back at .*, except for \./data/library\.", said)
    until(lambda: project.log() == ["one"], pair[0].seen, 120)
    assert renamed.stat().st_size == DISK_MIB << 20


def test_the_undo_of_an_update_without_a_copy_says_that_the_data_is_not_back(pair):
    host = pair[0]
    project = Project(host, "unsaved")
    project.fill("film")
    project.edit("app:two")
    file = project.folder / "compose.yaml"
    once = project.refusal("compose", "-f", file, "up", "-d", "--wait")[0]
    said = host.run("sh", "-c", once).stderr
    assert ("There is no way back for ./data" in said, "To go back" in said) == (True, False)
    project.passes("one", "two")

    said = host.edgek("project", "restore", "unsaved", "--before-update", "--yes")

    assert re.search(r"will have app:one.* with its data of .*, except for \./data\.", said)
    assert re.search(r"unsaved is back at .*, except for \./data\.", said)
    assert "No file differs" not in said
    until(lambda: project.log() == ["one", "two", "one"], host.seen, 120)


@pytest.mark.parametrize(("name", "settings"), [("ruled", POLICY), ("plain", {})])
def test_a_change_that_asks_nobody_waits_for_an_answer_or_for_room(pair, name, settings):
    def set_image(image):
        pair[0].edgek("set", "image", "deploy/app", f"app={image}", "-n", name)

    project = Project(pair[0], name, settings=settings)
    database = project.fill("state/main.sqlite")
    assert "DATABASE" in project.in_terminal(project.edit("app:two"), "", code=1)
    set_image("app:two")
    project.follow_remedy(project.says("--once"))
    project.passes("one", "two")
    set_image("app:three")
    project.says("once there is room")
    database.unlink()
    project.passes("one", "two", "three")
    assert [point.get("lacks", []) for point in project.points()] == [["folder-data"], []]


@pytest.mark.skipif(
    not all(map(shutil.which, ("docker-registry", "skopeo"))),
    reason="needs docker-registry and skopeo",
)
def test_edgek_update_asks_about_places_and_room_at_once(pair, tmp_path):
    host = pair[0]
    storage = {"filesystem": {"rootdirectory": str(tmp_path / "registry")}}
    settings = tmp_path / "registry.yaml"
    settings.write_text(
        json.dumps({"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}})
    )

    def publish(mark):
        (tmp_path / "image.tar").write_bytes(archives.docker("moved:1", mark=mark))
        push(host, tmp_path / "image.tar", "moved:1")

    with running(host, tmp_path / "requests", "docker-registry", "serve", str(settings)):
        until(lambda: ":5000 " in host.run("ss", "-ltn").stdout, host.seen, 120)
        publish("first")
        image = f"{REGISTRY}/moved:1"
        project = Project(host, "moved", outside=("papers",), settings=POLICY, image=image)
        project.fill("library/film")
        publish("second")
        project.in_terminal(("update", "-n", "moved", "--all"), "n", code=1)
        once, _ = project.refusal("update", "--all")
        assert "is updated" in host.run("sh", "-c", once).stdout
    assert project.log() == ["first", "second"]


def test_an_edit_goes_ahead_without_another_services_host_only_by_choice(pair):
    far = {"image": "app:one", "volumes": ["far:/data"], "x-edgek": {"nodeName": "node2"}}
    project = Project(pair[0], "spread", others={"far": far})
    assert "lack" not in pair[0].run("edgek", *project.edit("app:two"), "--dry-run").stderr
    cluster("kill", "node2", name=CLUSTER)
    assert "have to wait for far" in pair[0].run("edgek", *project.edit("app:two")).stderr
    said = project.says("--once")
    assert project.log() == ["one"]
    project.follow_remedy(said)
    project.passes("one", "two")
    assert project.points()[0]["lacks"] == ["far"]
