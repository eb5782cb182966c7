"""`edgek compose down`, `stop` and `kill` on real hosts, in what Docker has no equal for."""

import json
import re
import shlex

import pytest

from tests.e2e.conftest import NAME, cluster, hosts

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
CLUSTER = f"{NAME[:7]}w"
SCRIPT = (
    "trap 'sleep {}; echo {} >> /data/log; exit' TERM; echo opens >> /data/log; sleep 9999 & wait"
)


@pytest.fixture(scope="module")
def pair():
    with hosts(2, CLUSTER) as both:
        yield both


class Project:
    """An app and its database, which are slow to close a log. It is driven from the other host."""

    def __init__(self, pair, name, grace="30s", app_closes_s=3):
        self.host, self.other = pair
        self.name = name
        self.folder = self.host.projects_dir / name
        self.folder.mkdir()
        common = {
            "image": "localhost/edgek-hello:1",
            "entrypoint": ["sh", "-c"],
            "restart": "always",
            "stop_grace_period": grace,
            "volumes": ["data:/data"],
            "x-edgek": {"nodeName": self.host.name},
        }
        services = {
            "db": common | {"command": [SCRIPT.format(2, "db")]},
            "app": common | {"command": [SCRIPT.format(app_closes_s, "app")], "depends_on": ["db"]},
        }
        text = json.dumps({"services": services, "volumes": {"data": {}}})
        (self.folder / "compose.yaml").write_text(text)
        self.up()

    def up(self):
        self.host.edgek("compose", "up", "--wait", cwd=self.folder)

    def compose(self, *argv, **options):
        return self.other.run("edgek", "compose", "-p", self.name, *argv, **options)

    def log(self):
        return self.host.edgek("volume", "cat", f"{self.name}/data:log").split()


def test_delete_returns_with_closed_files_and_the_trash_gives_them_back(pair):
    project = Project(pair, "till")
    project.host.edgek("delete", "-f", str(project.folder))
    closed = ["opens", "opens", "app", "db"]
    assert project.log() == closed
    assert "nothing was changed" in project.compose("down", "-v", input="", check=False).stderr
    file = project.folder / "external.yaml"
    file.write_text("volumes: {data: {external: true, name: till_data}}")
    project.up()
    files = ("-f", "compose.yaml", "-f", file.name)
    project.host.edgek("compose", *files, "down", "-v", cwd=project.folder)
    closed *= 2
    assert project.log() == closed
    asked = ("script", "-qec", "edgek compose -p till down -v", "/dev/null")
    lines = project.other.run(*asked, input="r\n").stdout.splitlines()
    project.up()
    assert project.log() == ["opens", "opens"]
    project.compose("stop", "-t", "0")
    project.host.run(*shlex.split(lines[-1]), "--yes")
    assert project.log() == closed


def test_a_timeout_extends_the_grace_period_and_keeps_the_order(pair):
    project = Project(pair, "slow", grace="1s", app_closes_s=15)
    project.compose("stop", "-t", "60")
    assert project.log() == ["opens", "opens", "app", "db"]


def test_a_killed_service_stays_down_until_up(pair):
    project = Project(pair, "killed")
    project.compose("kill", "app")
    cluster("restart", project.host.name, name=CLUSTER)
    project.host.edgek("compose", "restart", "db", cwd=project.folder)
    assert re.search(r"Service app of \S+ was killed", project.host.edgek("status", check=False))
    project.up()
    assert project.log() == ["opens", "opens", "db", "opens", "opens"]


def test_down_fails_while_the_host_is_unreachable(pair):
    project = Project(pair, "away", grace="0s")
    cluster("cut", project.host.name, name=CLUSTER)
    for _ in range(2):
        done = project.compose("down", check=False)
        assert done.returncode == 1
        assert f"host {project.host.name} is unreachable" in done.stderr
        assert "repeat this command" in done.stderr
    assert "out of date" in project.compose("ps").stderr
    text = (project.folder / "compose.yaml").read_text()
    copy = project.other.projects_dir / "away"
    copy.mkdir(exist_ok=True)
    (copy / "compose.yaml").write_text(text)
    done = project.other.run("edgek", "delete", "-f", str(copy), check=False)
    assert done.returncode == 0
    assert "is unreachable" in done.stderr
    cluster("mend", name=CLUSTER)
