"""The replica rows of scripts/bench/transfer.

written, sent  One page of a 200 MB file changes before each pass. The two workers run without
               agents, and the copy is on an ext4 of its own, whose loop device counts what is
               written, with the journal. The first two passes, which make the copy and its spare
               version, do not count. The peer: `rsync --inplace --no-whole-file --fsync`.
freeze         A pod has a 1 GB file open. This is the status's longestFreeze after four passes
               between the two hosts, beside `cksum` of that file, both from the page cache.
"""

from __future__ import annotations

import json
import os
import random
import re
import sqlite3
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from transfer_volumes import BEAT, manifest, path_of
from transferkit import Bench, Row, run, until

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from tests.support.storage.copy_workers import Replica, mounted

PAGES = 200_000_000 // 4096


def measure(bench: Bench) -> list[Row]:
    rows = []
    for what, change in (("random", change_random), ("SQLite", change_database)):
        with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
            written, sent, peer_written, peer_sent = patch(Path(name), change, bench.rounds)
        rows += [
            Row(f"one page of 200 MB ({what}): written, MB", written, peer_written, "<= 5"),
            Row("  sent in both directions, MB", sent, peer_sent, "<= 2"),
        ]
    return [*rows, freeze(bench)]


def change_random(path: Path) -> None:
    if not path.exists():
        path.write_bytes(os.urandom(PAGES * 4096))
    with path.open("r+b") as file:
        file.seek(random.randrange(PAGES) * 4096)
        file.write(os.urandom(4096))


def change_database(path: Path) -> None:
    is_new = not path.exists()
    with closing(sqlite3.connect(path)) as database, database:
        if is_new:
            database.execute("create table t (id integer primary key, value)")
            rows = ((os.urandom(1200),) for _ in range(3 * PAGES))
            database.executemany("insert into t (value) values (?)", rows)
        row = (os.urandom(1200), random.randrange(PAGES) + 1)
        database.execute("update t set value = ? where id = ?", row)


def patch(top: Path, change: Callable[[Path], None], rounds: int) -> list[float]:
    (source := top / "source").mkdir()
    with mounted(top / "disk.img", "ext4", "2G") as disk:
        device, replica, found = disk.stat().st_dev, Replica(source, disk), []
        counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")

        def written() -> int:
            run("sync", "--file-system", disk)
            return int(counters.read_text().split()[6]) * 512

        for _ in range(2 + rounds):
            change(source / "file")
            start = written()
            replica.renew()
            between = written()
            patching = ("--inplace", "--no-whole-file", "--fsync", "--stats", "--no-human-readable")
            said = run("rsync", "-aI", *patching, source / "file", disk / "peer")
            theirs = sum(map(int, re.findall(r"Total bytes \w+: (\d+)", said)))
            ours = len(replica.stream) + len(replica.asked)
            found.append((between - start, ours, written() - between, theirs))
    return [statistics.median(each) / 1e6 for each in zip(*found[2:], strict=True)]


def freeze(bench: Bench) -> Row:
    first, name, times = bench.first, "open", set()
    first.edgek("cordon", bench.second.name)
    first.edgek("apply", "-f", "-", input=manifest(name, f"exec 3>> /data/big; {BEAT}"))
    first.edgek("rollout", "status", f"deployment/{name}")
    first.edgek("uncordon", bench.second.name)
    until("the file", (big := path_of(first, name) / "big").exists)
    with big.open("ab") as file:
        file.writelines(os.urandom(10_000_000) for _ in range(100))
    os.sync()
    spec = {"claimName": name, "interval": "5s", "freezeLimit": "1m"}
    replica = {"apiVersion": "edgek.dev/v1", "kind": "VolumeReplica", "metadata": {"name": name}}
    first.edgek("apply", "-f", "-", input=json.dumps({**replica, "spec": spec}))
    while len(times - {None}) < 4:
        time.sleep(5)  # A command that runs during the freeze takes a core from it.
        status = json.loads(first.edgek("get", "vr", name, "-o", "json")).get("status", {})
        if "problem" in status:
            sys.exit(status["problem"])
        times.add(status.get("copy", {}).get("time"))
    first.edgek("delete", "vr", name)
    sums = []
    for _ in range(5):
        began = time.perf_counter()
        run("cksum", big)
        sums.append(time.perf_counter() - began)
    ours = int(status["longestFreeze"].removesuffix("ms")) / 1000
    return Row("longest freeze with a 1 GB open file, s", ours, statistics.median(sums), "<= 4x")
