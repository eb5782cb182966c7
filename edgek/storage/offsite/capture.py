"""The worker's jobs for a volume, which `volumes.py` asks for one after the other."""

from __future__ import annotations

import ctypes
import errno
import os
import re
import stat
import struct
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from edgek.storage.offsite import layout, remarks, saved_attributes, saving, set_aside
from edgek.storage.offsite.restic import Restic
from edgek.storage.offsite.sizes import Tally
from edgek.storage.offsite.view import View, make_volume_read_only
from edgek.storage.worker import listing
from edgek.storage.worker.wire import Failed

_AT_FDCWD, _AT_SYMLINK_NOFOLLOW = -100, 0x100
_ONLY_ATIME = struct.pack("4l", 0, (1 << 30) - 1, 0, (1 << 30) - 2)  # UTIME_NOW, UTIME_OMIT
_CLOCK_LAG_S = 0.05  # by which a file's time may be earlier than its change


class Capture:
    """One attempt to save a volume. Its listings and its watch last from one job to the next."""

    def __init__(self, program: Restic, only: str) -> None:
        self._program = program
        self._only = only
        self._recorder = set_aside.Recorder(only)
        self._writable = make_volume_read_only()

    def volume(
        self, args: Sequence[str], had_files: bool, watches: bool, may_skip: bool
    ) -> dict[str, Any]:
        """Make a draft. Say whether a file has `changed` meanwhile, and whether one was `unstable`,
        which means that it may have changed unnoticed. `changed_bytes` is what another pass could
        save from being set aside. If it `may_skip`, a large volume that is being written gets no
        `snapshot`, since restic would have to go through all of it a second time.

        restic skips a file whose ctime is that in the parent snapshot. Each file that the draft may
        not match therefore gets a new ctime, so that the next pass reads it."""
        recorder = self._recorder
        recorder.survey(watches=may_skip)
        if may_skip and recorder.is_written and recorder.tally.has_many_files():
            return {"snapshot": "", "changed": False, "unstable": True, "changed_bytes": 0}
        if watches:
            recorder.end_watch()
        recorder.begin_draft()
        snapshot, gone = self._save(args, recorder.tally, had_files)
        doubtful = recorder.compare_with_draft(watches=watches)
        files = [new for _, new in doubtful if new is not None and stat.S_ISREG(new.mode)]
        _renew_ctimes([os.path.join(self._writable, file.path) for file in files])
        changed = {
            set_aside.path_of(old, new)
            for old, new in doubtful
            if not (old and new and old.is_same_version(new))
        }
        return {
            "snapshot": snapshot,
            "changed": gone or bool(changed),
            "changing": remarks.changing_tags(changed or [listing.ROOT]),
            "unstable": any(entry and entry.unstable for pair in doubtful for entry in pair),
            "changed_bytes": sum(file.used for file in files if not file.unstable),
        }

    def record(self, spare_bytes: int, frozen_at: float | None) -> dict[str, Any]:
        """Set the changed files aside. `walk_s` is how long a freeze needs to find them."""
        differs = self._recorder.record(spare_bytes, frozen_at)
        changing = remarks.changing_tags(self._recorder.changing)
        walk = {"walk_s": int(self._recorder.walk_s), "unwatched": self._recorder.unwatched}
        return {"differs": differs, "changing": changing, **walk}

    def view(
        self, args: Sequence[str], had_files: bool, draft: str, instant: float, live: bool = True
    ) -> dict[str, Any]:
        """Save the instant that `record` has kept. `args` make any draft its parent."""
        self._recorder.end_watch()
        view = View(self._recorder)
        args = [*args, *_of_instant(draft, instant)]
        if draft:
            args += ["--ignore-inode", "--ignore-ctime"]
        snapshot = self._save_live(view, args, had_files, instant) if live else ""
        if not (snapshot or draft):
            raise Failed("files that were not set aside have changed since the freeze", "")
        gone = False
        if not snapshot:
            view.show_whole()
            snapshot, gone = self._save(args, view.tally, had_files)
        if draft:
            flags = "--json", "--quiet=false", "--no-lock"
            diff = self._program.call("diff", *flags, draft, snapshot)
            if gone or re.search(rb"^error", diff.stderr, re.MULTILINE):
                raise Failed("restic could not compare the snapshot with its draft", "")
            view.check(diff.stdout)
        return {"snapshot": snapshot}

    def copy(
        self, args: Sequence[str], had_files: bool, draft: str, instant: float, is_atomic: bool
    ) -> dict[str, Any]:
        """Save a temporary copy of a volume, which was completed at the instant."""
        self._recorder.survey(watches=False)
        args = [*args, *_of_instant(draft, instant)]
        if not is_atomic:
            since_ns = (instant - _CLOCK_LAG_S) * 1e9
            late = [entry.path for entry in self._recorder.entries() if entry.mtime_ns >= since_ns]
            args += (f"--tag={tag}" for tag in remarks.changing_tags(late or [listing.ROOT]))
        return {"snapshot": self._save(args, self._recorder.tally, had_files).snapshot}

    def _save_live(self, view: View, args: Sequence[str], had_files: bool, instant: float) -> str:
        """Return the snapshot of a live view, or "" if that is not worth it or has not held."""
        if not (self._recorder.tally.has_many_files() and view.show_live()):
            return ""
        snapshot, gone = self._save(args, view.tally, had_files)
        return snapshot if view.is_intact(instant) and not gone else ""

    def _save(self, args: Sequence[str], tally: Tally, had_files: bool) -> saving.SaveResult:
        """Back up the volume in the working directory, or its single file."""
        excluded = f"{os.getcwd()}/{layout.DATA}/{listing.SNAPSHOTS}"
        args = [*args, f"--exclude={excluded}", *tally.flags()]
        if by_path := self._recorder.attributes():
            saved_attributes.write(by_path)
            args.append(layout.ATTRIBUTES)
        source = f"{layout.DATA}/{self._only}" if self._only else layout.DATA
        return saving.save(self._program, args, source, tally.has_files, had_files)


def _of_instant(draft: str, instant: float) -> list[str]:
    """Return restic's flags for a snapshot of an earlier instant. One with a draft may not have the
    volume's inodes, and so is no use as a parent."""
    moment = "--time=" + time.strftime("%F %T", time.gmtime(instant))
    return [f"--tag=draft={draft}", moment] if draft else [moment]


def _renew_ctimes(paths: Sequence[bytes]) -> None:
    """Give each file that still exists a new ctime, by setting its access time.

    That needs its owner, who may be outside the user namespace. The right to write is enough for a
    passing attribute, and a file without that right is not one that a container writes."""
    libc = ctypes.CDLL(None, use_errno=True)  # os.utime would also set the mtime.
    for path in paths:
        if libc.utimensat(_AT_FDCWD, path, _ONLY_ATIME, _AT_SYMLINK_NOFOLLOW):
            error = OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), path)
            if error.errno == errno.EPERM:
                with suppress(OSError):
                    os.setxattr(path, "user.edgek", b"", os.XATTR_CREATE, follow_symlinks=False)
                    os.removexattr(path, "user.edgek", follow_symlinks=False)
            elif not listing.is_gone(error):
                raise error
