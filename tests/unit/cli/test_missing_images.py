"""`edgek project restore` with a plan in which a service's image is gone."""

import re
import shlex
from urllib.parse import parse_qsl, urlsplit

import pytest
from click.testing import CliRunner

from edgek.cli import naming
from edgek.cli.projects import restore
from edgek.client.failure import Failure
from edgek.client.routes import projects
from edgek.procedures.restore import own_files, planning

POINT = {
    "name": "monday",
    "takenAt": "2026-06-01T12:00:00Z",
    "reason": "Manual",
    "store": "local",
    "foreign": False,
    "versions": [],
}
OLD, NEW = ({"image": f"app:{number}", "version": "", "digest": ""} for number in (1, 2))
UNREADY = {"workload": "deployment/web", "reason": "its pods are starting", "failing": False}
DONE = {"outcome": "Done", "point": "saved", "notes": [], "unready": [UNREADY], "confirmed": False}


@pytest.fixture
def plan(monkeypatch):
    """The agent's plan. It gets the key "asked" once the restore is requested."""
    planned = {
        "project": "shop",
        "point": POINT,
        "claims": [{"name": "db", "folder": ""}],
        "changes": [{"workload": "deployment/web", "from": [NEW], "to": [OLD]}],
        "notes": [],
        "replaces": None,
        "request": "",
        "doneRequest": "",
        "missingImages": [{"workload": "deployment/web", "image": "app:1", "running": True}],
    }

    def call(_client, method, *_, point="", **query):
        if method == "GET":
            return DONE
        if query.get("dryRun"):
            return planned
        planned["asked"] = dict(parse_qsl(urlsplit(projects.url(**query)).query))
        return {"request": "1"}

    monkeypatch.setattr(naming, "project", lambda _, name, __: name)
    monkeypatch.setattr(planning, "point_name", lambda *_: "monday")
    monkeypatch.setattr(projects, "call", call)
    monkeypatch.setattr(own_files, "differences", lambda *_: [])
    monkeypatch.setattr(own_files, "missing", lambda *_: [])
    return planned


def run(command):
    return CliRunner().invoke(restore.restore, [*shlex.split(command)[3:], "--yes"])


def test_a_running_service_is_not_stopped_until_the_printed_command_is_run(plan):
    refusal = run("edgek project restore shop monday --discard-present").exception
    assert "asked" not in plan
    assert isinstance(refusal, Failure)
    files, go_on = re.findall(r"edgek project restore .*", refusal.hint)
    assert "--file db: --to" in files
    assert "run: edgek rollout retry deployment/web -n shop" in run(go_on).output
    assert plan["asked"].pop("id")
    assert plan["asked"] == {"discard": "true", "files": "true"}


def test_a_service_that_is_down_anyway_holds_up_no_restore(plan):
    plan["missingImages"][0]["running"] = False
    assert "web stays down" in run("edgek project restore shop monday").output
    assert "asked" in plan
