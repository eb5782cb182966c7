"""A backup of many files is the frozen volume, whatever changes before and after the freeze."""

import mmap
import os
import shutil
import signal
import stat
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest
import trio

from edgek.storage.offsite import layout, sender, sizes
from edgek.util.tasks.nursery import tasks
from tests.integration.storage.backup.backup_node import empty, node, pytestmark, repository, run
from tests.simulation.seeds import seeds

__all__ = ["empty", "node", "pytestmark", "repository"]

FIRST_ID = 100000  # of the host, which containers see as 1
MAPPER = """import mmap, os, sys
mapped = mmap.mmap(int(sys.argv[1]), 0)
while data := os.read(0, 8):
    mapped[:8] = data
    os.write(1, b".")
"""


def described(top):
    """Return each entry as containers see it, and apart from that its modification time."""
    entries, times, first_names = {}, {}, {}
    for path in sorted(map(str, (top, *top.rglob("*")))):
        status, name = os.lstat(path), path.removeprefix(str(top))
        ids = [n - FIRST_ID + 1 if n >= FIRST_ID else n for n in (status.st_uid, status.st_gid)]
        if stat.S_ISLNK(status.st_mode):
            entries[name] = ids, os.readlink(path)
            continue
        content = stat.S_ISREG(status.st_mode) and Path(path).read_bytes()
        extended = {key: os.getxattr(path, key) for key in os.listxattr(path)}
        link = first_names.setdefault(status.st_ino, name)
        entries[name] = ids, status.st_mode, content, extended, link
        times[name] = status.st_mtime_ns
    return entries, times


class Library:
    """A volume with a mapped database, albums that change, and enough files to count as large."""

    def __init__(self, node, seed):
        self.node, self.rng, self.top = node, Random(seed), node.source
        self.albums = self.top / "albums"
        self.albums.mkdir()
        for change in [self.make_directory] * 10 + [self.create] * 40 + [self.link] * 6:
            change()
        (self.top / "settings").write_text("old")
        time.sleep(0.02)  # The newest files are set aside in any case.
        (self.top / "thumbnails").mkdir()
        for number in range(sizes.MANY_ENTRIES):
            (self.top / f"thumbnails/{number}").touch()
        (self.top / "db").write_bytes(bytes(4096))
        time.sleep(0.1)
        self.snapshot = ""

    @contextmanager
    def running(self):
        """Have a container map the database. Only its first write changes the file's times."""
        argv = ["nsenter", f"--target={self.node.pause}", "--user", sys.executable, "-ISc", MAPPER]
        with (self.top / "db").open("r+b") as file:
            self.container = subprocess.Popen(
                [*argv, str(file.fileno())], pass_fds=[file.fileno()], bufsize=0,
                stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            )  # fmt: skip
        with self.container:
            self.commit()
            yield self

    def commit(self):
        self.container.stdin.write(self.rng.randbytes(8))
        self.container.stdout.read(1)

    async def back_up(self, before=lambda: None, after=lambda: None):
        """Make a backup with these changes around each freeze, and compare it with the last one."""
        node, frozen = self.node, []

        def before_freeze():
            before()
            self.commit()
            frozen[:] = described(self.top)

        def after_thaw():
            self.commit()
            after()

        node.before_freeze, node.after_thaw, node.freezes = before_freeze, after_thaw, 0
        (id_,) = (await node.send_project("pvc-data", parent=self.snapshot)).values()
        saved = layout.parse(run(node.repository, "snapshots", "--json", "--no-lock", id_))
        self.snapshot = saved[0].get("draft") or id_
        target = node.repository.with_name("restored")
        run(node.repository, "restore", "--no-lock", id_, f"--target={target}")
        entries, times = described(target / "data")
        shutil.rmtree(target)
        assert [n for n in {*entries, *frozen[0]} if entries.get(n) != frozen[0].get(n)] == []
        assert {times[name] - frozen[1][name] for name in times} <= {0, 1}
        assert node.restic_runs_frozen == 0

    def change(self):
        changes = (
            self.create, self.make_directory, self.overwrite, self.write_mapped, self.link,
            self.write_through_passing_link, self.remove, self.replace, self.rename_directory,
            self.swap_directories, self.change_owner, self.label, self.make_symlink,
        )  # fmt: skip
        for change in self.rng.choices(changes, k=self.rng.choice((1, 3, 12))):
            change()

    def pick(self, is_kind=stat.S_ISREG):
        paths = sorted((self.albums, *self.albums.rglob("*")))
        return self.rng.choice([path for path in paths if is_kind(path.lstat().st_mode)])

    def new_path(self):
        return self.pick(stat.S_ISDIR) / self.rng.randbytes(4).hex()

    def create(self):
        self.new_path().write_bytes(self.rng.randbytes(self.rng.randrange(8, 9000)))

    def make_directory(self):
        self.new_path().mkdir()

    def make_symlink(self):
        self.new_path().symlink_to(self.rng.randbytes(4).hex())

    def overwrite(self, path=None):
        """Change a file, but neither its size nor its modification time."""
        path = path or self.pick()
        status = path.stat()
        path.write_bytes(self.rng.randbytes(status.st_size))
        os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))

    def write_mapped(self):
        with self.pick().open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
            mapped[:8] = self.rng.randbytes(8)

    def link(self):
        self.new_path().hardlink_to(self.pick())

    def write_through_passing_link(self):
        (outside := self.top.with_name("outside")).hardlink_to(self.pick())
        self.overwrite(outside)
        outside.unlink()

    def remove(self):
        self.pick().unlink()

    def replace(self):
        self.pick().replace(self.pick())

    def rename_directory(self):
        old, new = self.pick(stat.S_ISDIR), self.new_path()
        if old not in new.parents:
            old.rename(new)

    def swap_directories(self):
        one, other = self.pick(stat.S_ISDIR), self.pick(stat.S_ISDIR)
        if not (one.is_relative_to(other) or other.is_relative_to(one)):
            between = one.rename(self.albums / "between")
            other.rename(one)
            between.rename(other)

    def change_owner(self):
        os.lchown(self.pick(bool), *(FIRST_ID + self.rng.randrange(1000) for _ in "ug"))

    def label(self):
        os.setxattr(self.pick(), "user.label", self.rng.randbytes(4))

    def overflow_and_change(self):
        """Fill the queue of the worker's watch, so that it is not told of the changes."""
        events = int(Path("/proc/sys/fs/inotify/max_queued_events").read_text())
        pid = self.node.session.child.pid
        os.kill(pid, signal.SIGSTOP)
        try:
            for number in range(events + 1000):
                os.utime(f"{self.top}/thumbnails/{number % 2}")
            self.change()
        finally:
            os.kill(pid, signal.SIGCONT)


@pytest.mark.long
async def test_a_second_backup_is_one_run_of_restic_without_placeholders(node, monkeypatch):
    ask, made = sender.Worker.ask, []

    async def counting(worker, start, access, job, show):
        answer = await ask(worker, start, access, job, show)
        made.append(sum(len(names + files) for _, names, files in os.walk(job["aside"])))
        return answer

    monkeypatch.setattr(sender.Worker, "ask", counting)
    with Library(node, 0).running() as library:
        await library.back_up()
        await library.back_up(library.change, (library.top / "db-journal").touch)
    assert len(os.listdir(node.repository / "snapshots")) == 2 + 1
    assert node.freezes == 1
    assert 0 < max(made) < 200


@pytest.mark.long
async def test_a_write_after_the_thaw_to_a_file_without_a_copy_costs_a_second_freeze(node):
    with Library(node, 0).running() as library:
        await library.back_up()
        await library.back_up(after=lambda: library.overwrite(library.top / "settings"))
    assert node.freezes == 2


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(4))
async def test_each_backup_equals_the_frozen_volume(node, monkeypatch, seed):
    ask = sender.Worker.ask
    library = Library(node, seed)
    rng = Random(seed)

    async def disturbed(worker, start, access, job, show):
        async def change_soon():
            await trio.sleep(rng.uniform(0, 1.5))
            library.change()

        async with tasks() as nursery:
            if job.get("watches") or (job["do"] == "view" and is_busy):
                nursery.start_soon(change_soon)
            return await ask(worker, start, access, job, show)

    monkeypatch.setattr(sender.Worker, "ask", disturbed)
    rounds = [(library.change, False), (library.overflow_and_change, False), (library.change, True)]
    with library.running():
        for before, is_busy in rounds[seed % 3 :] + rounds[: seed % 3]:
            await library.back_up(
                before, library.change if is_busy and seed % 2 else library.commit
            )
            library.change()
