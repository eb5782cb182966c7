"""The row of scripts/bench/transfer for a Job's results.

A Job's pod on the first host has 1 GB in its emptyDir, and its claim is on the second.

  edgek     from the word to the container to exit, until the Job is complete
  the peer  as for volumes: `rsync -aHAXS` over ssh, and then a sync of the target's file system
"""

from __future__ import annotations

import filecmp
import os
import statistics
import sys
import time

from transfer_volumes import IMAGE, one_gigabyte, path_of, rsync_over_ssh
from transferkit import Bench, Host, Row, until

WAIT = "touch /out/ready; until [ -e /out/go ]; do sleep 0.05; done"


def measure(bench: Bench) -> list[Row]:
    first, second = bench.first, bench.second
    first.edgek("cordon", first.name)
    create(first, "bind", "true")
    complete(first, "bind")
    first.edgek("uncordon", first.name)
    first.edgek("cordon", second.name)
    rounds = [one_round(bench, f"fit-{number}") for number in range(bench.rounds)]
    ours, theirs = map(statistics.median, zip(*rounds, strict=True))
    return [Row("1 GB of a Job's results, s", ours, theirs, "<= 1.5x")]


def create(host: Host, name: str, script: str) -> None:
    options = ("--image", IMAGE, "--results", "/out=results")
    host.edgek("create", "job", name, *options, "--", "sh", "-c", script)


def complete(host: Host, name: str) -> None:
    host.edgek("wait", "--for=condition=complete", f"job/{name}", "--timeout=600s")


def one_round(bench: Bench, name: str) -> tuple[float, float]:
    first = bench.first
    create(first, name, WAIT)
    pattern = "pods/*/volumes/empty-dir/*/ready"
    until("the pod", lambda: any(first.state_dir.glob(pattern)))
    (source,) = (ready.parent for ready in first.state_dir.glob(pattern))
    (source / "ready").unlink()
    one_gigabyte(source)
    for file in source.iterdir():
        os.chown(file, source.stat().st_uid, source.stat().st_gid)
    os.link(source / "9", sample := first.state_dir / name)
    os.sync()
    theirs = rsync_over_ssh(bench, source)
    os.sync()
    with bench.watching_agents():
        began = time.perf_counter()
        (source / "go").touch()
        complete(first, name)
        ours = time.perf_counter() - began
    (arrived,) = path_of(bench.second, "results").glob(f"{name}-*/*/9")
    if not filecmp.cmp(sample, arrived, shallow=False):
        sys.exit(f"{arrived} differs from its source")
    sample.unlink()
    return ours, theirs
