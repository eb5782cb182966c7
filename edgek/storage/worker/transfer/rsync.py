"""Copies files with rsync, which is all that a member of 2026.12.1 can do.

A file is moved out of the new generation before it is fetched. rsync then only reads the old file,
to compare contents and to reuse its blocks, and writes a changed file whole.
"""

from __future__ import annotations

import os
import shutil
import signal
import stat
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from contextlib import suppress

from edgek.storage.worker import host, listing
from edgek.storage.worker.host import PLACE
from edgek.storage.worker.listing import Entry
from edgek.storage.worker.transfer.build import Build, Entries
from edgek.storage.worker.wire import Failed, Wire

# Each side chooses the options of its own rsync, so these must never change. They are --archive
# without recursion, with hard links, ACLs, extended attributes and holes.
_OPTIONS = ("-lptgoDHAXSdR", "--numeric-ids", "--inplace", "--modify-window=-1", "--from0")
# An SELinux label belongs to its host, and ACLs are copied as such.
_FILTERS = ("--filter=-x security.selinux", "--filter=-x system.*")
_CAPABILITIES = "-e.LsfxCIvu"  # what a client of version 3.2 or newer tells its server
_PARTIAL, _VANISHED = 23, 24  # exit codes
BASIS = b"basis"  # in a generation: the files that were moved out of it


class Rsync:
    def __init__(self, wire: Wire, build: Build) -> None:
        _require()
        self._wire = wire
        self._build = build
        self._bases = {e.inode for e in listing.walk(BASIS)} if os.path.isdir(BASIS) else set[int]()

    def fetch(self, gone: Entries, wanted: Entries, *, last: bool, paused: bool) -> None:
        """Remove the files that are gone, and fetch those that are wanted with rsync."""
        if not gone.count and not wanted.count:
            return
        self._build.branch()
        self._build.changed = None
        for entry in gone:
            listing.delete(entry.path)
        new = Entries()
        known = Entries()
        total = 0
        needed = 0
        counted = set[int]()
        for entry in wanted:
            has_basis = self._move_to_basis(entry)
            if has_basis or entry.linked:
                known.add(entry)
            else:
                new.add(entry)
            if entry.inode not in counted:
                total += entry.used
                if not has_basis:
                    needed += entry.used
            if entry.linked:
                counted.add(entry.inode)
        self._build.expect(total, needed)
        with new.file, known.file:
            self._fetch(new, checksum=False, last=last)
            self._fetch(known, checksum=True, last=last)

    def finish(self, *, last: bool) -> None:
        """End a pass by removing the old versions that rsync has compared with."""
        host.remove(BASIS.decode())
        self._bases.clear()

    def _move_to_basis(self, entry: Entry) -> bool:
        """Move the entry's old file out of the tree. Return whether BASIS has a version of it."""
        status = listing.lstat(entry.path)
        basis = BASIS + b"/" + entry.path
        if status is not None and stat.S_ISDIR(status.st_mode) and stat.S_ISDIR(entry.mode):
            return False
        kept = listing.lstat(basis) if self._bases else None
        if (
            status is not None
            and stat.S_ISREG(status.st_mode)
            and stat.S_ISREG(entry.mode)
            and status.st_ino not in self._bases  # or two files that were one could be joined again
            and (kept is None or kept.st_size <= status.st_size)
        ):
            with suppress(FileExistsError, NotADirectoryError, IsADirectoryError):
                os.makedirs(os.path.dirname(basis), exist_ok=True)
                os.rename(entry.path, basis)
                self._bases.add(status.st_ino)
                return True
        if status is not None:
            listing.delete(entry.path)
        return kept is not None

    def _fetch(self, entries: Entries, *, checksum: bool, last: bool) -> None:
        """Have rsync copy the entries, and mark as unsure those that may not match afterwards."""
        if not entries.count:
            return
        with tempfile.TemporaryFile(dir=PLACE) as names:
            names.writelines(entry.path + b"\0" for entry in entries)
            names.seek(0)
            code, errors = self._rsync(names.fileno(), checksum)
        # Errors before the last pass may come from changes. If they stay, that pass reports them.
        if code not in (0, _VANISHED) and (last or code != _PARTIAL):
            if any(call in errors for call in ("rsync_xal_set", "set_acl", "mknod")):
                raise Failed(errors, "upgrade edgek on the other node, which then skips metadata")
            raise host.ProgramFailed(errors or f"rsync ended with code {code}", "")
        for entry in entries:
            status = listing.lstat(entry.path)
            if code == _PARTIAL or status is None or not entry.describes(status):
                self._build.unsure.add(entry.path)
            elif status.st_nlink == 1:
                self._build.written += entry.used

    def _rsync(self, names: int, checksum: bool) -> tuple[int, str]:
        """Run rsync for the paths in the file `names`. Return its exit code and its errors."""
        stdin, input_ = os.pipe()
        output, stdout = os.pipe()
        host.widen(stdin)
        # Its "remote shell" joins it to the pipes, and ignores the command that it is given.
        # Like ssh, it ends with the remote side. Descriptor 3 is the lock, and so neither pipe.
        script = f"exec 3<&0; cat <&3 >/dev/fd/{stdout} & cat /dev/fd/{stdin}; kill $! 2>&-; :"
        shell = f"sh -c '{script}' sh"
        argv = ["rsync", *_OPTIONS, *_FILTERS, "--files-from=-", f"--rsh={shell}"]
        argv.append("--blocking-io")
        if checksum:
            argv.append("--checksum")
            if self._bases:
                argv.append(f"--link-dest={os.path.abspath(BASIS.decode())}")
        self._wire.send("rsync", checksum=checksum)
        with tempfile.TemporaryFile(dir=host.SCRATCH) as errors:
            with subprocess.Popen(
                [*argv, "source:.", "."],
                stdin=names,
                stdout=subprocess.DEVNULL,
                stderr=errors,
                pass_fds=(stdin, stdout),
                process_group=0,
            ) as process:
                os.close(stdin)
                os.close(stdout)
                reaper = threading.Thread(target=_end_group, args=(process.pid,), daemon=True)
                reaper.start()
                self._wire.join(output, input_, self._counted())
                reaper.join()
            errors.seek(0)
            return process.returncode, host.summary(errors.read(4096))

    def _counted(self) -> Iterator[bytes]:
        """Yield the sender's bytes, and count them as progress."""
        for data in self._wire.chunks():
            self._build.advance(len(data))
            yield data


def serve(wire: Wire, *, checksum: bool) -> None:
    """Run the sending rsync over the wire. Its errors reach the other rsync, which reports them."""
    _require()
    stdin, input_ = os.pipe()
    output, stdout = os.pipe()
    host.widen(output)
    argv = ["rsync", "--server", "--sender", *_OPTIONS]
    if checksum:
        argv.append("--checksum")
    argv += [_CAPABILITIES, "--ignore-missing-args", "--files-from=-", ".", "."]
    with subprocess.Popen(argv, stdin=stdin, stdout=stdout, stderr=subprocess.DEVNULL):
        os.close(stdin)
        os.close(stdout)
        wire.join(output, input_, wire.chunks())


def _require() -> None:
    """Raise Failed unless rsync is installed."""
    if not shutil.which("rsync"):
        hint = "run `sudo apt install rsync` there, or upgrade edgek on the other node"
        raise Failed("rsync is not installed", hint)


def _end_group(leader: int) -> None:
    """Wait for rsync to exit, and kill the rest of its process group.

    What a killed rsync leaves behind would keep the pipes open for ever.
    """
    with suppress(ChildProcessError, ProcessLookupError):
        os.waitid(os.P_PID, leader, os.WEXITED | os.WNOWAIT)
        os.killpg(leader, signal.SIGKILL)
