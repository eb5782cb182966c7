"""What `edgek compose up` does beyond Docker's: updates, and failures that end a wait."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from edgek.api.codec import structure_lenient
from tests.e2e.conftest import Node, hosts
from tests.e2e.harness.projects import RUN, Project, shell
from tests.support.polling import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]


@pytest.fixture(scope="module")
def host() -> Iterator[Node]:
    with hosts(1, "bringup") as nodes:
        yield nodes[0]


def test_an_edited_tag_is_an_update_and_stays_undone(host):
    project = Project(host, "edited")
    project.write(app=project.load("1", "one", RUN), db=shell(RUN))
    assert "Restore point" not in project.edgek("compose up -d").stderr

    good = project.load("2", "two", RUN)
    project.write(app=good, db=shell(RUN))
    output = project.edgek("compose up -d").stderr
    assert "Restore point" in output
    assert "edgek project restore edited --before-update" in output
    assert project.versions() == {"one", "two"}
    project.edgek("update -n edited app --accept")

    project.write(app=project.load("3", "three", "echo no such column; exit 1"), db=shell(RUN))
    assert "no such column" in project.edgek("compose up -d", 1).stderr
    assert project.versions() == {"one", "two"}

    project.edgek("compose down")
    assert "would run localhost/edited:2" in project.edgek("compose up -d", 1).stderr
    assert "put localhost/edited:2 back" in project.edgek("compose up -d --no-retry").stderr
    assert project.versions() == {"one", "two"}
    containers = project.edgek("compose ps -q").stdout
    project.write(app=good, db=shell(RUN))
    output = project.edgek("compose up -d").stderr
    assert "app  Running" in output
    assert "Recreate" not in output
    assert project.edgek("compose ps -q").stdout == containers


def test_a_mistyped_tag_changes_nothing_of_a_project_that_is_down(host):
    project = Project(host, "mis_typed")
    app = project.load("1", "one", RUN)
    project.write(app=app)
    project.edgek("compose up -d")
    project.write(app={**app, "image": "localhost/mis_typed:99"})
    for verb in ("stop", "down"):
        project.edgek(f"compose {verb}")
        assert "pull localhost/mis_typed:99 for app" in project.edgek("compose up -d", 1).stderr
    project.write(app=app)
    assert "rewound" not in project.edgek("compose up -d").stderr
    assert not json.loads(project.edgek("project history mis_typed -o json").stdout)["items"]


def test_correcting_an_applied_tag_that_never_started_rewinds_nothing(host):
    project = Project(host, "never-ran")
    app = {**project.load("1", "one", RUN), "pull_policy": "never"}
    db = shell(RUN, volumes=["data:/data"])
    project.write(app=app, db=db)
    project.edgek("compose up -d")
    project.edgek("compose down")
    project.write(app={**app, "image": "localhost/never-ran:99"}, db=db)
    project.edgek("apply -f compose.yaml")
    until(lambda: "Up" in project.edgek("compose ps db").stdout, "db runs", 90)
    project.edgek("compose exec -T db touch /data/later")
    project.write(app=app, db=db)
    assert "rewound" not in project.edgek("apply -f compose.yaml --wait").stderr
    project.edgek("compose exec -T app ls /data/later")


@pytest.mark.parametrize(
    ("verb", "back"), [("stop", "compose up -d --yes"), ("down", "apply -f compose.yaml --wait")]
)
def test_after_a_stop_the_old_tag_only_offers_its_point(host, verb, back):
    project = Project(host, f"after-{verb}")
    old = project.load("1", "one", RUN)
    for app in (old, project.load("2", "two", RUN)):
        project.write(app=app)
        project.edgek("compose up -d")
    project.edgek(f"compose {verb}")
    project.write(app=old)
    assert "is an earlier version" in project.edgek(back).stderr
    started = project.edgek("compose exec -T app cat /data/versions").stdout
    assert started.split() == ["one", "two", "one"]


def test_data_that_is_replaced_by_hand_after_an_undone_update_of_another_service(host):
    project = Project(host, "major")
    old = project.load("17", "old", RUN)
    new = project.load("18", "new", RUN)
    app = {**project.load("app", "app", RUN), "restart": "always"}
    project.write(app=app, db=old)
    project.edgek("compose up -d")
    project.load("app", "broken", "exit 1")
    project.edgek("compose up -d", 1)  # The next attempt of db gets this one's number.
    (data,) = (
        Path(structure_lenient(volume).path())
        for volume in json.loads(host.edgek("get", "pv", "-o", "json"))["items"]
        if volume["spec"]["claimRef"]["namespace"] == "major"
    )
    project.edgek("compose down")
    (data / "versions").unlink()
    project.write(app=app, db=new)
    assert "that empties data" in project.edgek("compose up -d db").stderr
    project.edgek("compose up -d")
    why = ("edgek", "why", "deploy/db", "-n", "major")
    assert "phase is Probation" in host.run(*why, check=False).stdout
    project.edgek("compose down")

    (data / "versions").write_text("backup\n")
    project.write(app=app, db=old)
    assert "that empties data" in project.edgek("compose up -d").stderr
    assert project.versions() == {"backup", "old", "app"}


def test_an_undone_import_with_a_migration_fails_only_once(host):
    project = Project(host, "moved")
    app = project.load("latest", "one", RUN)
    after = {"migrate": {"condition": "service_completed_successfully"}}
    migrate = {**app, "command": ["true"]}
    project.write(app={**app, "restart": "always", "depends_on": after}, migrate=migrate)
    project.edgek("compose up -d")

    project.load("latest", "two", "exit 1")
    project.edgek("compose up -d", 1)
    assert project.versions() == {"one"}
    output = project.edgek("compose up -d").stderr
    assert "`edgek why moved` has the other choices" in output
    assert "edgek compose up -d --retry" in project.edgek("why moved").stdout
    assert "Created" not in output, "the rollback keeps the migration"

    project.load("latest", "three", RUN)
    assert "Restore point" in project.edgek("compose up -d").stderr
    assert project.versions() == {"one", "three"}


def test_a_version_that_never_listens_is_left_to_the_owner(host):
    project = Project(host, "deaf")
    project.write(app=project.load("1", "one", "exec httpd -f -p 30303"))
    project.edgek("compose up -d")
    history = ("get", "projecthistory", "-n", "deaf", "-o", "json")
    until(lambda: "30303" in host.edgek(*history), "its port is recorded", 60)

    project.write(app=project.load("2", "two", RUN))
    way_back = "project restore deaf --before-update"
    assert way_back in project.edgek("compose up -d", 1).stderr
    project.edgek(f"{way_back} --yes")
    assert "was undone" in project.edgek("compose up -d", 1).stderr
    project.edgek("compose up -d --no-retry")
    assert project.versions() == {"one"}


def test_a_silent_published_port_adds_no_step_to_that_of_its_upgrade(host):
    project = Project(host, "silent")
    ports = {"ports": ["30304:80"]}
    project.write(app=project.load("1", "one", "exec httpd -f -p 80") | ports)
    project.edgek("compose up -d")
    project.write(app=project.load("2", "two", RUN) | ports)
    project.edgek("compose up -d", 1)
    until(lambda: "behind the published port" in host.edgek("why", "silent"), "the warning", 60)
    assert project.edgek("status silent").stdout.count("Next:") == 1
    project.edgek(re.search("`edgek (update .* --accept)`", project.edgek("why").stdout)[1])
    until(lambda: "Next: if that port" in host.edgek("why", "silent"), "the update passes", 30)
    assert "No newer image" in project.edgek("update silent").stdout


@pytest.mark.parametrize("meanwhile", ["ps", "up -d"])
def test_one_command_brings_back_a_removed_volume(host, meanwhile):
    project = Project(host, f"trashed-{meanwhile[:2]}")
    project.write(app=project.load("1", "one", RUN))
    project.edgek("compose up -d")
    mark = "exec", "-T", "app", "sh", "-c", "echo kept >>/data/versions"
    host.edgek("compose", *mark, cwd=project.folder)
    (step,) = re.findall("^  edgek (.*)", project.edgek("compose down -v").stderr, re.M)
    project.edgek(f"compose {meanwhile}")
    if meanwhile == "up -d":  # It has made a new volume, which is replaced only with consent.
        assert "replaces the intact volume" in project.edgek(step, 1).stderr
        step += " --yes"
    project.edgek(step)
    project.edgek("compose up -d --wait")
    assert "kept" in project.versions()


def test_a_project_without_data_goes_back_by_its_tag(host):
    project = Project(host, "stateless")
    old, new = (project.load(tag, tag, RUN) | {"volumes": []} for tag in "12")
    said = []
    for app in (old, new, old):
        (project.folder / "compose.yaml").write_text(json.dumps({"services": {"app": app}}))
        said.append(project.edgek("compose up -d").stderr)
    assert "To go back: put localhost/stateless:1 back" in said[1]
    assert "stateless:1" in project.edgek("compose ps").stdout


def test_a_failure_for_good_ends_the_wait_until_it_is_mended(host):
    project = Project(host, "broken")
    after = {"my_db": {"condition": "service_healthy"}}
    app = shell(RUN, depends_on=after)
    project.write(app=app, my_db=shell("echo no password; exit 3", healthcheck={"test": "false"}))
    output = project.edgek("compose up -d", 1).stderr
    assert "app needs my_db: it exited (3)" in output
    assert "my_db | no password" in output
    assert "waiting will not help" in project.edgek("apply -f compose.yaml --wait", 1).stderr

    project.write(app=app, my_db=shell(RUN, healthcheck={"test": "true", "interval": "1s"}))
    project.edgek("apply -f compose.yaml --wait")


@pytest.mark.parametrize(("port", "address"), [(30401, ""), (30402, "127.0.0.1:")])
def test_a_taken_port_names_the_service_that_has_it(host, port, address):
    service = shell(RUN, ports=[f"{address}{port}:80"])
    first = Project(host, f"first{port}")
    first.write(my_web=service)
    first.edgek("compose up -d")
    second = Project(host, f"second{port}")
    second.write(my_app=service)
    output = second.edgek("compose up -d", 1).stderr
    assert f"in use by service my_web of the project first{port}" in output
    assert "pod" not in output.lower()
    for project in (second, first):
        project.edgek("compose down")


def test_down_spares_the_volumes_that_were_not_asked_for(host):
    project = Project(host, "spared")
    project.write(db=shell(RUN), app=shell(RUN, depends_on=["db"], volumes=["data:/data"]))
    project.edgek("compose create")
    project.edgek("compose down -v db")
    project.edgek("get -n spared pvc/data")

    project.edgek("compose create")
    project.write(db=shell(RUN))
    project.edgek("compose down -v --remove-orphans")
    project.edgek("get -n spared pvc/data")

    project.write(db=shell(RUN, volumes=["data:/data"]))
    project.edgek("compose create")
    project.write(db=shell(RUN, no_such_key=1))
    assert "nothing was changed" in project.edgek("compose down -v", 1).stderr

    other = Project(host, "unrelated")
    other.write(web=shell(RUN))
    assert "nothing was changed" in other.edgek("compose -p spared down -v", 1).stderr
    other.edgek("compose -p spared down")
    assert other.edgek("compose -p spared ps -aq").stdout == ""


def test_only_no_deps_starts_a_service_whose_migration_has_failed(host):
    project = Project(host, "unmigrated")
    after = {"migrate": {"condition": "service_completed_successfully"}}
    project.write(app=shell(RUN, depends_on=after), migrate=shell("exit 3"))
    project.edgek("compose up -d", 1)
    project.edgek("compose stop")
    assert "app needs migrate" in project.edgek("compose start", 1).stderr
    assert "app needs migrate" in project.edgek("compose start app", 1).stderr
    project.edgek("compose up -d --no-deps app")


def test_run_leaves_the_passwords_of_the_running_service(host):
    project = Project(host, "passwords")
    project.write(app=shell(RUN, environment={"PASSWORD": "old"}))
    project.edgek("compose up -d")
    project.write(app=shell(RUN, environment={"PASSWORD": "new"}))
    assert "PASSWORD=new" in project.edgek("compose run --rm --entrypoint env app").stdout
    project.edgek("compose restart")
    assert "PASSWORD=old" in project.edgek("compose exec app env").stdout


def test_apply_waits_for_an_image_that_may_yet_come(host):
    project = Project(host, "late")
    project.write(app={"image": "localhost/late:1", "pull_policy": "never"})
    output = project.edgek("apply -f compose.yaml --wait --timeout 12s", 1).stderr
    assert "localhost/late:1" in output
    assert "waiting will not help" not in output
