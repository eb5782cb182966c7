"""On a real host, no image starts on a Compose project's data before a restore point is taken."""

import json

import pytest

from tests.e2e.conftest import NAME, hosts
from tests.support.pods import archives
from tests.support.polling import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
LOG = "echo $MARK >> /data/log"


@pytest.fixture(scope="module")
def host():
    with hosts(1, f"{NAME[:7]}g") as (only,):
        yield only


class Project:
    """A project whose containers append the mark of their image to a file in its volume."""

    def __init__(self, host, name):
        self.host = host
        self.name = name
        self.folder = host.projects_dir / name
        self.folder.mkdir()
        self.first_id = self.build("app", "one")
        self.apply("app")
        self.has_run("one")

    def build(self, image, mark):
        file = self.folder / "image.tar"
        file.write_bytes(archives.docker(f"{self.name}-{image}:1", mark=f"{self.name}-{mark}"))
        return self.host.json("image", "import", str(file))["items"][0]["id"]

    def apply(self, *names):
        script = f"{LOG}; test $MARK != {self.name}-bad && exec sleep 9999".replace("$", "$$")
        service = {
            "pull_policy": "never",
            "restart": "always",
            "stop_grace_period": "0s",
            "command": ["/bin/sh", "-c", script],
            "volumes": ["data:/data"],
        }
        # A first peer on its network would give a service another template.
        services = {n: service | {"image": f"{self.name}-{n}:1", "networks": [n]} for n in names}
        networks = {name: {} for name in names}
        text = json.dumps({"services": services, "networks": networks, "volumes": {"data": {}}})
        (self.folder / "compose.yaml").write_text(text)
        self.host.edgek("apply", "-f", str(self.folder))

    def edgek(self, *argv, **options):
        return self.host.edgek(*argv, "-n", self.name, **options)

    def pod_spec(self):
        container = {
            "name": "tool",
            "image": f"{self.name}-tool:1",
            "command": ["/bin/sh", "-c", LOG],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        }
        volume = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
        return {"restartPolicy": "Never", "containers": [container], "volumes": [volume]}

    def create(self, api, kind, spec):
        doc = {"apiVersion": api, "kind": kind, "metadata": {"name": "tool"}, "spec": spec}
        self.edgek("apply", "-f", "-", input=json.dumps(doc))

    def log(self):
        read = ("edgek", "exec", "-n", self.name, "deploy/app", "--", "cat", "/data/log")
        return self.host.run(*read, check=False).stdout.split()

    def has_run(self, *marks):
        expected = [f"{self.name}-{mark}" for mark in marks]
        until(lambda: self.log() == expected, self.host.seen, 120)

    def points(self):
        return [p["name"] for p in self.host.json("project", "history", self.name)["items"]]

    def restore(self, target):
        self.host.edgek("project", "restore", self.name, target, "--yes")

    def has_image(self, image_id):
        return any(image["id"] == image_id for image in self.host.json("image", "ls")["items"])


def test_a_new_import_waits_for_a_restart_and_is_an_update(host):
    project = Project(host, "built")
    project.build("app", "two")
    project.edgek("delete", "pod", "--all")
    project.has_run("one", "one")
    assert not project.points()

    project.edgek("rollout", "restart", "deploy/app")
    project.has_run("one", "one", "two")
    (point,) = project.points()
    project.edgek("rollout", "accept", "deploy/app")
    refusal = host.run("edgek", "image", "rm", project.first_id, check=False)
    assert refusal.returncode
    assert f"delete-point built {point}" in refusal.stderr

    project.restore("--before-update")
    project.has_run("one", "one", "one")
    project.edgek("rollout", "restart", "deploy/app")
    project.has_run("one", "one", "one", "one")


def test_a_crashing_import_is_rolled_back_and_the_next_comes_with_up(host):
    project = Project(host, "crash")
    project.build("app", "bad")
    project.edgek("rollout", "restart", "deploy/app")
    project.has_run("one", "one")
    assert project.points()

    host.edgek("delete", "-f", str(project.folder))
    project.build("app", "three")
    project.apply("app")
    until(lambda: "crash-three" in project.log(), host.seen, 120)


def test_an_undone_image_does_not_return_under_another_name(host):
    project = Project(host, "alias")
    project.build("app", "two")
    project.edgek("rollout", "restart", "deploy/app")
    project.has_run("one", "two")
    project.restore("--before-update")
    project.build("other", "two")
    project.edgek("set", "image", "deploy/app", "app=alias-other:1")
    project.has_run("one", "one", "one")
    project.edgek("rollout", "retry", "deploy/app")
    project.has_run("one", "one", "one", "two")


def test_a_stopped_project_gets_its_point_before_it_starts(host):
    project = Project(host, "stopped")
    project.edgek("stop", "--all")
    project.build("app", "two")
    project.edgek("rollout", "restart", "deploy/app")
    project.edgek("start", "--all")
    until(lambda: "stopped-two" in project.log(), host.seen, 120)
    assert len(project.points()) == 1


def test_an_added_service_and_a_bare_pod_each_get_a_point(host):
    project = Project(host, "added")
    project.build("tool", "tool")
    project.create("v1", "Pod", project.pod_spec())
    project.has_run("one", "tool")
    project.build("more", "more")
    project.apply("app", "more")
    project.has_run("one", "tool", "more")
    first, _ = project.points()
    project.edgek("delete", "deploy/more")
    project.restore(first)
    project.has_run("one", "one")


def test_a_cron_job_needs_one_point_for_each_image_and_goes_back_with_the_data(host):
    project = Project(host, "cron")
    project.build("tool", "old")
    job = {"spec": {"template": {"spec": project.pod_spec()}}}
    project.create("batch/v1", "CronJob", {"schedule": "0 3 29 2 *", "jobTemplate": job})

    def run(name, *marks):
        project.edgek("create", "job", name, "--from", "cronjob/tool")
        project.has_run(*marks)
        project.edgek("delete", "job", name, "--cascade=foreground")

    run("a", "one", "old")
    run("b", "one", "old", "old")
    new_id = project.build("tool", "new")
    run("c", "one", "old", "old", "new")
    _, before_new = project.points()
    project.restore(before_new)
    run("d", "one", "old", "old", "one", "old")

    saved = project.points()[-1]
    assert saved in host.run("edgek", "image", "rm", "cron-tool:1").stderr
    assert project.has_image(new_id)
    host.edgek("project", "delete-point", "cron", saved, "--yes")
    until(lambda: not project.has_image(new_id), host.seen, 120)
