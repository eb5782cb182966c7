"""`edgek install` over a release that is at work."""

from __future__ import annotations

import json
import re

import pytest

from edgek import __version__
from edgek.api.levels import LEVEL, LEVEL_MIN
from edgek.host.install import environment, sample
from tests.e2e.harness import fencing
from tests.installed.harness import cache, environments, pod_remains, releases
from tests.installed.harness.host import AS_EDGEK, stalled_agent
from tests.installed.harness.traffic import traffic
from tests.support import release
from tests.support.objects import queued_jobs
from tests.support.paths import ROOT
from tests.support.polling import until_equal
from tests.support.server.curl_login import Login

LEDGER = f"""
services:
  app:
    image: {sample.IMAGE}
    init: true
    restart: unless-stopped
    entrypoint: [sleep, "9999"]
    volumes: ["./data:/data", "cache:/cache"]
volumes: {{cache: {{}}}}
"""
STORED = "nodes,deployments,replicasets,services,jobs,pvc,pv,restorepoints"
pytestmark = pytest.mark.skipif(
    not release.is_available(), reason="needs the released commits in git"
)


@pytest.fixture(scope="module")
def host(boot):
    """One host serves all releases, because each test ends with a purge."""
    host = boot("old")
    host.fetch_wheel()
    return host


def in_ledger(host, script):
    return host.run(f"edgek exec -n ledger deploy/app -- sh -c '{script}'")


def write(host, row):
    in_ledger(host, f"echo {row} | tee -a /data/rows /cache/rows")


def rows(host):
    """Return the rows of the folder, and then those of the named volume."""
    return in_ledger(host, "cat /data/rows /cache/rows").split()


def running(host):
    """Return the containers' ids and processes, and each started pod's restarts."""
    pods = host.get("pods -A")["items"]
    statuses = [each for pod in pods for each in pod["status"].get("containerStatuses", ())]
    processes = host.run(f"{AS_EDGEK} podman ps --all --format '{{{{.ID}}}} {{{{.Pid}}}}' | sort")
    return processes, {each["containerID"]: each["restartCount"] for each in statuses}


def sweep(name):
    """Return the command of a Job whose one result is its name."""
    options = f"-n lab --image {sample.IMAGE} --requests cpu=10m --results /out=results --follow"
    return f"edgek create job {name} {options} -- sh -c 'echo {name} > /out/name'"


def results(host):
    host.run("edgek volume cp -n lab results:/ /root/results")
    return host.run("find /root/results -name name -exec cat {} + | sort").split()


def level(host):
    (only,) = json.loads(host.run("edgek members -o json"))["members"]
    return only["featureLevel"]


def main_containers(host):
    """Return the ids of the sample's running containers, in Podman's pods or not."""
    return set(host.run(f"{AS_EDGEK} podman ps -q --filter ancestor={sample.IMAGE}").split())


def assert_fences_a_new_light_pod(host):
    """Its root stays mounted while the agent is stalled, so conmon's wrapper is in use too."""
    before = pod_remains.light_pods(host)
    host.run("edgek voters set $(hostname) --lease 5s; edgek apply -f -", fencing.POLICY)
    host.run("edgek apply -f -", fencing.POD)
    until_equal(lambda: pod_remains.light_pods(host), [*before, "once"])
    with stalled_agent(host):
        until_equal(lambda: host.run("pgrep -c 'conmon|flock'"), f"{len(before)}\n")
        assert host.run(pod_remains.MOUNTS).count("/merged") == len(before) + 1
    host.run("edgek delete pod/once workloadpolicy/once")


def commands_of(heading):
    """Return the first block of commands under a heading of the manual's page on a host's state."""
    page = (ROOT / "edgek/docs/host-state.md").read_text()
    return re.search(rf"^## {heading}\n.*?```sh\n(.*?)```", page, re.S | re.M)[1].replace(
        "sudo ", ""
    )


@pytest.mark.story("upgrade from the release")
def test_the_work_the_data_and_the_login_of_the_last_release_outlast_the_upgrade(boot):
    host = boot("pi")
    releases.install(host, release.LAST, "--sample")
    host.run("mkdir -p /home/pi/ledger/data; cat > /home/pi/ledger/compose.yaml", LEDGER)
    host.run("edgek host folder /home/pi/ledger --keep-owners --trust-edgek")
    host.run("cd /home/pi/ledger; edgek compose up -d --wait")
    write(host, "first")
    point = json.loads(host.run("edgek project snapshot ledger -o json"))["point"]["name"]
    write(host, "second")
    login = Login(host.run)
    host.run(f"edgek create namespace lab; {sweep('early')}")
    host.run("edgek apply -f -", queued_jobs.manifest(host.get("node pi")))
    until_equal(lambda: queued_jobs.places(host.run("edgek get jobs")), queued_jobs.NAMES[1:])
    host.run("edgek wait --for=condition=Ready pods -l job-name=pear --timeout=120s")
    assert level(host) == release.level_of(release.LAST)
    uids, containers = host.uids(STORED), running(host)

    with traffic(host, "/opt/edgek/venv/bin/python"):
        environments.upgrade(host)
        assert rows(host) == ["first", "second"] * 2
    assert level(host) == LEVEL
    assert f"edgek {__version__}" in host.run("edgek status || true")
    assert (host.uids(STORED), running(host)) == (uids, containers)
    until_equal(login.status, 200)
    releases.assert_nothing_is_above(LEVEL_MIN, host)

    host.run(f"edgek {' '.join(queued_jobs.END_THE_FIRST)}")
    host.run(f"edgek project restore ledger {point} --yes")
    assert rows(host) == ["first"] * 2
    assert host.run("cat /home/pi/ledger/data/rows") == "first\n"
    host.run("edgek wait --for=condition=Complete jobs --all --timeout=120s")
    assert queued_jobs.starts(host.get("pods -l job-name")["items"]) == queued_jobs.NAMES
    host.run(sweep("late"))
    assert results(host) == ["early", "late"]
    host.run("edgek project dismiss ledger")
    host.settle()


@pytest.mark.long
@pytest.mark.timeout(600)
def test_only_the_saved_state_leads_back_to_the_last_release_and_no_pod_runs_twice(boot):
    host = boot("back")
    releases.install(host, release.LAST, "--sample")
    host.run(commands_of("Save a host's state"))
    environments.upgrade(host)
    releases.await_level_of_members(host)
    host.run("edgek rollout restart deployment/hello && edgek rollout status deployment/hello")
    until_equal(lambda: len(host.get("pods")["items"]), 2)
    host.settle()
    servers, containers = main_containers(host), running(host)[1]
    assert len(pod_remains.light_pods(host)) == len(servers) == 2
    mounts = host.run(pod_remains.MOUNTS)
    cache.sh("cp", "-aT", environments.released_environment(), host.path("/root/last"))
    host.run(f"dpkg-query --show > /root/last/{environment.CONTENTS}")
    install_the_release = environments.INSTALL_THE_COPY.replace("/new/", "/last/")

    with traffic(host, "/root/last/bin/python"):
        done = host.attempt(install_the_release)
    assert done.returncode == 1
    assert "it was written by a newer edgek" in done.stderr
    assert "the previous version is running again" in done.stderr
    host.settle()
    assert f"edgek {__version__}" in host.run("edgek status")
    assert (main_containers(host), running(host)[1]) == (servers, containers)
    assert host.run(pod_remains.MOUNTS) == mounts
    assert_fences_a_new_light_pod(host)

    host.run(commands_of("Restore a host's state").replace("systemctl start edgek", "true"))
    host.run("edgek uninstall")
    host.run(install_the_release)
    host.settle()
    assert level(host) == LEVEL_MIN
    until_equal(lambda: len(main_containers(host) - servers), 2)
    assert not main_containers(host) & servers
    assert pod_remains.light_pods(host) == []
    assert len(pod_remains.remains(host)["links"]) == 2


@pytest.mark.long
@pytest.mark.parametrize("commit", release.COMMITS)
def test_the_wheel_upgrades_a_quickstart_with_no_restart_and_no_lost_request(
    host, commit, tmp_path
):
    checkout = f"/srv/{commit}"
    cache.sh("git", "-C", ROOT, "archive", "-o", tmp_path / "release.tar", commit)
    host.unpack(tmp_path / "release.tar", checkout)
    host.run(f"{checkout}/scripts/quickstart", timeout_s=600)
    host.run(f"ln -sf {checkout}/.venv/bin/edgek /usr/bin/edgek")  # /usr/local/bin comes first
    if has_grants := commit not in (release.LEVEL_1, release.LEVEL_2):
        host.run("edgek host privileged")
    uids, workloads = host.uids("nodes,deployments,replicasets,services"), host.workloads()
    agent = host.run("systemctl show --property InvocationID edgek")

    with traffic(host, f"{checkout}/.venv/bin/python") as bodies:
        releases.fail_to_upgrade(host, "/root/v")
        host.run("/root/v/bin/edgek install")
        host.settle()
        host.run("edgek exec deploy/hello -- wget -qO- http://hello/")

    assert host.run("systemctl show --property InvocationID edgek") != agent
    host.run("diff -r -x __pycache__ {/root/v,/opt/edgek/venv}/lib/python3*/site-packages/edgek")
    assert host.uids("nodes,deployments,replicasets,services") == uids
    assert host.workloads() == workloads
    releases.await_level_of_members(host)
    assert level(host) == LEVEL
    grants = json.loads(host.run("edgek host list -o json"))["grants"]
    assert [(g["type"], g["state"]) for g in grants] == [("privileged", "granted")] * has_grants

    host.run("edgek rollout restart deployment/hello && edgek rollout status deployment/hello")
    assert host.run(f"curl -fsS http://{host.service_address('hello')}/").strip() not in bodies

    # 2026.12.0 kept no record of what it installed, so the upgrade has made one.
    host.run("edgek uninstall --purge --yes")
    assert host.run("find /etc /opt /var/lib -path '*/edgek*' ! -type d ! -name '*.whl'") == ""
