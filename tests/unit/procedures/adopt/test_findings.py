"""What the plan says of Docker's addresses, of files outside mounts, and of unusable paths."""

import sys
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Network
from types import SimpleNamespace

import pytest

from edgek.cli.console import Terminal
from edgek.client.failure import Failure
from edgek.procedures.adopt.checks import findings
from edgek.procedures.adopt.needs import grants, trial
from edgek.util import mountinfo
from tests.unit.procedures.adopt.docker_project import site  # noqa: F401


@pytest.mark.parametrize(
    ("value", "is_named"),
    [
        ("127.0.0.1,172.*", True),
        ("172.*.*.*", True),
        ("172.16.0.0/12", True),
        ("postgres://me:hunter2@172.18.0.5:5432/db", True),
        ("172.16.0.0/12 10.0.0.0/8", False),
        ("0.0.0.0/0", False),
        ("0.0.0.0", False),
        ("192.168.1.10", False),
        ("v172.18.0.1 172.18 172.18.0.1.5 999.*", False),
    ],
)
def test_a_variable_with_dockers_addresses_is_named(site, monkeypatch, value, is_named):  # noqa: F811
    monkeypatch.setattr(findings, "_docker_subnets", lambda: {IPv4Network("172.18.0.0/16"): "shop"})
    settings = SimpleNamespace(pod_cidr="10.42.0.0/16")
    monkeypatch.setattr("edgek.procedures.hosts.network_grants.read_settings", lambda: settings)
    site.runs("web", Env=[f"ALLOW={value}"], running=False)
    said = "".join(findings.notes(site.containers))
    assert ("shop-web-1's ALLOW has an address of Docker's network shop" in said) == is_named
    assert ("Pods have addresses in 10.42.0.0/16" in said) == is_named
    assert value not in said


def test_files_outside_the_mounts_are_named_without_the_usual_noise(site):  # noqa: F811
    site.runs("web", site.bind("conf", "/etc/app.conf"))
    (web,) = site.containers
    web.doc["State"]["StartedAt"] = "2020-01-01T00:00:00.123456789Z"
    noise = "/tmp/a /var/cache/nginx/b /app/__pycache__/c /app/web.pid /etc/app.conf /etc/passwd"
    noise += " /sbin/docker-init"
    for name in ("/app/notes.db", "/app/settings", *noise.split()):
        (site.folder / name[1:]).parent.mkdir(parents=True, exist_ok=True)
        (site.folder / name[1:]).write_text("12")
    changes = "C /app\nA /app/notes.db\nC /app/settings\nD /app/old\n"
    changes += "".join(f"A {name}\n" for name in noise.split())
    found = findings.kept_files(web, changes, str(site.folder))
    assert found == {"/app/notes.db": 2, "/app/settings": 2}
    web.doc["State"]["StartedAt"] = (datetime.now(UTC) - timedelta(seconds=30)).isoformat()
    assert findings.kept_files(web, changes, str(site.folder)).keys() == {"/app/notes.db"}


def test_one_refusal_has_each_problem_and_a_closed_path_is_one(site, monkeypatch):  # noqa: F811
    monkeypatch.setattr(grants, "_edgek_may", lambda test, _: test == "-r")
    site.runs("db", health="unhealthy")
    site.runs("web", site.bind("/var/lib", "/data"))
    text = "services: {db: {image: app}, web: {image: app, volumes: ['/var/lib:/data']}}"
    with pytest.raises(Failure, match=r"(?s)db is unhealthy.*/var/lib cannot be granted.*:ro"):
        site.plan(text)
    assert not site.plan(text.replace(":/data", ":/data:ro"), without=["db"]).doubts


def test_what_several_grants_print_is_said_once(capsys):
    said = set()
    for code in (0, 3):
        program = f"print('Granted: ufw {code}'); print('Ports are open.'); exit({code})"
        assert (
            grants._run(
                [sys.executable, "-S", "-c", f"from sys import exit; {program}"], said, Terminal()
            )
            == code
        )
    assert capsys.readouterr().out == "  Ports are open.\n"


def test_the_trial_writes_to_each_mount_below_a_folder(monkeypatch, tmp_path):
    rows = ["1 0 8:1 / / rw - ext4 a rw"]
    mounts = {"disk": "/ ext4", "bind": "/srv overlay", "mods": "/ overlay", "proc": "/ proc"}
    mounts[f"overlay2/{'0a' * 32}/merged"] = "/ overlay"  # a container's
    for id, (name, about) in enumerate(mounts.items(), 2):
        (tmp_path / name).mkdir(parents=True)
        root, kind = about.split()
        rows.append(f"{id} 1 9:{id} {root} {tmp_path / name} rw - {kind} a rw")
    monkeypatch.setattr(trial, "entries", lambda: mountinfo.parse("\n".join([*rows, ""])))
    monkeypatch.setattr(trial, "is_personal", bool)
    monkeypatch.setattr(trial, "_may_use", lambda *_: True)
    monkeypatch.setattr(trial.processes, "users", lambda _: ["root"])
    plan = SimpleNamespace(
        record=SimpleNamespace(project="shop"),
        source=SimpleNamespace(containers=[SimpleNamespace(service="web")]),
        binds=lambda _: {str(tmp_path): True},
    )
    (write,) = trial._uses(plan)
    assert write.paths == [str(tmp_path / name) for name in ("", "bind", "disk", "mods")]
