"""`edgek node reboot --all` on three hosts with sshd and systemd, under steady requests."""

from __future__ import annotations

import json
import subprocess
import time

import pytest

from edgek.host.install.system import VENV
from tests.installed.harness import environments
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.paths import ROOT
from tests.support.polling import until

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.timeout(1800)]

RATE = 20
ROUND_S = 900
PIPES = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
HELLO = (ROOT / "fixtures/hello/hello.yaml").read_text()
WEB = HELLO.replace("replicas: 2", "replicas: 1").replace(": hello", ": web")
LEDGER = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ledger}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ledger}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: ledger}}
  template:
    metadata: {labels: {app: ledger}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: localhost/edgek-hello:1
          volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: ledger}}]
"""
# The client runs from its host's first answer after a boot until that host begins to shut down.
CLIENT = """
[Unit]
After=edgek.service user@{uid}.service
[Service]
TimeoutStartSec=infinity
ExecStartPre=sh -c 'until timeout 2 bash -c "</dev/tcp/{address}/80"; do sleep 0.5; done'
ExecStart={python} /root/load.py http://{address}/ --rate {rate} --seconds 3600
StandardOutput=append:/root/reports
StandardError=journal
[Install]
WantedBy=edgek.service
"""


@pytest.fixture(scope="module")
def hosts(boot):
    """Root on the first logs in to the others. Both Deployments begin on attic."""
    desk, *others = hosts = [boot(name, ssh=True) for name in ("desk", "attic", "cellar")]
    desk.run("mkdir -p .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519")
    key = desk.run("cat .ssh/id_ed25519.pub")
    for host in hosts:
        environments.install(host, "--sample")
    for host in others:
        host.run("edgek join - --discard", desk.run("edgek token create"))
        host.run("mkdir -p .ssh; cat > .ssh/authorized_keys", key)
        known = f"{host.address} {host.run('cat /etc/ssh/ssh_host_ed25519_key.pub')}"
        desk.run("cat >> .ssh/known_hosts", known)
    desk.run("edgek wait --for=condition=Ready node/attic node/cellar; edgek cordon desk cellar")
    desk.run("edgek apply -f - --wait", f"{WEB}---{LEDGER}")
    desk.run("edgek uncordon desk cellar")
    desk.settle()
    return hosts


def start_client(host: Host) -> None:
    uid, address = host.run("id -u edgek").strip(), host.service_address("web")
    unit = CLIENT.format(uid=uid, address=address, python=VENV / "bin/python", rate=RATE)
    host.run("cat > load.py", (ROOT / "tests/support/load.py").read_text())
    host.run("cat > /etc/systemd/system/client.service; systemctl enable --now client", unit)


def boot_id(host: Host) -> str:
    return host.run("cat /proc/sys/kernel/random/boot_id")


def power_on_each(hosts: list[Host], command: subprocess.Popen) -> list[Host]:
    """A rig that reboots only halts, so boot it. Return the hosts in that order."""
    booted, end = list[Host](), time.monotonic() + ROUND_S
    while len(booted) < len(hosts):
        assert time.monotonic() < end
        assert not command.poll(), command.stdout.read()
        off = [host for host in hosts if not host.has_processes()]
        assert len(off) <= 1, "one host at a time"
        for host in off:
            host.sync()
            host.boot()
            booted.append(host)
        time.sleep(0.5)
    return booted


def test_a_reboot_of_all_hosts_loses_no_request(hosts):
    desk, attic, cellar = hosts
    for host in hosts:
        start_client(host)
    before, ledger = list(map(boot_id, hosts)), desk.uids("pods -l app=ledger")

    refused = desk.attempt("edgek node reboot --all")
    assert "deployment default/ledger pauses: its data is on attic" in refused.stdout
    assert (refused.returncode, "add --yes" in refused.stderr) == (1, True)

    argv = desk.command("edgek", "node", "reboot", "--all", "--yes")
    with subprocess.Popen(argv, text=True, **PIPES) as command:
        try:
            assert power_on_each(hosts, command) == [attic, cellar, desk]
        finally:
            command.kill()
            print(command.stdout.read())

    def cordons() -> list[dict]:
        return [node for node in attic.get("nodes")["items"] if node["spec"].get("unschedulable")]

    until(lambda: not cordons(), "the end of the last cordon", PATIENCE_S)
    attic.settle()
    assert not set(before) & set(map(boot_id, hosts))
    assert attic.uids("pods -l app=ledger") == ledger

    reports = []
    for host in hosts:
        host.run("systemctl start client; sleep 2; systemctl stop client")
        reports += map(json.loads, host.run("cat reports").splitlines())
    print([(report["sent"], report["bodies"]) for report in reports])
    assert [report["errors"] for report in reports] == [{}] * 6
    assert len({body for report in reports for body in report["bodies"]}) > 1, "the pod has moved"


def test_at_a_terminal_it_asks_and_after_ctrl_c_a_repetition_only_waits(hosts):
    desk, attic, _ = hosts
    reboot = f"edgek node reboot root@{attic.address}"
    typist = r"""
        await() { until grep -q "$1" typed; do sleep 0.2; done; }
        await 'Go on'; echo y; await 'has not reported a new boot'; printf '\003'
        await 'Script done'"""
    desk.settle()
    done = desk.attempt(f"touch typed; ({typist}) | script -efc '{reboot}' typed")
    assert (done.returncode, "run the same command again" in done.stdout) == (130, True)

    until(lambda: not attic.has_processes(), "the shutdown", PATIENCE_S)
    with subprocess.Popen(desk.command(*reboot.split()), text=True, **PIPES) as command:
        attic.sync()
        attic.boot()
        booted = boot_id(attic)
        said = command.communicate(timeout=ROUND_S)[0]
    print(done.stdout, said)
    assert (command.returncode, "attic has already rebooted" in said) == (0, True)
    assert boot_id(attic) == booted
    node = desk.get("node attic")
    assert not node["spec"].get("unschedulable")
    assert "reboot" not in str(node["metadata"].get("annotations"))
