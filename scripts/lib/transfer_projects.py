"""The project rows of scripts/bench/transfer.

A pod has two replicated claims. One has 100,000 files of 1 kB, and gets a new one every second. In
the other, a file of 200 MB is open, and one of its pages changes every second. The rows have the
statuses' longestFreeze after five passes, including the first, and what the disk of the copies
holds beside the volumes' size. The peer is `find` with a stat of each file.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time

from transfer_volumes import manifest, path_of, small_files
from transferkit import Bench, Row, run

CLAIMS = ("uploads", "tables")
WRITE = (
    "trap exit TERM; exec 3>>/tables/big; n=0; while sleep 1; do n=$((n+1)); echo $n >/data/new$n; "
    "dd if=/dev/urandom of=/tables/big bs=4096 count=1 seek=$n conv=notrunc 2>/dev/null; done"
)


def measure(bench: Bench) -> list[Row]:
    first = bench.first
    first.edgek("cordon", bench.second.name)
    first.edgek("apply", "-f", "-", input=_project())
    first.edgek("rollout", "status", "deployment/uploads")
    first.edgek("uncordon", bench.second.name)
    uploads, tables = (path_of(first, name) for name in CLAIMS)
    small_files(uploads)
    with (tables / "big").open("ab") as file:
        file.writelines(os.urandom(10_000_000) for _ in range(20))
    run("chown", "-R", f"--reference={uploads}", uploads)
    os.sync()
    replicas = {"apiVersion": "v1", "kind": "List", "items": list(map(_replica, CLAIMS))}
    first.edgek("apply", "-f", "-", input=json.dumps(replicas))
    freeze_s = _longest_freeze_s(bench)
    began = time.perf_counter()
    run("find", uploads, "-size", "+1G")
    find_s = time.perf_counter() - began
    copies = bench.second.state_dir / "volumes/.edgek/copies"
    return [
        Row("longest freeze with 100,000 files, s", freeze_s, find_s, "< 3"),
        Row("  the copies' room, MB", _size_mb(copies), _size_mb(uploads) + _size_mb(tables), ""),
    ]


def _project() -> str:
    """Return the manifest of a Deployment that mounts both claims."""
    claim, deployment = json.loads(manifest("uploads", WRITE))["items"]
    pod = deployment["spec"]["template"]["spec"]
    pod["volumes"].append({"name": "tables", "persistentVolumeClaim": {"claimName": "tables"}})
    pod["containers"][0]["volumeMounts"].append({"name": "tables", "mountPath": "/tables"})
    items = [claim, {**claim, "metadata": {"name": "tables"}}, deployment]
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


def _replica(name: str) -> dict:
    spec = {"claimName": name, "interval": "15s", "freezeLimit": "1m"}
    meta = {"name": name}
    return {"apiVersion": "edgek.dev/v1", "kind": "VolumeReplica", "metadata": meta, "spec": spec}


def _longest_freeze_s(bench: Bench) -> float:
    """Wait for five passes of both claims, and return their longest freeze."""
    points = set()
    while len(points - {None}) < 5:
        time.sleep(10)  # A command that runs during the freeze takes a core from it.
        statuses = [
            replica.get("status", {})
            for replica in json.loads(bench.first.edgek("get", "vr", "-o", "json"))["items"]
        ]
        for status in statuses:
            if "problem" in status:
                sys.exit(status["problem"])
        latest = {status.get("copy", {}).get("point") for status in statuses}
        if len(latest) == 1:
            points |= latest
    return int(statuses[0]["longestFreeze"].removesuffix("ms")) / 1000


def _size_mb(top: object) -> float:
    """du fails if a pass renames a folder meanwhile, and is then repeated."""
    for _ in range(5):
        done = subprocess.run(["du", "-sk", str(top)], capture_output=True, text=True)
        if not done.returncode:
            return int(done.stdout.split()[0]) * 1024 / 1e6
    sys.exit(done.stderr)
