"""A host after `adopt`: old jobs still call Docker, and then Docker is removed. It is one story.

As on a real Docker host, there is runc and no crun, and the release has adopted the project.
"""

from __future__ import annotations

import pytest

from edgek.host.install import sample
from tests.installed.harness import environments, releases
from tests.installed.harness.adopting import accepting_doubts
from tests.installed.harness.host import AS_EDGEK, PATIENCE_S, Host
from tests.support import release
from tests.support.polling import until

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git"),
]

FOLDER = "/home/pi/ledger"
SERVICE = f"""
    image: {sample.IMAGE}
    init: true
    environment: {{TZ: UTC}}
    restart: unless-stopped
    entrypoint: [sh, -c, "while sleep 1; do hostname >> /data/writers; done"]
    healthcheck: {{test: [CMD, "true"], interval: 2s}}"""
COMPOSE = f"""
services:
  db: {SERVICE}
    container_name: ledger_db
    volumes: [./data:/data]
  notes: {SERVICE}
    volumes: [notes:/data]
volumes: {{notes: }}
"""
CRON = """# nightly
0 3 * * * root docker exec ledger_db dump -phunter2
0 4 * * * root docker run --rm -v ledger_notes:/from busybox tar -cC /from .
"""
NAMES = ["ledger-notes-1", "ledger_db"]
RENAMED = [f"{name}-before-edgek" for name in NAMES]
APT = "DEBIAN_FRONTEND=noninteractive apt-get -y"
# Keeps crun as a package for later, since a rig reaches no mirror.
WITHOUT_CRUN = """
mkdir -p crun/DEBIAN; cp --parents /usr/bin/crun crun
dpkg-query --status crun | grep -v ^Status: > crun/DEBIAN/control
dpkg-deb -Znone --build crun; dpkg --remove crun"""
NEEDED = "crun uidmap catatonit dbus-user-session libpam-systemd iproute2 iptables git bindfs"


def names(host: Host, options: str = "--all") -> list[str]:
    return sorted(host.run(f"docker ps {options} --format '{{{{.Names}}}}'").split())


def verdict(host: Host) -> str:
    return host.status()["settled"]["state"]


def runtimes(host: Host) -> set[str]:
    inspect = f"{AS_EDGEK} podman inspect --format '{{{{.OCIRuntime}}}}'"
    return set(host.run(f"{inspect} $({AS_EDGEK} podman ps -q)").split())


def compose(host: Host, arguments: str) -> str:
    return host.run(f"cd {FOLDER}; edgek compose {arguments}")


@pytest.fixture(scope="module")
def pi(boot) -> Host:
    pi = boot("pi", docker=True)
    pi.run(WITHOUT_CRUN)
    pi.path("/root/image.tar").write_bytes(sample.archive())
    pi.run(f"useradd -m pi; chmod 700 /home/pi; mkdir -p {FOLDER}/data /etc/cron.d")
    pi.run(f"cat > {FOLDER}/compose.yaml; chown -R pi: {FOLDER}", COMPOSE)
    pi.run("cat > /etc/cron.d/dump", CRON)
    pi.run(f"docker load -i image.tar; cd {FOLDER}; docker compose up --wait")
    releases.install(pi, release.LEVEL_5)  # It left the names of Docker's containers as they were.
    pi.run("edgek adopt --yes ledger")
    return pi


def test_the_upgrade_leaves_containers_under_runc_running(pi):
    before = pi.workloads()
    environments.upgrade(pi)
    assert (pi.workloads(), runtimes(pi)) == (before, {"runc"})
    compose(pi, "exec -T db true")
    pi.settle()


def test_what_the_release_adopted_is_renamed_and_its_jobs_are_named(pi):
    assert "sudo edgek adopt ledger" in pi.attempt("edgek doctor").stdout
    said = pi.run("edgek adopt --yes ledger")
    assert "/etc/cron.d/dump:2 mentions ledger_db" in said
    assert "/etc/cron.d/dump:3 mentions ledger_notes" in said
    assert "hunter2" not in said
    assert names(pi) == RENAMED
    assert pi.attempt("docker restart ledger_db").returncode == 1


@pytest.mark.parametrize("job", ["restart", "up -d", "up -d --force-recreate"])
def test_a_job_that_finds_containers_by_label_is_reported(pi, job):
    pi.run(f"cd {FOLDER}; docker compose {job}")
    until(lambda: verdict(pi) == "Unsettled", "the verdict", PATIENCE_S)
    status = pi.attempt("edgek status").stdout
    assert "ledger_db" in status
    assert "sudo edgek adopt ledger" in status
    pi.run("edgek adopt --yes ledger")
    assert (names(pi, ""), names(pi)) == ([], RENAMED)
    pi.settle()


def test_it_is_reported_after_a_restart_of_docker_and_of_the_agent(pi):
    pi.run("systemctl stop edgek; systemctl restart docker; docker start ledger_db-before-edgek")
    pi.run("systemctl start edgek")
    until(lambda: "Docker runs" in pi.attempt("edgek status").stdout, "the verdict", PATIENCE_S)
    pi.run("docker stop ledger_db-before-edgek")
    pi.settle()


def test_the_names_come_back_unless_one_is_taken(pi):
    pi.run(f"docker create --name ledger_db {sample.IMAGE}")
    refused = pi.attempt("edgek adopt --undo --yes ledger")
    assert "docker rename ledger_db ledger_db-other" in refused.stdout
    compose(pi, "exec -T db true")
    pi.run("docker rm ledger_db")
    accepting_doubts(pi, "edgek adopt --undo --yes ledger")
    assert names(pi, "") == NAMES
    until(lambda: pi.attempt("systemctl is-active edgek-adopted").returncode, "its end", PATIENCE_S)
    assert "/etc/cron.d/dump:2" in pi.run("edgek adopt --yes ledger").rpartition(": adopted")[2]
    assert names(pi) == RENAMED
    pi.run("systemctl is-active edgek-adopted")


def test_removing_docker_removes_nothing_that_edgek_needs(pi):
    before = pi.workloads()
    pi.run(f"dpkg -i crun.deb; apt-mark auto {NEEDED} podman")
    pi.run(f"{APT} purge --autoremove docker.io docker-cli docker-compose ufw")
    assert pi.workloads() == before
    compose(pi, "restart db")  # Podman's service then runs while runc is removed.
    before = pi.workloads()
    pi.run("dpkg --purge runc; ! which runc")  # Docker's own containerd.io takes it along.
    assert set(pi.run(f"dpkg-query -Wf '${{db:Status-Status}} ' {NEEDED}").split()) == {"installed"}
    compose(pi, "exec -T db true")
    assert pi.workloads() == before
    assert "ERROR" not in pi.attempt("edgek doctor").stdout
    compose(pi, "restart notes")
    compose(pi, "exec -T notes true")
    pi.settle()


def test_a_runtime_that_is_gone_all_the_same_is_reported_and_its_steps_help(pi):
    pi.run("rm /opt/edgek/libexec/runc")
    assert "has been removed" in pi.attempt(f"cd {FOLDER}; edgek compose exec -T db true").stderr
    assert "sudo apt-get install runc" in pi.attempt("edgek doctor").stdout
    until(lambda: verdict(pi) == "Unsettled", "the verdict", PATIENCE_S)
    status = pi.attempt("edgek status").stdout
    assert "sudo edgek doctor" in status.partition("ledger restart")[0], status
    pi.attempt("timeout 30 edgek compose -p ledger restart")
    until(lambda: "--force-recreate" in pi.attempt("edgek status").stdout, "the step", PATIENCE_S)
    compose(pi, "up -d --force-recreate")
    compose(pi, "exec -T db true")
    pi.settle()
    assert runtimes(pi) == {"crun"}
    assert "runc" not in pi.attempt("edgek doctor").stdout


def test_uninstall_takes_its_settings_along(pi):
    pi.run("edgek uninstall")
    assert pi.run("find /etc/apt /etc/containers /etc/systemd -name '*edgek*'") == ""
    assert not pi.exists("/opt/edgek/libexec")
