"""A night of accidents in a lab, and what `why` and `status` tell of it in the morning.

The server's clock goes back, and a new image is rolled back there. The collector crashes on one
bench, which is then drained. A sweep runs. The other bench's disk fills, and it loses power. In the
morning it is still off, and the other two hosts have been restarted.

EDGEK_INDEXES makes the sweep smaller. EDGEK_TRANSCRIPT names a file for the morning's answers.
"""

from __future__ import annotations

import json
import os
import re
import shutil
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import pairwise
from pathlib import Path

import pytest

from edgek.api import event_facts as facts
from edgek.api.answers.timeline import Timeline
from edgek.host.install import sample
from tests.installed.harness.filling import fill
from tests.installed.harness.host import PATIENCE_S, Host
from tests.installed.harness.lab import BENCHES, node_of, on_each, start_lab
from tests.installed.harness.pod_paths import name_of
from tests.support.paths import ROOT
from tests.support.polling import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(1500)]

INDEXES = int(os.environ.get("EDGEK_INDEXES", "1000"))
SINCE = "--since 12h"
SCREEN_LINES = 24
LAST_WORDS = "the sensor is gone"
COLLECTOR = f"""
apiVersion: apps/v1
kind: Deployment
metadata: {{name: collector, namespace: field}}
spec:
  selector: {{matchLabels: {{app: collector}}}}
  template:
    metadata: {{labels: {{app: collector}}}}
    spec:
      terminationGracePeriodSeconds: 1
      nodeSelector: {{edgek.dev/part-time: "true"}}
      containers:
        - name: collector
          image: {sample.IMAGE}
          command:
            - sh
            - -c
            - |
              trap 'exit 0' TERM
              echo reading
              until rm /tmp/unplugged 2> /dev/null; do sleep 1 & wait; done
              echo {LAST_WORDS}
              exit 3
"""
# Only the agent sees this clock, and a boot sets it right.
OWN_CLOCK = """
echo import clock_notice >> /opt/clock/sitecustomize.py
mkdir -p /etc/systemd/system/edgek.service.d
cat > /etc/systemd/system/edgek.service.d/clock.conf << END
[Service]
Environment=PYTHONPATH=/opt/clock TEST_CLOCK_FILE=/run/clock
END
systemctl daemon-reload
systemctl restart edgek
"""


@dataclass(frozen=True)
class Morning:
    server: Host
    drained: Host
    drained_name: str
    off_name: str
    crashed_pod: str
    crashed_uid: str


def collector(server: Host, host: str = "") -> dict:
    """Wait until the collector's only pod is ready, on this host if one is named."""

    def ready() -> dict:
        pods = server.get("pods -n field -l app=collector")["items"]
        pods = [pod for pod in pods if host in ("", pod["spec"].get("nodeName"))]
        statuses = pods[0]["status"].get("containerStatuses", []) if len(pods) == 1 else []
        return pods[0] if any(status["ready"] for status in statuses) else {}

    return until(ready, lambda: server.run("edgek get pods -A -o wide"), 2 * PATIENCE_S)


def prepare(hosts: list[Host]) -> None:
    server = hosts[0]
    shutil.copytree(ROOT / "tests/support/clock", server.path("/opt/clock"))
    server.run(OWN_CLOCK)
    for bench in hosts[1:]:
        bench.path("/root/second.tar").write_bytes(sample.second_version())
        bench.run("edgek image import - < second.tar")
    server.run("edgek create namespace field; edgek create namespace office")
    server.run("edgek user create ben --role edit --namespace office > ben")
    server.run("edgek apply -f -", COLLECTOR)
    collector(server)


def set_the_clock_back(server: Host) -> None:
    server.run("echo -3600 > /run/clock")
    until(lambda: facts.CLOCK_JUMPED in server.run("edgek events -A"), "the agent notices")


def update_and_roll_back(server: Host) -> None:
    for change in (
        f"set image deploy/collector collector={sample.SECOND_IMAGE}",
        "rollout undo deploy/collector",
    ):
        server.run(f"edgek {change} -n field; edgek rollout status -n field deploy/collector")


def crash(server: Host, pod: str) -> None:
    def runs_again() -> bool:
        (status,) = server.get(f"pod {pod} -n field")["status"]["containerStatuses"]
        return status["restartCount"] == 1 and status["ready"]

    server.run(f"edgek exec -n field {pod} -- touch /tmp/unplugged")
    until(runs_again, "the collector runs again", PATIENCE_S)


def sweep(server: Host) -> None:
    server.run(
        f"edgek create job sweep -n field --image {sample.IMAGE} --completions {INDEXES} "
        "--requests cpu=250m --follow -- true",
        timeout_s=900,
    )


def fill_and_free_the_disk(server: Host, bench: Host) -> None:
    bench.run(fill("/var/tmp"))
    until(lambda: "a disk is full" in json.dumps(bench.status()), "the disk is full", PATIENCE_S)
    bench.run("rm /var/tmp/filler*")
    until(lambda: "a disk is full" not in json.dumps(bench.status()), "it has room", PATIENCE_S)


def write_transcript(server: Host, file: Path) -> None:
    hosts = (f"why node/{name}" for name in ("server", *BENCHES))
    with file.open("w") as transcript:
        for words in ("status", "why -n field deploy/collector", "why -n field job/sweep", *hosts):
            done = server.attempt(command := f"edgek {words} {SINCE}")
            print(f"$ {command}\n{done.stdout}{done.stderr}", file=transcript)


@pytest.fixture(scope="module")
def morning(boot) -> Morning:
    server, *benches = hosts = start_lab(boot)
    prepare(hosts)

    set_the_clock_back(server)
    update_and_roll_back(server)
    pod = collector(server)
    drained, off = sorted(benches, key=lambda bench: name_of(bench) != node_of(pod))
    meta = pod["metadata"]
    night = Morning(server, drained, name_of(drained), name_of(off), meta["name"], meta["uid"])
    crash(server, night.crashed_pod)
    server.run(f"edgek drain {night.drained_name}; edgek uncordon {night.drained_name}")
    collector(server, night.off_name)
    sweep(server)
    fill_and_free_the_disk(server, off)
    off.cut_power()
    collector(server, night.drained_name)

    on_each(Host.reboot, (server, drained))
    for host in (server, drained):
        wait_until_it_answers(host)
    if file := os.environ.get("EDGEK_TRANSCRIPT"):
        write_transcript(server, Path(file))
    return night


def wait_until_it_answers(host: Host) -> None:
    until(lambda: host.find("namespace field"), "the agent answers", PATIENCE_S)
    until(lambda: [*host.members().values()].count("alive") == 2, host.report, PATIENCE_S)
    until(lambda: " is off" in host.attempt("edgek status -v").stdout, host.report, PATIENCE_S)
    runs = "edgek exec -n field deploy/collector -- true"
    until(lambda: not host.attempt(runs).returncode, host.report, PATIENCE_S)


def timeline(host: Host, words: str) -> Timeline:
    done = host.attempt(f"edgek {words} {SINCE} -o json")
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def assert_told(story: Timeline, *wanted: tuple[str, ...]) -> None:
    """Each tuple is the reason of an entry and words in that entry. They come in this order."""
    entries = iter(story["entries"])
    for reason, *words in wanted:
        found = (json.dumps(entry) for entry in entries if entry["reason"] == reason)
        is_told = any(all(word in entry for word in words) for entry in found)
        assert is_told, f"{reason} {words} is missing or too early: {json.dumps(story, indent=1)}"


@pytest.mark.parametrize("reader", ["server", "drained"])
def test_the_site_tells_each_accident_in_order(morning: Morning, reader: str) -> None:
    story = timeline(getattr(morning, reader), "status")
    assert_told(
        story,
        (facts.CLOCK_JUMPED, "server", "back"),
        (facts.CHANGED, "collector", sample.SECOND_IMAGE),
        (facts.CHANGED, "collector", sample.IMAGE),
        (facts.EXITED, "collector", morning.drained_name, "code 3"),
        (facts.DRAINING, morning.drained_name),
        (facts.JOB_COMPLETED, "sweep"),
        (facts.DISK_FULL, morning.off_name),
        (facts.HOST_GONE, morning.off_name),
        (facts.BOOTED, "server"),
    )
    assert_told(story, (facts.HOST_GONE, morning.off_name), (facts.BOOTED, morning.drained_name))
    moments = [datetime.fromisoformat(entry["time"]) for entry in story["entries"]]
    assert all(later > earlier - timedelta(minutes=1) for earlier, later in pairwise(moments))


def test_the_collector_tells_its_night(morning: Morning) -> None:
    assert_told(
        timeline(morning.server, "why -n field deploy/collector"),
        (facts.CHANGED, "root", sample.SECOND_IMAGE),
        (facts.CHANGED, "root", sample.IMAGE),
        (facts.EXITED, morning.drained_name, "code 3", LAST_WORDS),
        (facts.MOVED, morning.off_name),
        (facts.DISK_FULL, morning.off_name),
        (facts.HOST_GONE, morning.off_name),
        (facts.MOVED, morning.drained_name),
    )


def test_the_sweep_is_told_in_a_screen(morning: Morning) -> None:
    story = timeline(morning.drained, "why -n field job/sweep")
    assert_told(story, (facts.CHANGED, "root"), (facts.JOB_COMPLETED,))
    assert len(story["entries"]) < SCREEN_LINES
    assert not story["leftOut"]


def test_the_host_that_is_off_has_a_story(morning: Morning) -> None:
    for reader in (morning.server, morning.drained):
        story = timeline(reader, f"why node/{morning.off_name}")
        assert_told(story, (facts.DISK_FULL,), (facts.DISK_HAS_ROOM,), (facts.HOST_GONE,))
        assert [entry["reason"] for entry in story["entries"]].count(facts.HOST_GONE) == 1
        assert "away since" in story["reason"]


def test_the_printed_step_shows_the_log_of_the_crash(morning: Morning) -> None:
    server = morning.server
    pods = server.get("pods -n field")["items"]
    assert morning.crashed_uid not in (pod["metadata"]["uid"] for pod in pods)
    told = server.attempt(f"edgek why -n field deploy/collector {SINCE}").stdout
    step = re.search(r"^Next: (edgek logs .*)", told, re.MULTILINE)
    assert step, told
    assert {morning.crashed_pod, morning.crashed_uid} & {*step[1].split()}
    assert LAST_WORDS in server.run(step[1])


def test_an_editor_of_another_namespace_sees_none_of_it(morning: Morning) -> None:
    server = morning.server
    ben = "--kubeconfig ben --context ben@server"
    server.run(f"edgek {ben} create deployment own -n office --image {sample.IMAGE} --replicas 0")
    assert_told(timeline(server, f"{ben} why -n office deploy/own"), (facts.CHANGED, "ben"))
    for words in (f"status {SINCE}", f"status {SINCE} -o json", f"events -A {SINCE}"):
        done = server.attempt(f"edgek {ben} {words}")
        assert "ben created office/own" in done.stdout, done
        for private in ("collector", "sweep", LAST_WORDS, sample.SECOND_IMAGE):
            assert private not in done.stdout + done.stderr
    for words in (
        f"why deploy/collector {SINCE}",
        f"why job/sweep {SINCE}",
        f"events {SINCE}",
        f"logs {morning.crashed_pod}",
        f"logs {morning.crashed_uid}",
    ):
        done = server.attempt(f"edgek {ben} {words} -n field")
        assert (bool(done.returncode), done.stdout) == (True, ""), done
        assert "forbidden" in done.stderr.lower()
