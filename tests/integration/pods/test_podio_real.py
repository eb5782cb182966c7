"""exec, probes, logs and clean-up in real rootless containers, as the agent's own user.

Each scenario is a function of `tests/support/pods/podio_child.py` that runs as the edgek user.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.pods.podman_host import IMAGE, OTHER_IMAGE, PodmanHost
from tests.support.polling import until

pytestmark = pytest.mark.podman

CHILD = ROOT / "tests" / "support" / "pods" / "podio_child.py"
CAPS = "00000000800405fb"  # Podman's default set for root
NONE = "0000000000000000"


@pytest.fixture(scope="module")
def host() -> Iterator[PodmanHost]:
    with PodmanHost("podio") as made:
        yield made


@pytest.fixture
def runtime():
    return "crun"


each_runtime = pytest.mark.parametrize("runtime", ["crun", "runc"])


@pytest.fixture
def run(host, runtime):
    """Starts containers; removes them afterwards."""
    if shutil.which(runtime, path="/usr/bin:/usr/sbin") is None:
        pytest.skip(f"{runtime} is not installed")
    made = []

    def start(*options, image=IMAGE, script="exec sleep 1000"):
        argv = [f"--runtime={runtime}", "run", "-d", "--network=none", "-e", "FOO=bar", *options]
        argv += ["--entrypoint", "/bin/sh", image, "-c", script]
        container = host.podman(*argv).strip()
        made.append(container)
        return int(host.podman("inspect", "-f", "{{.State.Pid}}", container))

    yield start
    host.podman("rm", "-f", "-t", "0", *made)


def play(host, scenario, pid=0, **world):
    world |= {"pid": pid, "state": str(host.state), "runtime": str(host.runtime)}
    done = subprocess.run(
        [
            *host.prefix(), "env", f"PYTHONPATH={ROOT}",
            sys.executable, str(CHILD), scenario, json.dumps(world),
        ],
        capture_output=True, text=True, timeout=120, check=False,
    )  # fmt: skip
    assert done.returncode == 0, f"{scenario}:\n{done.stderr}"


@each_runtime
def test_exec_in_a_container_of_root(host, run):
    words = ["bar /root", "/tmp", "uid=0(root) gid=0"]
    pid = run("-w", "/tmp", "--ulimit", "nofile=77:99", "--oom-score-adj", "900")
    play(host, "exec_is_a_process_of_the_container", pid, caps=CAPS, words=words)


@each_runtime
def test_exec_in_a_container_of_another_user(host, run):
    words = ["bar /tmp", "/", "uid=1000(web) gid=1000 groups=1000"]
    pid = run(image=OTHER_IMAGE)
    play(host, "exec_is_a_process_of_the_container", pid, caps=NONE, words=words)


@each_runtime
def test_exec_in_a_container_that_may_gain_no_privileges(host, run):
    words = ["bar /root", "/", "uid=0(root) gid=0"]
    pid = run("--security-opt", "no-new-privileges", "--cap-drop", "all")
    play(host, "exec_is_a_process_of_the_container", pid, caps=NONE, words=words)


@each_runtime
def test_exec_where_the_first_process_changed_itself(host, run):
    pid = run(script="exec busybox su -s /bin/sh web -c 'exec busybox env -i /bin/sleep 1000'")
    wait_for(pid, b"sleep")
    play(host, "exec_knows_what_the_first_process_has_forgotten", pid, caps=CAPS)


@each_runtime
def test_exec_obeys_the_containers_seccomp_profile(host, run):
    refused = {"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}
    profile = host.home / "profile.json"
    profile.write_text(json.dumps({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [refused]}))
    play(host, "exec_obeys_the_containers_filter", run("--security-opt", f"seccomp={profile}"))


@each_runtime
def test_exec_leaves_nothing_and_shows_no_secret(host, run):
    play(host, "exec_leaves_nothing_and_shows_no_secret", run("-e", "PASSWORD=hunter2"))


def test_sessions_are_limited(host, run):
    play(host, "exec_sessions_are_limited", run())


@each_runtime
@pytest.mark.parametrize(
    "scenario",
    ["exec_session_with_a_terminal", "exec_session_with_pipes", "exec_refusals", "probes_by_exec",
     "exec_ends_with_the_container", "exec_results", "exec_is_killed"],
)  # fmt: skip
@pytest.mark.long
def test_scenario(host, run, scenario):
    play(host, scenario, run())


@each_runtime
def test_a_terminal_belongs_to_the_containers_user(host, run):
    play(host, "exec_session_with_a_terminal", run(image=OTHER_IMAGE))


def test_attach_to_the_containers_own_program(host, run):
    script = "while read word; do echo got $word; echo not $word >&2; done; sleep 0.2; exit 3"
    play(host, "attach_to_the_program", run("-i", script=script))


def test_a_port_is_reached_from_inside_the_pod(host, run):
    pid = run(script="exec busybox httpd -f -p 127.0.0.1:7000 -h /etc")
    play(host, "dial_reaches_what_listens_on_localhost", pid)


def test_logs_through_rotation_to_the_last_word(host, run):
    path = host.state / "pods" / "u-1" / "logs" / "web" / "0.log"
    host.run("mkdir", "-p", str(path.parent))
    options = ("--log-driver", "k8s-file", "--log-opt", f"path={path}", "--log-opt", "max-size=64k")
    script = """
i=0
while [ ! -e /tmp/stop ]; do i=$((i+1)); echo line $i; [ $((i % 50)) != 0 ] || sleep 0.01; done
echo the last words"""
    play(host, "logs_follow_to_the_end", run(*options, script=script))
    assert path.stat().st_size < 128 << 10


def test_files_of_other_users_are_removed(host, run):
    where = host.state / "pods" / "u-9" / "volumes" / "empty-dir" / "data"
    host.run("mkdir", "-p", "-m", "777", str(where))
    host.run("chmod", "777", str(where))
    script = "mkdir -m 700 /data/d; echo x > /data/d/f; exec sleep 1000"
    run("-v", f"{where}:/data", image=OTHER_IMAGE, script=script)
    until(lambda: (where / "d" / "f").exists(), timeout_s=20)
    play(host, "cleanup_of_what_containers_made")


def wait_for(pid, name):
    command = Path(f"/proc/{pid}/cmdline")
    until(lambda: command.read_bytes().split(b"\0")[0].endswith(name), timeout_s=20)
