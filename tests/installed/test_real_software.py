"""From the wheel alone to nginx, Redis and Mosquitto on Debian 13, and then that host's life:
another install, a new Python, an uninstall. The tests share the host; the last one purges it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.installed.harness.cache import IMAGES, PYTHON
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until

pytestmark = pytest.mark.long

MANIFESTS = sorted((Path(__file__).parent / "manifests").glob("*.yaml"))
APPS = [manifest.stem for manifest in MANIFESTS]
KINDS = "nodes,namespaces,deployments,replicasets,services,configmaps,secrets"


@pytest.fixture(scope="module")
def host(boot) -> Host:
    host = boot("shelf")
    host.fetch_wheel()
    host.run("/root/v/bin/edgek install")
    host.run("mv /root/v /root/away")  # the installation must not depend on where it came from
    *by_name, piped = IMAGES
    for archive in by_name:
        host.run(f"edgek image import /opt/images/{archive}")
    host.run(f"cat /opt/images/{piped} | edgek image import -")
    for manifest in MANIFESTS:
        host.run(f"cat > /etc/edgek/{manifest.name}", manifest.read_text())
    until(lambda: len(host.get("deployments")["items"]) == len(APPS), "the Deployments", PATIENCE_S)
    host.settle()
    host.run("edgek create secret generic applied --from-literal=word=sesame")
    host.run("mv /root/away /root/v")
    return host


def ask(host: Host, app: str) -> None:
    """Use the application with its own client, through its Service."""
    address = host.service_address(app)
    if app == "redis":
        assert host.run(f"redis-cli -h {address} set door open") == "OK\n"
        assert host.run(f"redis-cli -h {address} get door") == "open\n"
    elif app == "mosquitto":
        host.run(f"mosquitto_pub -h {address} -t hall/door -m open -q 1 --retain")
        assert host.run(f"mosquitto_sub -h {address} -t 'hall/#' -C 1 -W 30") == "open\n"
    else:
        assert "Welcome to nginx" in host.run(f"curl -fsS -m 30 http://{address}/")


@pytest.mark.parametrize("app", APPS)
def test_each_answers_its_own_client_through_its_service(host, app):
    ask(host, app)


def test_nginx_runs_as_the_user_of_its_image_and_its_log_can_be_read(host):
    for app, user in (("nginx", "root"), ("nginx-www", "www-data")):
        assert host.run(f"edgek exec deploy/{app} -- id -un") == f"{user}\n"
        host.run(f"curl -sS http://{host.service_address(app)}/seen")
        until(
            lambda app=app: "GET /seen" in host.run(f"edgek logs deploy/{app}"),
            "the log",
            PATIENCE_S,
        )


def test_doctor_finds_the_installation_sound_with_and_without_the_agent(host):
    before = host.workloads()
    with_agent = host.attempt("edgek doctor -o json")
    host.run("systemctl stop edgek")
    without = host.attempt("edgek doctor -o json")
    host.run("systemctl start edgek")
    for done in (with_agent, without):
        report = json.loads(done.stdout)
        found = {finding["check"] for finding in report["findings"]}
        assert found <= {"cgroups", "clock", "kernel"}  # a rig has this machine's
        assert done.returncode == (1 if found else 0)
        assert {"installation", "user", "ids", "podman", "ports"} <= set(report["passed"])
    host.settle()
    assert host.workloads() == before


@pytest.mark.parametrize("edgek", ["/root/v/bin/edgek", "edgek"])
def test_a_second_install_restarts_nothing(host, edgek):
    before = host.invocations(), host.workloads()
    host.run(f"{edgek} install")
    assert (host.invocations(), host.workloads()) == before


def test_install_repairs_an_environment_whose_python_was_upgraded(host):
    before = host.workloads()
    host.run(f"cd /opt/edgek/venv/lib && mv python{PYTHON} python3.12")
    host.run("/root/v/bin/edgek install")
    host.run("systemctl restart edgek")
    host.settle()
    assert host.workloads() == before
    assert host.run("edgek exec deploy/redis -- redis-cli ping") == "PONG\n"


@pytest.mark.parametrize("answer", ["", "n\n"])
def test_purge_without_consent_removes_nothing(host, answer):
    before = host.invocations(), host.workloads(), host.uids(KINDS)
    assert host.attempt("edgek uninstall --purge", answer).returncode != 0
    assert (host.invocations(), host.workloads(), host.uids(KINDS)) == before


def test_uninstall_and_install_bring_the_same_objects_back(host):
    uids, addresses = host.uids(KINDS), [host.service_address(app) for app in APPS]
    host.run("edgek uninstall")
    for path in ("/usr/local/bin/edgek", "/opt/edgek/venv", "/etc/systemd/system/edgek.service"):
        assert not host.exists(path)
    assert host.attempt("pgrep -a 'edgek|nginx|redis|mosquitto'").stdout == ""
    assert "edgek" not in host.run("nft list tables")

    host.run("/root/v/bin/edgek install")
    host.settle()
    assert host.uids(KINDS) == uids
    assert [host.service_address(app) for app in APPS] == addresses
    assert host.get("secret applied")["data"] == {"word": "c2VzYW1l"}
    for app in APPS:
        ask(host, app)


def test_purge_removes_the_data_and_leaves_the_manifests_that_a_person_wrote(host):
    host.run("edgek uninstall --purge --yes")
    for path in ("/var/lib/edgek", "/opt/edgek", "/run/edgek", "/usr/local/bin/edgek"):
        assert not host.exists(path)
    assert host.attempt("id edgek").returncode != 0
    assert host.run("ls /etc/edgek").split() == sorted(manifest.name for manifest in MANIFESTS)
