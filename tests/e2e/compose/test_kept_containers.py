"""A Compose container keeps its files and its log for as long as Docker's would."""

from __future__ import annotations

import shlex
import shutil
from collections.abc import Iterator

import pytest

from tests.e2e.conftest import NAME, Node, cluster, hosts
from tests.support.polling import until, until_equal

HOST = f"{NAME}k"
SCRIPT = (
    "trap 'exit 0' TERM; echo started; echo run >> /root/runs; "
    "while [ ! -e /tmp/end ]; do sleep 0.1; done; rm /tmp/end; echo ended; exit 3"
)
PROJECT = f"""
name: kept
services:
  db:
    image: localhost/edgek-hello:1
    restart: always
    entrypoint: [sh, -c, "{SCRIPT}"]
    environment: {{MODE: one}}
    volumes: [data:/data, {{type: tmpfs, target: /scratch}}]
    secrets: [key]
  app:
    image: localhost/edgek-hello:1
    restart: unless-stopped
    entrypoint: [sh, -c, "{SCRIPT}"]
    depends_on: [db]
  task:
    image: localhost/edgek-hello:1
    entrypoint: [sh, -c, "{SCRIPT}"]
volumes: {{data: {{}}}}
secrets: {{key: {{file: key.txt}}}}
"""


class Project:
    def __init__(self, node: Node) -> None:
        self.node, self.folder = node, node.projects_dir / "kept"

    def edgek(self, line: str, check: bool = True) -> str:
        done = self.node.run(
            "env", "-C", str(self.folder), "edgek", *shlex.split(line), check=check
        )
        return done.stdout

    def runs(self, service: str) -> int:
        """Return how many starts the container's own file has counted, or 0 if it does not run."""
        return self.edgek(f"compose exec -T {service} cat /root/runs", check=False).count("run")

    def log(self, service: str) -> list[str]:
        return self.edgek(f"compose logs --no-log-prefix {service}").split()

    def pods(self) -> dict[str, dict]:
        pods = self.node.json("get", "pods", "-n", "kept")["items"]
        return {pod["spec"]["containers"][0]["name"]: pod for pod in pods}


@pytest.fixture(scope="module")
def host() -> Iterator[Node]:
    with hosts(1, HOST) as (node,):
        yield node


@pytest.fixture
def project(host: Node) -> Iterator[Project]:
    made = Project(host)
    made.folder.mkdir(exist_ok=True)
    (made.folder / "compose.yaml").write_text(PROJECT)
    (made.folder / "key.txt").write_text("first")
    made.edgek("compose up -d")
    yield made
    made.edgek("compose down")
    assert made.pods() == {}


def test_a_crash_a_stop_a_restart_and_a_power_cut_keep_files_and_log(project: Project) -> None:
    project.edgek("compose exec -T db touch /tmp/end")
    until_equal(lambda: project.runs("db"), 2)
    assert project.log("db") == ["started", "ended", "started"]
    name = project.pods()["db"]["metadata"]["name"]
    assert project.edgek(f"logs -n kept {name} --previous").split() == ["started", "ended"]

    project.edgek("compose stop")
    assert project.edgek("compose ps -q") == ""
    assert project.edgek("compose ps -a").count("Exited (0)") == 3
    assert project.log("app") == ["started"]
    project.node.settled()
    project.edgek("compose start app")
    assert [project.runs(service) for service in ("db", "app", "task")] == [3, 2, 0]

    said = project.node.run("edgek", "compose", "-p", "kept", "restart", "db").stderr
    assert "recreated" not in said
    project.edgek("compose up -d")
    assert [project.runs(service) for service in ("db", "app", "task")] == [4, 2, 2]
    assert project.edgek("compose exec -T db cat /run/secrets/key") == "first"

    project.edgek("compose stop task")
    project.node.run("sync", "-f", str(project.node.state_dir))
    cluster("kill", project.node.name, name=HOST)
    cluster("restart", project.node.name, name=HOST)
    until_equal(lambda: [project.runs(service) for service in ("db", "app", "task")], [5, 3, 0])
    assert project.log("db").count("started") == 5
    project.edgek("start -n kept --all")
    until_equal(lambda: project.runs("task"), 3)
    assert "Recreated" not in project.edgek("events -n kept")


@pytest.mark.long
@pytest.mark.parametrize("start", ["compose start", "compose up -d", "start -n kept --all"])
def test_a_service_that_has_ended_starts_with_its_files(project: Project, start: str) -> None:
    project.edgek("compose kill task")
    project.edgek(start)
    until_equal(lambda: project.runs("task"), 2)
    project.edgek("compose exec -T task touch /tmp/end")
    until(lambda: "Exited (3)" in project.edgek("compose ps -a task"))
    project.edgek(start)
    until_equal(lambda: project.runs("task"), 3)


@pytest.mark.long
def test_one_whose_folder_a_power_cut_has_lost_is_recreated(project: Project) -> None:
    """That needs a cut within seconds of its creation, so the test removes the folder itself."""
    (status,) = project.pods()["db"]["status"]["containerStatuses"]
    id = status["containerID"].partition("://")[2]
    project.edgek("compose stop db")
    shutil.rmtree(project.node.state_dir / "storage/overlay-containers" / id)
    project.edgek("compose start db", check=False)
    until_equal(lambda: project.runs("db"), 1)
    assert "Podman has lost its storage" in project.edgek("events -n kept")


def test_an_edit_a_changed_secret_and_a_restore_recreate_it(project: Project) -> None:
    project.edgek("compose stop")
    (project.folder / "compose.yaml").write_text(PROJECT.replace("MODE: one", "MODE: two"))
    project.edgek("compose up -d")
    assert (project.runs("db"), project.runs("task"), project.log("db")) == (1, 2, ["started"])
    until_equal(lambda: len(project.node.json("get", "pods", "-n", "kept")["items"]), 3)

    volumes = project.pods()["db"]["spec"]["volumes"]
    (secret,) = (volume["secret"]["secretName"] for volume in volumes if "secret" in volume)
    (key,) = project.node.json("get", "secret", secret, "-n", "kept")["data"]
    project.edgek(f"""patch secret {secret} -n kept -p '{{"data": {{"{key}": "c2Vjb25k"}}}}'""")
    said = project.node.run("edgek", "compose", "-p", "kept", "restart", "db").stderr
    assert "service db was recreated" in said
    assert project.edgek("compose exec -T db cat /run/secrets/key") == "second"
    assert project.runs("db") == 1
    assert "because a Secret" in project.edgek("events -n kept")

    project.edgek("project snapshot kept")
    project.edgek("compose exec -T db touch /data/later")
    project.edgek("compose restart")
    assert (project.runs("db"), project.runs("task")) == (2, 3)
    project.edgek("project restore kept --at now --yes")
    until_equal(lambda: (project.runs("db"), project.runs("task")), (1, 1))
