"""PostgreSQL on three hosts goes through the faults of volumes, with the manual's commands.

A writer logs each acknowledged commit. After every fault, each such row must be in the claim or in
a volume that `edgek status` names. If the volume was destroyed, status must give the time span.
"""

from __future__ import annotations

import fcntl
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import datetime
from functools import partial
from pathlib import Path

import pytest

from edgek.cli import manual
from edgek.host.facts.disk import SHORT_SHARE
from tests.e2e import conftest
from tests.e2e.conftest import Node, cluster
from tests.e2e.harness.backups import CLAIM, SLOW_S, backup_arguments, copy_of, copy_time, explained
from tests.e2e.harness.postgres import APPS, answers, import_image, numbers, servers
from tests.e2e.harness.three_hosts import Trio, members
from tests.installed.harness import cache
from tests.support import polling

NAME = "recovery"
HOME = Path("/var/lib/edgek-clusters") / NAME
DISK_BYTES, SMALL_DISK_BYTES = 32 << 30, 512 << 20
# test_guides.py runs the commands before this section.
PAGE = manual.section(manual.text("recovery"), "One claim")
BLOCKS = "".join(re.findall(r"(?s)```.*?```", PAGE))
COMMANDS = re.findall(r"^(?:\$ )?(edgek .*?)(?: +#.*)?$", BLOCKS, re.M)
ADVICE = f"edgek volume recover default/{CLAIM}"
REPLICA = f"""\
apiVersion: edgek.dev/v1
kind: VolumeReplica
metadata: {{name: postgres}}
spec: {{claimName: {CLAIM}, interval: 4s, freezeLimit: 1m, staleAfter: 10m}}
"""
PSQL = ("postgres-0", "--", "psql", "-U", "postgres", "-qAt", "-v", "ON_ERROR_STOP=1")
until = partial(polling.until, timeout_s=SLOW_S)
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not shutil.which("debootstrap"), reason="needs debootstrap for the image"),
    pytest.mark.skipif(not shutil.which("rsync"), reason="needs rsync"),
]


class Database:
    """Writes to every server that runs, also to two at once, and logs what they acknowledge."""

    def __init__(self, three: Trio) -> None:
        self.three = three
        self.acknowledged: dict[int, tuple[float, int]] = {}  # by row: its time and its server
        self.excused = set[int]()  # rows that an earlier fault has accounted for
        # test_lost_host.py has a repository, and recovers from a backup.
        self.unused = {each for each in COMMANDS if "--from backup-" not in each}
        self._rows, self._done = itertools.count(1), threading.Event()

    @contextmanager
    def written(self) -> Iterator[None]:
        threads = [threading.Thread(target=self._write, args=(n,), daemon=True) for n in self.three]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            self._done.set()
            for thread in threads:
                thread.join(10)

    def _write(self, node: Node) -> None:
        argv, pipe = [*node.prefix, "edgek", "exec", "-i", *PSQL], subprocess.PIPE
        while not self._done.wait(0.5):
            if not (server := next(iter(servers((node,))), 0)):
                continue
            options = {"stdin": pipe, "stdout": pipe, "stderr": subprocess.DEVNULL, "bufsize": 0}
            with suppress(BrokenPipeError), subprocess.Popen(argv, **options) as psql:
                psql.stdin.write(b"create table if not exists numbers (n int primary key);\n")
                while not self._done.wait(0.1):
                    row = next(self._rows)
                    psql.stdin.write(b"insert into numbers values (%d) returning n;\n" % row)
                    if psql.stdout.readline() != b"%d\n" % row:
                        break
                    self.acknowledged[row] = time.time(), server

    def runs_on(self, node: Node) -> None:
        """Wait until a server on that node has acknowledged a few more rows."""
        began = time.time()

        def count() -> int:
            alive = servers((node,))
            return sum(at > began and pid in alive for at, pid in [*self.acknowledged.values()])

        until(lambda: count() > 2, f"PostgreSQL takes rows on {node.name}")

    def missing(self, node: Node) -> set[int]:
        """Return the acknowledged rows that the server on that node lacks."""
        self.runs_on(node)
        rows = set(self.acknowledged) - self.excused
        return rows - numbers(node.edgek("exec", *PSQL, "-c", "select n from numbers"))

    def page(self, node: Node, ending: str, *more: str) -> subprocess.CompletedProcess[str]:
        """Run the manual's command that ends so."""
        (command,) = (each for each in COMMANDS if each.endswith(ending))
        self.unused.discard(command)
        check = command != "edgek status"
        words = (*command.split(), *more)
        return node.run(*words, stdin=subprocess.DEVNULL, check=check, timeout=SLOW_S)

    def named(self, name: str) -> Node:
        return next(node for node in self.three if node.name == name)

    def volume(self, node: Node) -> tuple[Node, Path]:
        """Return where the claim's volume is, as far as that node knows."""
        (item,) = node.json("volume", "status", CLAIM)["items"]
        return self.named(item["node"]), Path(item["path"])

    def replicated(self, home: Node) -> Node:
        """Wait for a replica of the present data, and return its node."""
        began = time.time()
        until(lambda: copy_time(home, "postgres") > began, "the replica is renewed")
        return self.named(copy_of(home, "postgres")["node"])

    def accept(self, node: Node) -> None:
        """Dismiss the losses and delete the released volumes, as the manual says."""
        self.excused |= self.missing(node)
        for item in node.json("volume", "status")["items"]:
            if item["formerClaim"]:
                node.edgek("delete", "pv", item["volume"])
        self.page(node, f"dismiss pvc/{CLAIM}")


@contextmanager
def hosts_with_volume_disks() -> Iterator[Trio]:
    """Each host keeps its volumes on a tmpfs, because that can shrink while it is in use."""
    if why := conftest.missing():
        pytest.skip(f"e2e: {why}")
    disks = [HOME / f"node{number}" / "volumes" for number in (1, 2, 3)]

    def down() -> None:
        cluster("down", name=NAME)
        for disk in filter(Path.is_mount, disks):
            subprocess.run(["umount", disk], check=True)
        shutil.rmtree(HOME, ignore_errors=True)

    down()
    try:
        for disk in disks:
            disk.mkdir(parents=True)
            options = f"size={DISK_BYTES},mode=755"
            subprocess.run(["mount", "-t", "tmpfs", "-o", options, "edgek-test", disk], check=True)
        three = tuple(map(Node, json.loads(cluster("up", "--nodes", "3", name=NAME))["nodes"]))
        for disk in disks:
            owner = disk.parent.stat()
            os.chown(disk, owner.st_uid, owner.st_gid)
        yield three
    finally:
        down()


def test_every_acknowledged_row_is_kept_or_reported() -> None:
    with hosts_with_volume_disks() as three, explained(three):
        archive, database = cache.postgres(), Database(three)
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda node: import_image(node, archive), three))
        three[0].edgek("create", "secret", "generic", "postgres", "--from-literal=password=sesame")
        three[0].apply((APPS / "postgres.yaml").read_text())
        until(lambda: servers(three), "PostgreSQL runs")
        with database.written():
            for fault in (
                delete_the_claim, go_back_to_a_snapshot, restore_on_a_nearly_full_disk,
                empty_the_volume, destroy_the_disk, undo_a_move_that_was_confirmed,
                recover_on_a_minority, start_empty, back_up_and_remove_a_dead_host,
            ):  # fmt: skip
                began = time.time()
                home, path = database.volume(three[0])
                database.runs_on(home)
                try:
                    fault(database, home, path)
                except AssertionError:
                    print(three[0].run("edgek", "logs", "postgres-0", "--tail=20", check=False))
                    raise
                print(f"{fault.__name__}: {time.time() - began:.0f} s")
        assert not database.unused, "the manual has commands that were not run"


def delete_the_claim(database: Database, home: Node, path: Path) -> None:
    home.edgek("delete", "pvc", CLAIM, "--wait=false")
    home.edgek("delete", "pod", "postgres-0", "--wait=false")
    until(lambda: not path.exists(), "the volume is in the trash")
    rows = set(database.acknowledged)
    until(lambda: servers(database.three), "the StatefulSet has made the claim again")
    other = next(node for node in database.three if node is not home)
    assert "is kept" in database.page(other, "--from trash --yes").stdout
    assert not database.missing(home) & rows
    database.accept(home)


def go_back_to_a_snapshot(database: Database, home: Node, path: Path) -> None:
    home.edgek("volume", "snapshot", CLAIM, "before")
    database.runs_on(home)
    database.page(home, "--from snapshot --yes")
    assert_reported(database, home, path.name)
    database.accept(home)
    home.apply(REPLICA)


def restore_on_a_nearly_full_disk(database: Database, home: Node, path: Path) -> None:
    """The snapshot would fit, but the disk would then be so short that it empties its trash."""
    disk = path.parent
    trash = until(lambda: set((disk / ".edgek" / "trash").iterdir()), "the replaced data's trash")
    resize(disk, SMALL_DISK_BYTES)
    left = int(SHORT_SHARE * SMALL_DISK_BYTES) + (12 << 20)
    with (filler := disk / ".filler").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(disk).free - left)
    refused = home.run("edgek", "volume", "recover", CLAIM, "--from=before", "-y", check=False)
    assert refused.returncode
    assert "the trash would be emptied early" in refused.stderr, refused
    assert not database.missing(home)
    assert database.volume(home) == (home, path)
    assert all(entry.exists() for entry in trash)
    filler.unlink()
    resize(disk, DISK_BYTES)


def is_being_sent(path: Path) -> bool:
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # It has ended meanwhile.
            job = (process / "cmdline").read_text(errors="replace")
            if '"do": "send"' in job and path.name in job:
                return True
    return False


def empty_the_volume(database: Database, home: Node, path: Path) -> None:
    spare = database.replicated(home)
    # The server is stopped, so that it neither ends nor makes a new database in the directory.
    (server,) = servers((home,))
    os.kill(server, signal.SIGSTOP)
    (gone := path.with_name(".emptied")).mkdir()
    # A deletion that spans two passes reaches the replica, as the manual says.
    until(lambda: not is_being_sent(path), "no pass reads the volume")
    for each in path.iterdir():
        each.rename(gone / each.name)

    def kept() -> list[dict]:
        found = home.json("volume", "recover", CLAIM)["items"]
        return [c for c in found if c["name"].startswith("pvc-replica-") and c["kind"] == "trash"]

    until(kept, "the replica's previous generation is in the trash")
    os.kill(server, signal.SIGCONT)
    home.edgek("volume", "recover", CLAIM, "--from", kept()[0]["id"], "--yes", timeout=SLOW_S)
    assert_reported(database, spare, path.name)
    database.accept(spare)


def destroy_the_disk(database: Database, home: Node, path: Path) -> None:
    spare = database.replicated(home)
    database.runs_on(home)
    shutil.rmtree(path.rename(path.with_name(".dead")), ignore_errors=True)
    until(lambda: ADVICE in status(spare), "status points to the command")
    listed = database.page(spare, f"recover {CLAIM}").stdout.splitlines()
    assert listed[1].startswith("replica-"), listed
    assert not database.page(home, "--from replica").stderr
    assert_reported(database, spare, path.name)
    database.accept(spare)


def undo_a_move_that_was_confirmed(database: Database, home: Node, path: Path) -> None:
    """The target confirms the switch just after it was cut off, so only it knows of that."""
    target = next(node for node in database.three if node is not home)
    copies = target.state_dir / "volumes" / ".edgek" / "copies"
    home.edgek("volume", "move", CLAIM, target.name, "--no-wait", "--bandwidth=20M")
    until(lambda: any(copies.glob("move-*/*/")), "the transfer has begun")
    lock = os.open(next(copies.glob("move-*")), os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)  # It follows the transfer, and delays the activation.
        until(lambda: database.volume(target)[0] is target, "the target knows of the switch")
        cluster("cut", target.name, name=NAME)
    finally:
        os.close(lock)
    moved = database.volume(home)[1]
    until(lambda: not target.json("volume", "recover", CLAIM)["items"][0]["problem"], "it confirms")
    until(lambda: members(home)[target.name] == "dead", "the target is declared dead")
    until(lambda: f"edgek why node/{target.name}" in status(home), "status points to the choices")
    assert ADVICE in home.run("edgek", "why", f"node/{target.name}", check=False).stdout
    refused = home.run(*ADVICE.split(), "--from", "released", check=False)
    assert "--force" in refused.stderr, refused
    home.run(*ADVICE.split(), "--from", "released", "--force")
    database.runs_on(home)
    cluster("mend", name=NAME)
    until(lambda: database.volume(target)[0] is home, "the target knows that it was undone")
    until(lambda: not servers((target,)), "only one server runs")
    assert (path / "PG_VERSION").exists()
    assert (moved / "PG_VERSION").exists()
    assert_kept(database, home, target, moved.name)


def recover_on_a_minority(database: Database, home: Node, path: Path) -> None:
    spare = database.replicated(home)
    majority = [node for node in database.three if node is not spare]
    for node in majority:
        cluster("kill", node.name, name=NAME)
    until(lambda: list(members(spare).values()).count("dead") == 2, "both are declared dead")
    assert "no majority" in database.page(spare, "--from replica --force").stderr
    database.runs_on(spare)
    cluster("kill", spare.name, name=NAME)
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda node: cluster("restart", node.name, name=NAME), majority))
    database.runs_on(home)
    cluster("restart", spare.name, name=NAME)
    until(lambda: answers(spare) and database.volume(home)[0] is spare, "the recovery wins")
    until(lambda: not servers((home,)), "only one server runs")
    assert assert_kept(database, spare, home, path.name)
    for node in database.three:
        until(lambda node=node: not unsettled(node), lambda node=node: unsettled(node))


def unsettled(node: Node) -> list[str]:
    """Return what keeps the cluster from being Settled, apart from this test's tmpfs."""
    causes = (cause for cause in node.json("status")["causes"] if cause["state"] != "Warning")
    return [cause["reason"] for cause in causes if "is on a tmpfs" not in cause["reason"]]


def start_empty(database: Database, home: Node, path: Path) -> None:
    rows = set(database.acknowledged) - database.excused
    database.page(home, "--from empty", "--yes")  # The volume is intact, so a terminal is asked.
    assert database.missing(home) >= rows
    assert_reported(database, home, path.name)
    assert (path / "PG_VERSION").exists()
    database.accept(home)


def back_up_and_remove_a_dead_host(database: Database, home: Node, path: Path) -> None:
    spare = database.replicated(home)
    home.edgek("voters", "set", spare.name)  # A voter cannot be removed.
    database.runs_on(home)
    cluster("kill", home.name, name=NAME)
    until(lambda: members(spare)[home.name] == "dead", "the host is declared dead")
    file, rows = backup_arguments(spare), set(database.acknowledged)
    said = spare.run("edgek", "backup", *file, "--volumes", timeout=SLOW_S).stderr
    assert f"the backup has its replica from node {spare.name}" in said

    removed = spare.edgek("node", "remove", home.name, "--yes")
    assert f"left: the replica postgres on node {spare.name}" in removed
    assert ADVICE in removed
    spare.edgek(*ADVICE.split()[1:], "--from", "replica", timeout=SLOW_S)
    assert_within_spans(database, database.missing(spare), status(spare))

    spare.edgek("delete", "statefulset/postgres", f"pvc/{CLAIM}", timeout=SLOW_S)
    said = spare.run("edgek", "restore", *file, "-n", "default", timeout=SLOW_S).stderr
    assert_within_spans(database, database.missing(spare) & rows, said)


def assert_reported(database: Database, home: Node, volume: str) -> None:
    """Every row that the claim lacks must be from a time span that status gives."""
    missing, said = database.missing(home), database.page(home, "edgek status").stdout
    assert f"pv/{volume}" in said
    assert_within_spans(database, missing, said)


def assert_within_spans(database: Database, rows: set[int], said: str) -> None:
    found = re.findall(r"writes (?:from (\S+Z) to|until) (\S+Z)", said)
    spans = [(seconds(first) if first else 0, seconds(last)) for first, last in found]
    assert spans, said
    for row in rows:
        at = database.acknowledged[row][0]  # The times in the message are rounded down.
        assert any(first <= at <= last + 2 for first, last in spans), (row, at, said)


def assert_kept(database: Database, home: Node, other: Node, volume: str) -> set[int]:
    """Return the rows that the claim lacks. They must be in the volume that status names."""
    until(lambda: set(members(home).values()) == {"alive"}, "all hosts have met")
    missing = database.missing(home)
    assert f"pv/{volume} on node {other.name}" in status(home)
    if missing:
        database.page(home, "--from released --yes")
        assert not missing & database.missing(other)
    database.accept(other if missing else home)
    return missing


def resize(disk: Path, size: int) -> None:
    subprocess.run(["mount", "-o", f"remount,size={size}", disk], check=True)


def status(node: Node) -> str:
    return node.run("edgek", "status", check=False).stdout


def seconds(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()
