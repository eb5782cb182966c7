"""A lone host that is nearly full keeps its services, and a full one says so by itself."""

import json
import re
import time

import pytest

from edgek.host.facts.pressure import EVICT_S, RELIEVE_S
from tests.installed.harness import environments
from tests.installed.harness.filling import fill
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until

pytestmark = pytest.mark.long

TOLD_S = 90
COMPOSE = """
name: shop
services:
  web:
    image: localhost/edgek-hello:1
    restart: unless-stopped
    stop_grace_period: 1s
    environment: {EDITION: first}
    volumes: [data:/data]
volumes: {data: {}}
"""


@pytest.fixture(scope="module")
def host(boot) -> Host:
    host = boot("short")
    environments.install(host, "--sample")
    host.run("edgek delete deployment/hello service/hello")
    host.run("mkdir /srv/shop; cd /srv/shop; cat > compose.yaml; edgek compose up -d", COMPOSE)
    host.settle()
    return host


def told(host: Host, words: str) -> dict:
    """Wait until `edgek status` names a cause with these words, and return that cause."""
    began = time.monotonic()
    while True:
        status = host.attempt("edgek status -o json").stdout
        for cause in json.loads(status)["causes"]:
            if words in cause["reason"]:
                return cause
        assert time.monotonic() - began < TOLD_S, status
        time.sleep(3)


def recovers(host: Host) -> None:
    until(lambda: "disk" not in host.attempt("edgek status").stdout, "the recovery", PATIENCE_S)
    host.settle()
    assert "A disk is full" not in host.attempt("edgek doctor").stdout


def test_a_nearly_full_host_replaces_its_pods(host):
    host.run(fill("/var/tmp", left=700 << 20))
    cause = told(host, "other files")
    assert "short of disk space" in cause["reason"]
    assert "/var/tmp" in host.run(re.search("`(findmnt .*)`", cause["remedy"])[1])
    for change in (
        "edgek rollout restart -n shop deploy/web",
        "sed -i s/first/second/ compose.yaml; edgek compose up -d",
        "edgek rollout undo -n shop deploy/web --yes",
        "edgek compose down; edgek compose up -d",
    ):
        before = host.uids("pods")
        host.run(f"cd /srv/shop; {change}; edgek rollout status -n shop deploy/web --timeout=60s")
        assert host.uids("pods") != before, change
    host.reboot()
    until(
        lambda: not host.attempt("edgek exec -n shop deploy/web -- ls").returncode,
        "web",
        PATIENCE_S,
    )
    host.run("edgek create cronjob tick --image localhost/edgek-hello:1 --schedule @daily -- true")
    host.run("edgek create job once --from cronjob/tick")
    host.run("edgek wait job/once --for condition=Complete --timeout=60s")
    host.run("edgek delete cronjob/tick job/once --ignore-not-found; rm /var/tmp/filler*")
    recovers(host)


def test_a_pod_that_fills_a_quiet_host_is_named_and_keeps_running(host):
    before = host.workloads()
    host.run("edgek exec -i -n shop deploy/web -- sh", fill("/tmp"))
    cause = told(host, "The largest users: pod shop/web-")
    assert (cause["state"], cause["reason"][:14]) == ("Unsettled", "a disk is full")
    doctor = host.attempt("edgek doctor")
    assert doctor.returncode == 1
    assert "A disk is full" in doctor.stdout
    look = re.search("`(edgek compose -p shop exec web du [^`]*)`", cause["remedy"])[1]
    assert "G\t/tmp" in host.attempt(look).stdout
    names = host.run("edgek exec -n shop deploy/web -- find /tmp -name 'filler*'")
    host.run(f"edgek exec -n shop deploy/web -- rm {' '.join(names.split())}")
    recovers(host)
    assert host.workloads() == before


def test_a_disk_without_inodes_in_a_granted_folder_is_told(host):
    host.run("mkdir -p /srv/app/usb; mount -t tmpfs -o size=50m,nr_inodes=200 usb /srv/app/usb")
    host.run("chmod 755 /srv/app/usb; edgek host folder --keep-owners --trust-edgek /srv/app")
    host.attempt("mkdir /srv/app/usb/many; touch /srv/app/usb/many/{1..200}")
    cause = told(host, "0 of 200 inodes are free on the disk of /srv/app/usb")
    assert cause["state"] == "Unsettled"
    assert "/srv/app/usb/many" in host.run(re.search("`(findmnt .*)`", cause["remedy"])[1])
    assert "0 of 200 inodes" in host.attempt("edgek doctor").stdout
    host.run("rm -r /srv/app/usb/many")
    recovers(host)


def test_a_store_that_refuses_writes_recovers_by_itself(host):
    before = host.workloads()
    host.run(fill("/var/tmp"))
    host.run("head -c 400000 /dev/urandom | base64 > /tmp/value")
    write = "edgek create configmap big{} --from-file /tmp/value"
    refused = next(n for n in range(200) if host.attempt(write.format(n)).returncode)
    cause = told(host, "The node is not ready")
    assert (cause["state"], cause["reason"][:14]) == ("Unsettled", "a disk is full")
    host.run("rm /var/tmp/filler*")
    recovers(host)
    host.run(write.format(refused))
    assert host.workloads() == before


def test_memory_that_other_programs_take_is_told_and_evicts_nothing(host):
    before = host.workloads()
    host.run(f"echo memory_available_min_bytes = {1 << 40} >> /etc/edgek/agent.toml")
    host.run("systemctl restart edgek")
    cause = told(host, "short of memory")
    assert "The largest users: programs outside pods" in cause["reason"]
    assert "RSS" in host.run("set +o pipefail; " + re.search("`(ps .*)`", cause["remedy"])[1])
    time.sleep(EVICT_S + RELIEVE_S)
    assert host.workloads() == before
    host.run("edgek rollout restart -n shop deploy/web")
    host.run("edgek rollout status -n shop deploy/web --timeout=60s")
    host.run("sed -i /memory_available_min_bytes/d /etc/edgek/agent.toml; systemctl restart edgek")
