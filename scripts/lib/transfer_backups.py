"""The backup rows of scripts/bench/transfer.

A volume has ten files of 100 MB, and a pod that appends to another file ten times a second. After
a first backup, each round overwrites 1 MB of each large file. Both repositories are on this disk.

  time    edgek: from the request until the point in time is written. Its host is not the home node.
          The peer: `restic backup` of the volume's directory, which is not crash-consistent.
  bytes   how much the repository has grown by then
  freeze  the longest gap in the pod's file

Then the volume has 100,000 files of 1 kB instead, and a file of 100 MB that the pod keeps open for
writing. After one more backup, the measured one follows.
"""

from __future__ import annotations

import json
import os
import statistics
import tempfile
import time
from pathlib import Path

from transfer_volumes import BEAT, longest_gap, manifest, one_gigabyte, path_of, small_files
from transferkit import Bench, Host, Row, run

NAME = "saved"
SETTLED = "wait", "--settled", f"backupschedule/{NAME}", "--timeout=600s"


def measure(bench: Bench) -> list[Row]:
    first, second = bench.first, bench.second
    first.edgek("cordon", first.name)
    first.edgek("apply", "-f", "-", input=manifest(NAME))
    first.edgek("rollout", "status", f"deployment/{NAME}")
    one_gigabyte(source := path_of(second, NAME))
    run("chown", "-R", f"--reference={source}", source)
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        os.chmod(name, 0o755)
        (ours := Path(name, "ours")).mkdir()
        run("chown", f"--reference={source}", ours)
        plain = "env", f"RESTIC_PASSWORD={NAME}", "restic", "--no-cache", "-r", f"{name}/theirs"
        run(*plain, "init")
        run(*plain, "backup", source)
        schedule(first, ours)
        rounds = []
        for number in range(bench.rounds):
            for file in source.glob("[0-9]"):
                with file.open("r+b") as opened:
                    opened.seek(10_000_000 * (number % 9 + 1))
                    opened.write(os.urandom(1_000_000))
            os.sync()
            before, began = size(Path(name, "theirs")), time.perf_counter()
            run(*plain, "backup", source)
            theirs = time.perf_counter() - began, size(Path(name, "theirs")) - before
            (source / "beats").write_text("")
            with bench.watching_agents():
                rounds.append((*one_run(first, ours, number), *theirs, longest_gap(source)))
        many = many_files(first, source, ours)
    took, grew, their_took, their_grew, gap = map(statistics.median, zip(*rounds, strict=True))
    return [
        Row("a second backup of 1 GB with 1 % changed, MB", grew, their_grew, "<= 1.2x"),
        Row("  its time, s", took, their_took, "<= 1.5x"),
        Row("  its freeze, s", gap, None, ""),
        *many,
    ]


def many_files(host: Host, source: Path, repository: Path) -> list[Row]:
    for file in source.glob("[0-9]"):
        file.unlink()
    small_files(source)
    (source / "table").write_bytes(os.urandom(100_000_000))
    run("chown", "-R", f"--reference={source}", source)
    host.edgek("apply", "-f", "-", input=manifest(NAME, f"exec 3<>/data/table; {BEAT}"))
    host.edgek("rollout", "status", f"deployment/{NAME}")
    one_run(host, repository, 100)
    (source / "beats").write_text("")
    took, grew = one_run(host, repository, 101)
    return [
        Row("a second backup of 100,000 files, MB", grew, None, ""),
        Row("  its time, s", took, None, ""),
        Row("  its freeze with an open file of 100 MB, s", longest_gap(source), None, "< 3"),
    ]


def schedule(host: Host, repository: Path) -> None:
    password = f"--from-literal=RESTIC_PASSWORD={NAME}"
    host.edgek("create", "secret", "generic", NAME, "-n", "kube-system", password)
    spec = {"repository": str(repository), "secretRef": {"name": NAME}, "schedule": "@every 24h"}
    doc = {"apiVersion": "edgek.dev/v1", "kind": "BackupSchedule", "metadata": {"name": NAME}}
    host.edgek("apply", "-f", "-", input=json.dumps({**doc, "spec": spec}))
    host.edgek(*SETTLED)


def one_run(host: Host, repository: Path, number: int) -> tuple[float, float]:
    before, began = size(repository), time.perf_counter()
    host.edgek("annotate", f"backupschedule/{NAME}", f"edgek.dev/run={number}", "--overwrite")
    host.edgek("wait", f"backupschedule/{NAME}", f"--for=jsonpath={{.status.request}}={number}")
    host.edgek("wait", f"backupschedule/{NAME}", "--for=jsonpath={.status.point}", "--timeout=600s")
    result = time.perf_counter() - began, size(repository) - before
    host.edgek(*SETTLED)
    return result


def size(repository: Path) -> float:
    return sum(file.stat().st_size for file in repository.glob("data/*/*")) / 1e6
