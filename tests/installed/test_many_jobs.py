"""Jobs run and are deleted while the agent, Podman's service and the power fail.

EDGEK_JOBS sets their number, and EDGEK_SEED the moments of the faults.
"""

from __future__ import annotations

import json
import os
import random
import time
from collections import Counter
from collections.abc import Callable

import pytest

from edgek.config import Config
from edgek.host.install import sample
from tests.installed.harness import environments, pod_remains
from tests.installed.harness.host import AS_EDGEK, PATIENCE_S, Host
from tests.support.polling import until, until_equal
from tests.support.storage import disks

JOBS = int(os.environ.get("EDGEK_JOBS", "1000"))
SEED = int(os.environ.get("EDGEK_SEED", "1"))
BATCH = 50
RUNS = "/srv/runs"
BATCH_TIMEOUT_S = 400

pytestmark = [pytest.mark.long, pytest.mark.timeout(900 + 4 * JOBS)]


def job(name: str) -> dict:
    """Return a Job whose pods each add a line with its name and their uid to a file."""
    container = {
        "name": "main",
        "image": sample.IMAGE,
        "command": ["sh", "-c", f"echo {name} $POD >> /runs/lines && sync /runs/lines"],
        "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.uid"}}}],
        "volumeMounts": [{"name": "runs", "mountPath": "/runs"}],
    }
    volumes = [{"name": "runs", "hostPath": {"path": RUNS}}]
    pod = {"restartPolicy": "Never", "containers": [container], "volumes": volumes}
    spec = {"template": {"spec": pod}}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}


def runs(host: Host) -> list[list[str]]:
    return [line.split() for line in host.path(f"{RUNS}/lines").read_text().splitlines()]


def kill_agent(host: Host) -> None:
    host.run("systemctl kill --kill-whom=main --signal=KILL edgek")


def kill_service(host: Host) -> None:
    host.run(f"{AS_EDGEK} systemctl --user kill --kill-whom=main --signal=KILL podman.service")


def cut_power(host: Host) -> None:
    host.cut_power_and_boot()


FAULTS = (cut_power, kill_agent, kill_service, kill_agent, kill_service)


def count(host: Host, kind: str, is_counted: Callable[[dict], object] = bool) -> int | None:
    listing = host.find(kind)
    return sum(map(bool, map(is_counted, listing["items"]))) if listing else None


def run_batch(host: Host, names: list[str], fault: Callable, rng: random.Random) -> None:
    """The fault strikes once while the Jobs run, and once while they are deleted."""
    strike_at = len(runs(host)) + rng.randrange(len(names) // 2 + 1) + 1
    host.run("edgek create -f -", "\n---\n".join(json.dumps(job(name)) for name in names))
    until(lambda: len(runs(host)) >= strike_at, "the first runs", BATCH_TIMEOUT_S, every_s=0.05)
    fault(host)
    until_equal(
        lambda: count(host, "jobs", lambda job: job["status"].get("succeeded")),
        len(names),
        BATCH_TIMEOUT_S,
    )
    # A finished pod keeps only its container, for the log. If Podman is killed while it mounts
    # one, it counts that mount twice, and the container stays mounted until it is removed.
    mounts = pod_remains.MOUNTS + (" | grep -v /merged$" if fault is kill_service else "")
    until_equal(lambda: pod_remains.lines(host, mounts), [], PATIENCE_S)
    host.run(f"{AS_EDGEK} systemctl --user start podman.service")
    host.run("edgek delete jobs --all --wait=false")
    time.sleep(rng.uniform(0.0, 1.0))  # The moment of the fault is the test's input.
    fault(host)
    until_equal(lambda: count(host, "jobs,pods"), 0, BATCH_TIMEOUT_S)


def free_locks(host: Host) -> int:
    return int(host.run(f"{AS_EDGEK} podman info --format '{{{{.Host.FreeLocks}}}}'"))


def test_nothing_remains_and_no_pod_runs_twice(boot):
    if reason := disks.lacking():
        pytest.skip(reason)
    host, rng = boot("jobs"), random.Random(SEED)
    environments.install(host, "--sample")
    host.run(f"install -d -o edgek {RUNS}; install -o edgek /dev/null {RUNS}/lines; sync {RUNS}/*")
    host.settle()
    assert len(pod_remains.light_pods(host)) == 2
    host.run("edgek delete deployment,service hello")
    pod_remains.assert_nothing_remains(host)
    all_locks = free_locks(host)

    names = [f"job-{number}" for number in range(JOBS)]
    for number, first in enumerate(range(0, JOBS, BATCH)):
        fault = FAULTS[number % len(FAULTS)]
        before = all_locks if fault is cut_power else free_locks(host)
        run_batch(host, names[first : first + BATCH], fault, rng)
        pod_remains.assert_nothing_remains(host)
        assert len(pod_remains.slices(host)) <= 2 * BATCH
        # Podman takes a lock before it records a container, and frees it after the record has gone.
        # If it is killed in between, that lock is lost until the next boot.
        interrupted = 2 * Config(node_name="jobs").podman_calls_max if fault is kill_service else 0
        assert before - interrupted <= free_locks(host) <= before
        print(f"{first + BATCH} Jobs, {len(runs(host))} runs, {free_locks(host)} free locks")

    assert {name for name, _ in runs(host)} == set(names)
    assert [pod for pod, times in Counter(pod for _, pod in runs(host)).items() if times > 1] == []
