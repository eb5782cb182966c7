"""The volume rows of scripts/bench/transfer.

A pod appends the time to a file in its volume ten times a second, and each round moves it.

  time      edgek: the whole of `edgek volume move`, with its syncs and the pod's stop and start.
            The peer: `rsync -aHAXS` over ssh with edgek's cipher, AES-GCM, and then a sync of the
            target's file system. It makes one pass, and stops and starts nothing.
  downtime  the longest gap in that file, beside the gap that a restart of the pod leaves

The hosts and the peer share a new ext4 on a loop device. A machine's own disk may discard each
deleted file at once, and then needs minutes to remove 100,000.
"""

from __future__ import annotations

import itertools
import json
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from transferkit import Bench, Host, Row, run, until

IMAGE = "edgek-hello:1"
SSHD, PORT = "/usr/sbin/sshd", 8730
BEAT = "trap exit TERM; while :; do cat /proc/uptime >> /data/beats; sleep 0.1; done"


def measure(bench: Bench) -> list[Row]:
    rows = []
    for what, fill, goal in (
        ("1 GB", one_gigabyte, "<= 1.2x"),
        ("100,000 small files", small_files, "<= 1.3x"),
        ("100,000 in one directory", flat_files, "<= 1.3x"),
    ):
        rounds = [one_round(bench, f"{fill.__name__[:3]}-{n}", fill) for n in range(bench.rounds)]
        ours, theirs, down, restart = map(statistics.median, zip(*rounds, strict=True))
        rows += [
            Row(f"a move of {what}, s", ours, theirs, goal),
            Row("  its downtime beside a restart's, s", down, restart, "<= 5 more"),
        ]
    return rows


def one_gigabyte(top: Path) -> None:
    for number in range(10):
        (top / str(number)).write_bytes(os.urandom(100_000_000))


def small_files(top: Path) -> None:
    for directory in range(100):
        (top / str(directory)).mkdir()
        for number in range(1000):
            (top / f"{directory}/{number}").write_bytes(os.urandom(1000))


def flat_files(top: Path) -> None:
    for number in range(100_000):
        (top / str(number)).write_bytes(os.urandom(1000))


def one_round(bench: Bench, name: str, fill: Callable[[Path], None]) -> tuple[float, ...]:
    first, second = bench.first, bench.second
    first.edgek("cordon", second.name)
    first.edgek("apply", "-f", "-", input=manifest(name))
    first.edgek("rollout", "status", f"deployment/{name}")
    first.edgek("uncordon", second.name)
    source = path_of(first, name)
    first.edgek("rollout", "restart", f"deployment/{name}")
    first.edgek("rollout", "status", f"deployment/{name}")
    restart = longest_gap(source)
    fill(source)
    run("chown", "-R", f"--reference={source}", source)
    os.sync()
    theirs = rsync_over_ssh(bench, source)
    os.sync()
    (source / "beats").write_text("")
    with bench.watching_agents():
        began = time.perf_counter()
        first.edgek("volume", "move", name, second.name)
        ours = time.perf_counter() - began
    down = longest_gap(path_of(second, name))
    first.edgek("delete", "-f", "-", input=manifest(name))
    return ours, theirs, down, restart


def manifest(name: str, script: str = BEAT) -> str:
    meta, labels = {"name": name}, {"app": name}
    asked = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}}
    mount = {"name": "data", "mountPath": "/data"}
    main = {
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", script],
        "volumeMounts": [mount],
    }
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": name}}
    pod = {"metadata": {"labels": labels}, "spec": {"containers": [main], "volumes": [volume]}}
    spec = {"selector": {"matchLabels": labels}, "strategy": {"type": "Recreate"}, "template": pod}
    items = [
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": meta, "spec": asked},
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": meta, "spec": spec},
    ]
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


def path_of(host: Host, claim: str) -> Path:
    volume = json.loads(host.edgek("get", "pvc", claim, "-o", "json"))["spec"]["volumeName"]
    return host.state_dir / "volumes" / volume


def longest_gap(volume: Path) -> float:
    beats, now = volume / "beats", time.clock_gettime(time.CLOCK_BOOTTIME)

    def times() -> list[float]:
        lines = beats.read_text().splitlines() if beats.exists() else []
        return [float(line.split()[0]) for line in lines]

    until("the pod to write", lambda: max(times(), default=0) > now)
    return max(after - before for before, after in itertools.pairwise(times()))


def rsync_over_ssh(bench: Bench, source: Path) -> float:
    second = bench.second
    with (
        tempfile.TemporaryDirectory(dir=second.state_dir.parent) as name,
        sshd(second, name) as ssh,
    ):
        rsync = ["rsync", "-aHAXS", "--numeric-ids", "--rsh", ssh]
        began = time.perf_counter()
        run(*bench.first.inside, *rsync, f"{source}/", f"{second.address}:{name}/target")
        run("sync", "--file-system", name)
        return time.perf_counter() - began


@contextmanager
def sshd(host: Host, folder: str) -> Iterator[str]:
    """Run sshd on a host, with a new key for both sides. Yield the command that logs in."""
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key := f"{folder}/key")
    Path(folder, "known").write_text("* " + Path(f"{key}.pub").read_text())
    Path(folder, "config").write_text(
        f"ListenAddress {host.address}:{PORT}\nHostKey {key}\nAuthorizedKeysFile {key}.pub\n"
        "StrictModes no\nUsePAM yes\nAuthenticationMethods publickey\nPidFile none\n"
    )
    os.makedirs("/run/sshd", exist_ok=True)
    with subprocess.Popen([*host.inside, SSHD, "-D", "-f", f"{folder}/config"]) as daemon:
        try:
            until("sshd", lambda: run(*host.inside, "ss", "-Htln", f"sport = {PORT}"), 10)
            yield (
                f"ssh -F none -p {PORT} -i {key} -c aes256-gcm@openssh.com -o BatchMode=yes "
                f"-o KexAlgorithms=curve25519-sha256 -o UserKnownHostsFile={folder}/known"
            )
        finally:
            daemon.terminate()
