"""On a real host, a Compose project's data remembers its versions and what was undone."""

import json
import shutil

import pytest

from tests.e2e.conftest import NAME, hosts
from tests.support.pods import archives
from tests.support.polling import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
SCRIPT = "echo $$MARK-$$WORD >> /data/log; test $$MARK != bad && exec sleep 9999"


@pytest.fixture(scope="module")
def host():
    with hosts(1, f"{NAME[:7]}y") as (only,):
        file = only.projects_dir / "image.tar"
        for tag in ("one", "two", "bad"):
            file.write_bytes(archives.docker(f"app:{tag}", mark=tag))
            only.edgek("image", "import", str(file))
        yield only


class Project:
    """A project whose service appends its tag and a word of its env file to a log in its volume."""

    def __init__(self, host, name, *, migrates=False):
        self.host = host
        self.name = name
        self.migrates = migrates
        self.folder = host.projects_dir / name
        self.folder.mkdir()
        self.up("one", "a", "--wait")

    def up(self, tag, word="a", *flags):
        image = {"image": f"app:{tag}", "pull_policy": "never", "stop_grace_period": "0s"}
        app = {
            **image,
            "restart": "always",
            "command": ["/bin/sh", "-c", SCRIPT],
            "env_file": "app.env",
            "volumes": ["data:/data"],
        }
        services = {"app": app}
        if self.migrates:
            services["migrate"] = {**image, "command": ["/bin/sh", "-c", "true"]}
            app["depends_on"] = {"migrate": {"condition": "service_completed_successfully"}}
        text = json.dumps({"services": services, "volumes": {"data": {}}})
        (self.folder / "compose.yaml").write_text(text)
        (self.folder / "app.env").write_text(f"WORD={word}\n")
        return self.host.run("edgek", "apply", "-f", str(self.folder), *flags).stderr

    def down(self):
        self.host.edgek("delete", "-f", str(self.folder))

    def edgek(self, *argv):
        return self.host.edgek(*argv, "-n", self.name)

    def output(self, verb, *argv):
        return self.host.run("edgek", verb, "-n", self.name, *argv, check=False).stdout

    def has_run(self, log):
        read = ("exec", "deploy/app", "--", "cat", "/data/log")
        until(lambda: self.output(*read).split() == log.split(), self.host.seen, 120)

    def says(self, words):
        until(lambda: words in self.output("why", "deploy/app"), self.host.seen, 120)

    def points(self):
        return [p["name"] for p in self.host.json("project", "history", self.name)["items"]]


@pytest.mark.parametrize("name", ["plain", "migrating"])
def test_a_crashing_tag_is_rolled_back_and_stays_undone(host, name):
    project = Project(host, name, migrates=name == "migrating")
    project.up("bad", "b")
    project.has_run("one-a one-a")
    project.down()
    assert "app:bad, which was undone" in project.up("bad", "b")
    project.has_run("one-a one-a one-a")
    project.up("bad", "c")
    project.has_run("one-a one-a one-a one-c")
    project.says("its file names app:bad, which was undone")
    project.says("put app:one back into the Compose file, and run `edgek compose up -d`")
    project.edgek("rollout", "retry", "deploy/app")
    project.has_run("one-a one-a one-a one-c one-c")
    project.down()


def test_down_and_up_lose_no_update_and_the_old_file_settles_its_restore(host):
    project = Project(host, "down")
    project.down()
    project.up("two", "b")
    project.has_run("one-a two-b")
    project.down()
    project.up("two", "b")
    project.has_run("one-a two-b two-b")
    project.edgek("rollout", "accept", "deploy/app")
    project.edgek("rollout", "restart", "deploy/app")
    project.has_run("one-a two-b two-b two-b")
    assert len(project.points()) == 1

    host.edgek("project", "restore", "down", "--before-update", "--yes")
    host.edgek("project", "dismiss", "down")
    project.up("one", "a", "--wait")
    project.has_run("one-a one-a")
    project.down()


def test_an_earlier_version_warns_and_gets_a_point(host):
    project = Project(host, "earlier")
    project.up("two")
    project.has_run("one-a two-a")
    project.edgek("rollout", "accept", "deploy/app")
    (point,) = project.points()
    assert f"`edgek project restore earlier {point}`" in project.up("one")
    project.has_run("one-a two-a one-a")
    assert len(project.points()) == 2
    host.edgek("project", "restore", "earlier", point, "--yes")
    project.has_run("one-a one-a")
    project.down()


@pytest.mark.parametrize("name", ["passed", "probation"])
def test_an_undo_by_hand_never_runs_the_new_image_on_the_restored_data(host, name):
    project = Project(host, name)
    project.up("two")
    project.has_run("one-a two-a")
    if name == "passed":
        project.edgek("rollout", "accept", "deploy/app")
    project.edgek("stop", "--all")
    project.edgek("volume", "recover", "data", "--from", *project.points(), "--yes")
    project.edgek("rollout", "undo", "deploy/app", "--yes")
    project.edgek("start", "--all")
    project.has_run("one-a one-a")
    assert "app:two, which was undone" in project.up("two")
    project.down()


def test_an_edit_passes_an_update_that_waits_for_its_image(host):
    project = Project(host, "waiting")
    project.up("missing")
    project.says("update waits")
    project.up("missing", "b")
    project.has_run("one-a one-b")
    project.up("bad", "c")
    project.has_run("one-a one-b one-b")
    project.down()


def test_the_manifests_folder_keeps_an_image_undone_and_begins_a_new_history(host):
    project = Project(host, "dropped")
    project.up("bad")
    project.has_run("one-a one-a")
    project.down()
    for name in ("dropped", "fresh"):
        copy = shutil.copytree(project.folder, host.projects_dir / "linked" / name)
        (host.manifests_dir / name).symlink_to(copy)
    project.has_run("one-a one-a one-a")
    project.says("its file names app:bad, which was undone")
    until(lambda: host.json("get", "projecthistories", "-n", "fresh")["items"], host.seen, 120)
