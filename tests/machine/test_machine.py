"""A fresh Debian with systemd: install with scripts/quickstart, then kill, restart and reboot under
traffic. One boot for all of it, in order; prints its figures. Run by `scripts/test --machine`."""

from __future__ import annotations

import json
import os
import random
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.installed.harness.cache import one_file
from tests.machine.booted import CHECKOUT, machine, say
from tests.machine.machine import Machine

__all__ = ["machine"]

pytestmark = [pytest.mark.machine, pytest.mark.timeout(2400)]
EDGEK = f"{CHECKOUT}/.venv/bin/edgek"
POWER_CUTS = int(os.environ.get("EDGEK_POWER_CUTS", "20"))
RATE = 5  # requests a second: software emulation is twenty times slower than the machine


def pods(box: Machine) -> dict[str, dict]:
    text = box.out(f"{EDGEK} get pods -l app=hello -o json", timeout_s=60)
    return {p["metadata"]["name"]: p for p in json.loads(text)["items"]}


def container_ids(box: Machine) -> dict[str, str]:
    return {n: p["status"]["containerStatuses"][0]["containerID"] for n, p in pods(box).items()}


DEAF = """
apiVersion: v1
kind: Pod
metadata: {name: deaf}
spec:
  terminationGracePeriodSeconds: 5
  containers:
  - name: c
    image: localhost/edgek-hello:1
    command: [sh, -c, "trap '' TERM; while :; do sleep 1000; done"]
"""


def vip(box: Machine) -> str:
    return json.loads(box.out(f"{EDGEK} get service hello -o json"))["spec"]["clusterIP"]


def start_load(box: Machine) -> None:
    """It goes on until `end_load`, because an emulated machine's speed varies widely."""
    # not `cd … && … &`: the shell that waits for such a list keeps ssh here until the load is over
    box.run(
        f"cd {CHECKOUT}; nohup .venv/bin/python -m tests.support.load http://{vip(box)}/ "
        f"--rate={RATE} --seconds=inf > /tmp/load.json 2> /tmp/load.err < /dev/null & "
        "echo $! > /tmp/load.pid"
    )


def end_load(box: Machine) -> dict:
    """Return its result, after some more traffic for the new agent."""
    box.run("sleep 30 && kill $(cat /tmp/load.pid) && tail -f /dev/null --pid $(cat /tmp/load.pid)")
    return json.loads(box.out("cat /tmp/load.json; cat /tmp/load.err >&2"))


def wait_agent(box: Machine, old_pid: str) -> float:
    began = time.monotonic()
    box.run(
        f'while :; do p=$(systemctl show -P MainPID edgek); [ "$p" != 0 ] && [ "$p" != {old_pid} ] '
        f"&& {EDGEK} version >/dev/null 2>&1 && break; sleep 0.2; done",
        timeout_s=180,
    )
    return time.monotonic() - began


def test_quickstart_installs_and_runs(machine: Machine) -> None:
    began = time.monotonic()
    done = machine.run(f"cd {CHECKOUT} && scripts/quickstart", timeout_s=1500)
    say(f"quickstart {time.monotonic() - began:.0f} s\n{done.stdout.decode()}")
    assert machine.out("systemctl is-active edgek").strip() == "active"
    assert machine.out("stat -c %U /proc/$(systemctl show -P MainPID edgek)").strip() == "edgek"
    caps = machine.out("grep CapEff /proc/$(systemctl show -P MainPID edgek)/status").split()[1]
    assert int(caps, 16) == 1 << 12, "CAP_NET_ADMIN alone"
    began = time.monotonic()
    machine.run(f"cd {CHECKOUT} && scripts/quickstart", timeout_s=600)
    say(f"quickstart again {time.monotonic() - began:.0f} s")


def test_unit_is_hardened(machine: Machine) -> None:
    assert machine.run("systemd-analyze verify /etc/systemd/system/edgek.service").stderr == b""
    verdict = machine.out("systemd-analyze security edgek.service | tail -1").strip()
    say(verdict)
    exposure = float(verdict.split(":")[1].split()[0])
    assert exposure <= 3.0


def test_limits_are_enforced(machine: Machine) -> None:
    machine.run(
        f"""cat > /tmp/limited.yaml <<'Y'
apiVersion: v1
kind: Pod
metadata: {{name: limited}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: c
    image: localhost/edgek-hello:1
    resources: {{limits: {{memory: 64Mi, cpu: 500m}}}}
Y
{EDGEK} apply -f /tmp/limited.yaml && {EDGEK} wait --settled --timeout=120s""",
        timeout_s=300,
    )
    groups = machine.out(
        "for f in $(find /sys/fs/cgroup/user.slice -name memory.max); do cat $f; done | sort -u"
    ).split()
    assert str(64 << 20) in groups
    quotas = machine.out(
        "for f in $(find /sys/fs/cgroup/user.slice -name cpu.max); do cat $f; done | sort -u"
    )
    assert "50000 100000" in quotas
    # A command that `exec` starts is in the container's cgroup and is confined as it is.
    of = "cat /proc/%s/cgroup; grep -E 'Uid|Cap|NoNewPrivs|Seccomp' /proc/%s/status"
    first, later = (
        machine.out(f'{EDGEK} exec limited -- sh -c "{of % (pid, pid)}"') for pid in ("1", "self")
    )
    assert first == later
    machine.run(f"{EDGEK} delete pod limited", timeout_s=120)


PROBED = """
apiVersion: v1
kind: Pod
metadata: {name: probed}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: c
    image: localhost/edgek-hello:1
    resources: {limits: {memory: 64Mi}}
    lifecycle: {postStart: {exec: {command: [sh, -c, "echo hooked > /tmp/hook"]}}}
    readinessProbe: {exec: {command: [cat, /tmp/hook]}, timeoutSeconds: 30}
"""


def test_hooks_probes_and_exec_run_under_the_containers_limits(machine: Machine) -> None:
    machine.run(f"{EDGEK} apply -f -", stdin=PROBED.encode())
    machine.run(f"{EDGEK} wait --for=condition=Ready pod/probed --timeout=300s", timeout_s=400)
    run = f"{EDGEK} exec probed"
    done = machine.run(f"{run} -i -- sh -c 'cat - /tmp/hook; exit 3'", stdin=b"in\n", check=False)
    assert (done.returncode, done.stdout) == (3, b"in\nhooked\n")
    assert "/dev/pts/0" in machine.out(f"script -qec '{run} -it -- tty' /dev/null")
    hungry = machine.run(f"{run} -- sh -c 'x=x; while :; do x=$x$x; done'", check=False)
    assert hungry.returncode == 137
    machine.run(f"{EDGEK} delete pod probed", timeout_s=120)


HUNGRY = """
apiVersion: v1
kind: Pod
metadata: {name: hungry}
spec:
  restartPolicy: Never
  containers:
  - name: eats
    image: localhost/edgek-hello:1
    command: [sh, -c, "x=x; while :; do x=$x$x; done"]
    resources: {limits: {memory: 16Mi}}
  - name: ends-later
    image: localhost/edgek-hello:1
    command: [sh, -c, "until [ -e /dev/shm/end ]; do sleep 1; done; exit 137"]
    resources: {limits: {memory: 16Mi}}
"""


def test_only_the_container_that_ran_out_of_memory_is_oom_killed(machine: Machine) -> None:
    def wait_reason(index: int) -> str:
        path = f"{{.status.containerStatuses[{index}].state.terminated.reason}}"
        get = f"{EDGEK} get pod hungry -o 'jsonpath={path}'"
        return machine.out(f"until {get} | grep .; do sleep 1; done", timeout_s=300).strip()

    machine.run(f"{EDGEK} apply -f -", stdin=HUNGRY.encode())
    assert wait_reason(0) == "OOMKilled"
    end = f"{EDGEK} exec hungry -c ends-later -- sh -c ': > /dev/shm/end'"
    machine.run(f"for try in $(seq 30); do {end} && break; sleep 1; done", timeout_s=300)
    assert wait_reason(1) == "Error"
    assert "not enforced" not in machine.out(f"{EDGEK} why pod hungry")
    machine.run(f"{EDGEK} delete pod hungry", timeout_s=120)


ALONE = """
apiVersion: v1
kind: Pod
metadata: {name: %s, labels: {app: alone}}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers:
  - name: c
    image: localhost/edgek-hello:1
    command: [sh, -c, "%s"]
    resources: {limits: {memory: 16Mi}}
"""
EATS = "x=x; while :; do x=$x$x; done"
FENCED = """
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: alone}
spec:
  targets: {kind: Pod, selector: {matchLabels: {app: alone}}}
  onPartition: witness
"""


def start_alone(box: Machine, name: str, line: str) -> None:
    box.run(f"{EDGEK} apply -f -", stdin=(ALONE % (name, line)).encode())


def wait_state(box: Machine, name: str, field: str) -> str:
    get = f"{EDGEK} get pod {name} -o 'jsonpath={{.status.containerStatuses[0].state.{field}}}'"
    return box.out(f"until {get} | grep .; do sleep 1; done", timeout_s=400).strip()


def cgroup_of(box: Machine, name: str) -> str:
    """Return the cgroup of the container of a running light pod."""
    wait_state(box, name, "running.startedAt")
    (status,) = json.loads(box.out(f"{EDGEK} get pod {name} -o json"))["status"][
        "containerStatuses"
    ]
    scope = f"libpod-{status['containerID'].removeprefix('podman://')}.scope"
    (group,) = box.out(f"find /sys/fs/cgroup -path '*/user-edgek_pod_*.slice/{scope}'").split()
    return group


def test_an_oom_kill_counts_for_no_other_pod_now_or_later(machine: Machine) -> None:
    """The second hungry pod and the last one get the cgroup that has counted the first kill."""
    start_alone(machine, "beside", "trap 'exit 137' USR1; sleep 9999 & wait")
    group = cgroup_of(machine, "beside")
    for name in ("first", "second"):
        start_alone(machine, name, EATS)
        assert wait_state(machine, name, "terminated.reason") == "OOMKilled"
    start_alone(machine, "later", "exit 137")
    assert wait_state(machine, "later", "terminated.reason") == "Error"
    machine.run(f"kill -USR1 $(cat $(find {group} -name cgroup.procs) | sort -n | head -1)")
    assert wait_state(machine, "beside", "terminated.reason") == "Error"
    machine.run(f"{EDGEK} delete pods -l app=alone", timeout_s=200)


def test_a_child_that_is_killed_for_memory_ends_its_container(machine: Machine) -> None:
    start_alone(machine, "parent", f"({EATS}); sleep 5; exit 0")
    assert wait_state(machine, "parent", "terminated.exitCode") == "137"
    assert wait_state(machine, "parent", "terminated.reason") == "OOMKilled"
    machine.run(f"{EDGEK} delete pods -l app=alone", timeout_s=200)


def test_the_fencer_ends_a_light_pod_by_its_cgroup_and_no_other(machine: Machine) -> None:
    before = container_ids(machine)
    machine.run(f"{EDGEK} voters set $(hostname) --lease 40s", timeout_s=300)
    machine.run(f"{EDGEK} apply -f -", stdin=FENCED.encode())
    start_alone(machine, "fenced", "trap '' TERM; setsid sleep 9999 & while :; do sleep 9; done")
    group = cgroup_of(machine, "fenced")
    machine.run("systemctl kill --kill-who=main --signal=STOP edgek")
    try:
        is_alive = f"grep -qs 'populated 1' {group}/cgroup.events"
        machine.run(f"{is_alive} && while {is_alive}; do sleep 1; done", timeout_s=100)
    finally:
        machine.run("systemctl kill --kill-who=main --signal=CONT edgek")
    assert wait_state(machine, "fenced", "terminated.exitCode") == "137"
    assert container_ids(machine) == before
    machine.run(f"{EDGEK} delete pod/fenced workloadpolicy/alone", timeout_s=200)


def test_apps_run_beside_the_hardened_unit(machine: Machine) -> None:
    """What needs more than the agent's own rights: volumes in memory, of other owners, in parts;
    and the proxy's unit, started because there is an Ingress."""
    apps = ("greenhouse", "guestbook", "vault")
    files = " ".join(f"-f {CHECKOUT}/fixtures/apps/{name}.yaml" for name in apps)
    machine.run(f"{EDGEK} apply {files} && {EDGEK} wait --settled --timeout=200s", timeout_s=300)
    assert "tmpfs" in machine.out(f"{EDGEK} exec greenhouse -c page -- grep /readings /proc/mounts")
    assert machine.out(f"{EDGEK} exec clerk -- wget -qO- http://safe.vault/code") == "31-41-59"
    assert "first!" in machine.out(f"{EDGEK} exec deploy/book -- cat /data/book")
    machine.run(f"{EDGEK} delete {files} --timeout=200s", timeout_s=300)
    machine.run(
        f"""{EDGEK} apply -f - <<'Y'
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: hello}}
spec: {{defaultBackend: {{service: {{name: hello, port: {{number: 80}}}}}}}}
Y
until curl -sSf -m5 http://10.0.2.15/ >/tmp/said 2>/dev/null; do sleep 0.5; done""",
        timeout_s=180,
    )
    assert machine.out("cat /tmp/said").split()[0] in pods(machine)
    assert machine.out("systemctl is-active edgek-ingress").strip() == "active"
    machine.run(f"{EDGEK} delete ingress hello", timeout_s=60)


def test_killed_agent_under_traffic(machine: Machine) -> None:
    before = container_ids(machine)
    start_load(machine)
    old = machine.out("systemctl show -P MainPID edgek").strip()
    machine.run(f"kill -9 {old}")
    say(f"kill -9 of the agent: it answers again after {wait_agent(machine, old):.1f} s")
    result = end_load(machine)
    say(f"load through kill -9: {result}")
    assert result["failed"] == 0, json.dumps(result)
    assert container_ids(machine) == before


def test_restarted_agent_under_traffic(machine: Machine) -> None:
    before = container_ids(machine)
    start_load(machine)
    old = machine.out("systemctl show -P MainPID edgek").strip()
    machine.run("systemctl restart edgek", timeout_s=180)
    say(f"systemctl restart: it answers again after {wait_agent(machine, old):.1f} s")
    result = end_load(machine)
    say(f"load through systemctl restart: {result}")
    assert result["failed"] == 0, json.dumps(result)
    assert container_ids(machine) == before


def test_one_file_does_what_the_installation_does(machine: Machine) -> None:
    """scripts/build's file as the CLI, and as the agent in place of the installed one,
    over the same pods."""
    file = one_file("amd64").read_bytes()
    machine.run("cat > /opt/one && chmod 755 /opt/one", stdin=file)
    before = container_ids(machine)
    machine.run("/opt/one --version", timeout_s=300)  # unpacks itself, for each user once
    as_agent = "runuser -u edgek -- env HOME=/var/lib/edgek"
    machine.run(f"{as_agent} /opt/one --version", timeout_s=600)
    plain, one = (seconds(machine, f"{what} get pods") for what in (EDGEK, "/opt/one"))
    say(f"get pods: installed {plain:.2f} s, one file {one:.2f} s")
    try:
        machine.run(
            """mkdir -p /run/systemd/system/edgek.service.d
cat > /run/systemd/system/edgek.service.d/one.conf <<'U'
[Service]
ExecStart=
ExecStart=/opt/one agent
U
systemctl daemon-reload && systemctl restart edgek""",
            timeout_s=300,
        )
        assert "/one" in machine.out("systemctl show -P ExecStart edgek")
        machine.run(f"{EDGEK} wait --settled --timeout=120s", timeout_s=180)
        assert container_ids(machine) == before
    finally:
        machine.run(
            "rm /run/systemd/system/edgek.service.d/one.conf && systemctl daemon-reload "
            "&& systemctl restart edgek",
            timeout_s=300,
        )


def seconds(box: Machine, command: str) -> float:
    """The middle of five runs, measured inside."""
    code = (
        "import subprocess,sys,time\n"
        "def run():\n"
        "  began=time.perf_counter()\n"
        "  subprocess.run(sys.argv[1:],check=True,stdout=subprocess.DEVNULL)\n"
        "  return time.perf_counter()-began\n"
        "print(sorted(run() for _ in range(5))[2])"
    )
    return float(box.out(f"python3 -c '{code}' {command}"))


def test_a_stalled_agent_is_replaced(machine: Machine) -> None:
    before = container_ids(machine)
    old = machine.out("systemctl show -P MainPID edgek").strip()
    machine.run(f"kill -STOP {old}")
    say(f"stalled agent: another one answers after {wait_agent(machine, old):.1f} s")
    assert container_ids(machine) == before


def test_upgrade_under_traffic(machine: Machine) -> None:
    """Another version of the checkout, installed as a person does it: no request is lost."""
    before = container_ids(machine)
    was = machine.out(f"{EDGEK} version --client").split()[1]
    machine.run(f"cd {CHECKOUT} && sed -i 's/{was}/{was}.dev1/' edgek/__init__.py")
    start_load(machine)
    began = time.monotonic()
    machine.run(f"cd {CHECKOUT} && scripts/quickstart", timeout_s=900)
    say(f"upgrade {time.monotonic() - began:.0f} s")
    assert f"agent {was}.dev1 " in machine.out(f"{EDGEK} version")
    result = end_load(machine)
    say(f"load through the upgrade: {result}")
    assert result["failed"] == 0, json.dumps(result)
    assert container_ids(machine) == before


def test_reboot_brings_the_same_pods_back(machine: Machine) -> None:
    """Also one that is deaf to SIGTERM: its own grace holds, not systemd's 90 seconds."""
    machine.run(
        f"{EDGEK} apply -f - <<'Y'\n{DEAF}Y\n{EDGEK} wait --settled --timeout=200s", timeout_s=300
    )
    before = set(pods(machine))
    took = machine.reboot()
    machine.run("systemctl start edgek", timeout_s=300)  # returns once the boot's own start is done
    machine.run(f"{EDGEK} wait --settled --timeout=300s", timeout_s=400)
    down = machine.out(
        "journalctl -b -1 -o short-monotonic --no-hostname | grep -A100000 -m1 'System is'"
    )
    began, ended = (
        float(line[1:].split("]")[0]) for line in (down.split("\n")[0], down.split("\n")[-2])
    )
    say(f"reboot: ssh after {took:.0f} s, of which {ended - began:.0f} s down")
    assert "agent.ends_pods" in down
    machine.run(f"{EDGEK} delete pod deaf", timeout_s=120)
    assert set(pods(machine)) == before
    assert machine.out(f"curl -sS -m10 http://{vip(machine)}/").split()[0] in before


@pytest.mark.timeout(POWER_CUTS * 300)
def test_power_cuts_under_load(machine: Machine, tmp_path: Path) -> None:
    """What the agent has acknowledged when the power goes is there afterwards, and so are the
    pods. Each cut comes at another moment of a stream of writes."""
    before = set(pods(machine))
    rng = random.Random(20)
    written = 0
    for cut in range(POWER_CUTS):
        told = tmp_path / f"cut{cut}"
        writer = machine.start(
            f"cd {CHECKOUT} && .venv/bin/python -m tests.machine.writer cut{cut}", told
        )
        wait_for(lambda told=told: told.stat().st_size > 0, 120)
        time.sleep(rng.uniform(0.2, 4.0))  # the moment of the cut is the test's input
        machine.power_cut()
        writer.wait()
        acknowledged = [int(line) for line in told.read_text().split("\n")[:-1]]
        assert acknowledged == list(range(len(acknowledged)))
        booted = machine.boot()
        # returns once the boot's own is done
        journal = "journalctl -b -u edgek --no-pager | tail -n 100"
        machine.run(f"systemctl start edgek || {{ {journal}; exit 1; }}", timeout_s=300)
        machine.run(f"{EDGEK} wait --settled --timeout=300s", timeout_s=400)
        there = machine.out(f"{EDGEK} get configmaps -l cut=cut{cut} -o name", timeout_s=60).split()
        lost = {f"configmap/cut{cut}-{n}" for n in acknowledged} - set(there)
        assert not lost, f"cut {cut}: acknowledged and lost: {sorted(lost)}"
        assert set(pods(machine)) == before
        machine.run(f"{EDGEK} delete configmaps -l cut=cut{cut}", timeout_s=120)
        written += len(acknowledged)
        say(f"power cut {cut + 1}: {len(acknowledged)} writes kept, booted in {booted:.0f} s")
    say(f"{POWER_CUTS} power cuts, {written} acknowledged writes, 0 lost")
    assert machine.out(f"curl -sS -m10 http://{vip(machine)}/").split()[0] in before


def wait_for(condition: Callable[[], bool], timeout_s: float) -> None:
    deadline = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline, "did not happen in time"
        time.sleep(0.1)


def test_quickstart_down_leaves_nothing(machine: Machine) -> None:
    machine.run(f"cd {CHECKOUT} && scripts/quickstart --down", timeout_s=300)
    for path in ("/var/lib/edgek", "/run/edgek", "/opt/edgek", "/etc/systemd/system/edgek.service"):
        assert machine.run(f"test ! -e {path}", check=False).returncode == 0, path
    assert "edgek" not in machine.out("nft list tables")
    assert "edgek" not in machine.out("ip -br link")
