"""A tree of files that changes at random, in every way that a watch could miss."""

import mmap
import os
import shutil
import signal
from itertools import count
from pathlib import Path

from tests.support.polling import until

QUEUE = Path("/proc/sys/fs/inotify/max_queued_events")


def _is_stopped(pid):
    threads = Path(f"/proc/{pid}/task").iterdir()
    try:
        return all("State:\tT" in (thread / "status").read_text() for thread in threads)
    except FileNotFoundError, ProcessLookupError:  # A thread has just ended.
        return False


class ChangingTree:
    def __init__(self, top, outside, rng):
        """`outside` is a folder on the same file system that is not copied."""
        self.top, self.outside, self.rng = top, outside, rng
        self.numbers, self.mappings = count(), []
        top.mkdir()
        outside.mkdir()
        for _ in range(12):
            self.make_directory()
            for _ in range(4):
                self.create()

    def change(self, times=1):
        names = (
            "create write write_keeping_time truncate replace remove make_directory symlink "
            "rename_directory swap_directories remove_directory leave_and_return link "
            "write_through_passing_link link_outside write_outside map write_mapped "
            "write_and_unmap map_briefly own protect label"
        )
        for name in self.rng.choices(names.split(), k=times):
            getattr(self, name)()

    def overflow(self, watcher):
        """Make a change whose event does not fit into the queue of the process `watcher`."""
        files = self.create(), self.create()
        os.kill(watcher, signal.SIGSTOP)
        try:
            # Until the signal is handled, another thread of the process can empty the queue.
            until(lambda: _is_stopped(watcher), "the watcher has stopped")
            for number in range(int(QUEUE.read_text()) + 1000):
                os.utime(files[number % 2])
            self.change(5)
        finally:
            os.kill(watcher, signal.SIGCONT)

    def _directories(self):
        return [path for path in sorted(self.top.rglob("*")) if path.is_dir()]

    def _directory(self):
        return self.rng.choice(self._directories() or [self.make_directory()])

    def _file(self):
        files = [path for path in sorted(self.top.rglob("*")) if path.is_file()]
        return self.rng.choice(files or [self.create()])

    def _new_path(self):
        parent = self.rng.choice([self.top, *self._directories()])
        return parent / f"{self.rng.choice(['a', 'a.', 'a b', 'z'])}{next(self.numbers)}"

    def create(self):
        path = self._new_path()
        path.write_bytes(self.rng.randbytes(self.rng.choice([100, 5000, 300_000])))
        return path

    def write(self, path=None):
        with (path or self._file()).open("r+b") as file:
            file.write(self.rng.randbytes(16))

    def write_keeping_time(self):
        path = self._file()
        before = path.stat()
        self.write(path)
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))

    def truncate(self):
        os.truncate(self._file(), self.rng.randrange(100, 9000))

    def replace(self):
        self._file().replace(self._file())

    def remove(self):
        self._file().unlink()

    def symlink(self):
        self._new_path().symlink_to("nowhere")

    def make_directory(self):
        path = self._new_path()
        path.mkdir()
        return path

    def rename_directory(self):
        old, new = self._directory(), self._new_path()
        if not new.is_relative_to(old):
            old.rename(new)

    def swap_directories(self):
        one, other = self._directory(), self._directory()
        if not (one.is_relative_to(other) or other.is_relative_to(one)):
            aside = one.rename(self.top / "aside")
            other.rename(one)
            aside.rename(other)

    def remove_directory(self):
        """Remove one, and give its name to a file."""
        path = self._directory()
        if len(list(path.rglob("*"))) < 10:
            shutil.rmtree(path)
            path.write_bytes(self.rng.randbytes(100))

    def leave_and_return(self):
        path = self._directory()
        away = path.rename(self.outside / "away")
        for file in filter(Path.is_file, sorted(away.rglob("*"))):
            self.write(file)
        away.rename(path)

    def link(self):
        self._new_path().hardlink_to(self._file())

    def write_through_passing_link(self):
        path = self.rng.choice([self._new_path(), self.outside / "passing"])
        path.hardlink_to(self._file())
        self.write(path)
        path.unlink()

    def link_outside(self):
        (self.outside / str(next(self.numbers))).hardlink_to(self._file())

    def write_outside(self):
        for path in sorted(self.outside.iterdir()):
            self.write(path)

    def map(self):
        with self._file().open("r+b") as file:
            self.mappings.append(mmap.mmap(file.fileno(), 100))
        self.write_mapped()

    def write_mapped(self):
        for mapping in self.mappings:
            mapping[:16] = self.rng.randbytes(16)

    def write_and_unmap(self):
        self.write_mapped()
        if self.mappings:
            self.mappings.pop().close()

    def map_briefly(self):
        self.map()
        self.write_and_unmap()

    def own(self):
        path = self.rng.choice([self._file(), self._directory(), self.top])
        os.chown(path, self.rng.randrange(2000), self.rng.randrange(2000))

    def protect(self):
        self.rng.choice([self._file(), self._directory()]).chmod(0o700 | self.rng.randrange(64))

    def label(self):
        path = self.rng.choice([self._file(), self._directory()])
        os.setxattr(path, "user.label", self.rng.randbytes(4))
