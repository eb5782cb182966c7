"""`edgek compose up --retry`, and the refusal to start an earlier image on empty data."""

from __future__ import annotations

import re

import pytest

from tests.e2e.conftest import hosts
from tests.e2e.harness.projects import RUN, Project, shell

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]
NEEDS_NEW_DATA = f"busybox grep -q one /data/versions && exit 1; {RUN}"


@pytest.fixture(scope="module")
def host():
    with hosts(1, "upretry") as nodes:
        yield nodes[0]


@pytest.mark.parametrize(
    ("name", "tag", "meanwhile"),
    [
        ("down", "2", "down"),
        ("running", "2", "ps"),
        ("removed", "2", "down -v"),
        ("edited", "2", "down"),
        ("moved", "1", "down"),
        ("moved-removed", "1", "down -v"),
    ],
)
def test_a_retry_runs_what_the_file_names_after_a_point(host, name, tag, meanwhile):
    project = Project(host, name)
    project.write(app=project.load("1", "one", RUN), db=shell(RUN))
    project.edgek("compose up -d")
    new = project.load(tag, "two", NEEDS_NEW_DATA)
    project.write(app=new, db=shell(RUN))
    project.edgek("compose up -d", 1)
    if name == "edited":
        project.write(app={**new, "environment": {"A": "b"}}, db=shell(RUN))
        assert "further edits apply to it" in project.edgek("compose up -d --no-retry").stderr
    project.edgek("compose exec -T app sh -c >/data/versions")
    project.edgek(f"compose {meanwhile}")
    project.edgek("compose --dry-run up -d --retry")
    said = project.edgek("compose up -d", 1).stderr
    if f"`edgek why {name}` has the other choices" in said and "nothing was changed" not in said:
        assert "--retry" not in said
        said = project.edgek(f"why {name}").stdout
    assert re.search("edgek compose up (-d --retry|--retry -d)", said)

    output = project.edgek("compose up -d --retry").stderr
    assert "undone" not in output
    assert "Restore point" in output or meanwhile == "down -v"
    assert project.versions() == {"two"}
    assert "app  Running" in project.edgek("compose up -d --retry").stderr
    project.edgek("compose down")


def test_a_terminal_is_asked_before_a_rewind_and_before_an_earlier_image(host):
    project = Project(host, "asked")

    def up(keys, flags=""):
        argv = ("script", "-qec", f"edgek compose up -d {flags}", "/dev/null")
        return host.run(*argv, cwd=project.folder, input=keys, check=False).stdout

    old = project.load("1", "one", RUN)
    new = project.load("2", "two", RUN)
    for app in (old, new):
        project.write(app=app)
        project.edgek("compose up -d")
    project.write(app=old)
    assert "nothing was changed" in project.edgek("compose up -d --yes", 1).stderr
    assert "rewind all data of asked" in up("\n")
    assert project.versions() == {"one", "two"}
    assert "The data is rewound" in up("b\n")
    assert project.versions() == {"one"}

    project.write(app=new)
    assert "nothing was changed" in up("\n")
    output = up("e\n", "&& echo succeeded")
    assert "would run localhost/asked:1" in output
    assert "succeeded" in output
    assert project.versions() == {"one"}
    assert "Restore point" in up("r\n")
    assert project.versions() == {"one", "two"}

    project.edgek("project restore asked --before-update --yes")
    project.write(app=old)
    output = up("")
    assert "?" not in output
    assert "Started" in output or "Running" in output
