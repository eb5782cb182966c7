"""The steps that `edgek compose up` prints after a failure lead back to Settled."""

import json
import re

import pytest

from tests.e2e.conftest import hosts
from tests.e2e.harness.projects import RUN, Project, shell

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]


@pytest.fixture(scope="module")
def host():
    with hosts(1, "upfails") as nodes:
        yield nodes[0]


def step_in(output):
    assert not re.search(r"(?i)\b(deploy|pod|claim|rollout|group|template)", output)
    (command,) = re.findall(r"Next: [^`]*`edgek ([^`]*)`", output)
    return command


@pytest.mark.parametrize(("name", "tag"), [("edited", "2"), ("moved", "1")])
def test_a_failed_upgrade_is_settled_in_at_most_two_steps(host, name, tag):
    project = Project(host, name)
    good = project.load("1", "one", RUN) | {"restart": "always"}
    project.write(app=good)
    project.edgek("compose up -d")
    project.write(app=good | project.load(tag, "two", "echo no such column; exit 1"))
    output = project.edgek("compose up -d", 1).stderr
    assert (
        f"The upgrade of {name} failed: service app exited twice with code 1.\n  | no such"
        in output
    )
    assert re.search(
        r"runs again, on its data of .* \d+ seconds since then were taken back", output
    )
    containers = project.edgek("compose ps -q").stdout
    if name == "edited":
        project.write(app=good)
        output = project.edgek(step_in(output)).stderr
    project.edgek(step_in(output))
    project.edgek("wait --settled --timeout=30s")
    project.edgek("compose up -d")
    assert (project.versions(), project.edgek("compose ps -q").stdout) == ({"one"}, containers)

    project.write(app=good | project.load("3" if name == "edited" else tag, "three", RUN))
    assert "Restore point" in project.edgek("compose up -d").stderr
    project.edgek(step_in(project.edgek(f"project restore {name} --before-update --yes").stdout))
    project.edgek("wait --settled --timeout=30s")
    project.edgek(f"why {name}")
    project.edgek("compose down")


def test_a_wrong_image_and_a_taken_address_are_told_in_the_words_of_the_file(host):
    project = Project(host, "wrong")
    project.write(app=shell(RUN))
    project.edgek("compose up -d")
    project.write(app=shell(RUN, image="localhost/wrong:9"))
    output = project.edgek("compose up -d", 1).stderr
    assert "VOLUME" not in output
    project.write(app=shell(RUN))
    project.edgek(step_in(output))
    project.edgek("wait --settled --timeout=30s")

    project.write(app=shell(RUN, ports=["30411:80"]) | {"x-edgek": {"address": host.address}})
    assert f"x-edgek.address: {host.address} is" in project.edgek("compose up -d", 1).stderr


def test_ps_shows_the_result_of_the_images_own_check(host):
    project = Project(host, "checked")
    app = project.load("1", "one", RUN, Healthcheck={"Test": ["CMD", "true"], "Interval": 10**9})
    project.write(app=app, off=app | {"healthcheck": {"disable": True}}, plain=shell(RUN))
    project.edgek("compose up --wait")
    rows = map(json.loads, project.edgek("compose ps --format json").stdout.splitlines())
    assert {it["Service"]: it["Health"] for it in rows} == {
        "app": "healthy",
        "off": "",
        "plain": "",
    }
