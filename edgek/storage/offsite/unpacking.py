"""Runs `restic restore` for a restore or a rehearsal, and judges its errors. It runs in the worker.

restic ends alike for an attribute that it cannot set and for a pack that it cannot read, and then
leaves files of the right size with zeros in them. So a run with errors counts only if it came to
its end, and each error is certainly about an attribute or a device node. File names are printed
as they are, and can make that uncertain. Then a second run, which leaves out attributes and device
nodes, must end without an error. restic verifies only after such a run.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from typing import Any

from edgek.storage.offsite import layout, remarks, saved_attributes, saving, stall
from edgek.storage.offsite.restic import Failure, Restic
from edgek.storage.worker import listing
from edgek.storage.worker.attributes import DEVICE
from edgek.storage.worker.transfer.skipped import Skipped
from edgek.util.safe_text import shown

DEVICES = ("dev", "chardev")  # restic's types
_ERROR = b"ignoring error for "
_END = re.compile(rb"^Fatal: There were (\d+) errors\n+\Z", re.MULTILINE)
_REFUSED = (
    rb"(?:operation not permitted|permission denied|invalid argument|argument list too long"
    rb"|numerical result out of range|no space left on device)\n"  # Its inode has no room.
)
_NO_DEVICE = re.compile(rb"(/.*?): (?:mknod .*\1: )?operation not permitted\n", re.DOTALL)
_FREE_BYTES_MIN = 1 << 20


class Unpacking:
    """One restore of the snapshot that ends `args`. The methods raise Failure."""

    def __init__(self, program: Restic, args: Sequence[str], disk: str, usable_bytes: int) -> None:
        """It is stopped once the target `disk` has lost more than the usable bytes."""
        os.makedirs(disk, exist_ok=True)
        self._program = program
        self._args = args
        self._top = os.fsencode(disk)
        self._least_bytes = max(_FREE_BYTES_MIN, shutil.disk_usage(disk).free - usable_bytes)
        self._has_size = bool(shutil.disk_usage(disk).total)  # Some file servers tell none.
        self._skipped: Skipped = {}
        self._no_attribute = re.compile(
            rb"(/.*): xattr\.L?(?:Set|Remove) %b\1 ([^/\n]+): %b"
            % (re.escape(os.path.normpath(self._top)), _REFUSED),
            re.DOTALL,
        )

    def nodes(self) -> Iterator[dict[str, Any]]:
        """Yield what the snapshot has, as `restic ls` describes it."""
        with tempfile.TemporaryFile(dir=self._top) as lines:
            self._program.run("ls", "--json", "--no-lock", self._args[-1], stdout=lines.fileno())
            lines.seek(0)
            yield from (node for node in map(json.loads, lines) if "path" in node)

    def restore(self, patterns: Sequence[str] = ()) -> Skipped:
        """Restore the files that match, or all, and return the metadata that they lack."""
        is_clean, is_certain = self._run([*patterns, f"/{layout.ATTRIBUTES}"] if patterns else [])
        if not (is_certain or patterns):
            self._skipped |= {path[1:].encode(): {DEVICE} for path in self._devices}
        has_record = os.path.exists(os.path.join(self._top, layout.ATTRIBUTES.encode()))
        may_lack_acls = not has_record and any(n != {DEVICE} for n in self._skipped.values())
        needs_clean_run = not (is_clean or (is_certain and "--verify" not in self._args))
        if may_lack_acls or needs_clean_run:
            options = self._program.run("restore", "--help")
            can_filter = b"--exclude-xattr" in options
            wanted = [*(patterns or [f"/{layout.DATA}"]), f"/{layout.ATTRIBUTES}"]
            wanted += (f"!{pattern_of(path)}" for path in self._devices)
            if may_lack_acls and can_filter:  # restic stops at a file's first refused attribute.
                needs_clean_run |= not self._run(wanted, "--include-xattr=system.posix_acl_*")[1]
            if needs_clean_run:
                if b"--overwrite" not in options:  # It would stumble over its own links.
                    listing.delete(os.path.join(self._top, listing.ROOT))
                flags = ["--exclude-xattr=*"] if can_filter else []
                if not self._run(wanted, *flags, is_last=True)[0]:
                    message = "this restic cannot verify files whose attributes are refused"
                    raise Failure(f"{message}; install restic 0.18 or newer", layout.UNVERIFIED)
        saved_attributes.complete(self._top, self._skipped)
        return self._skipped

    def _run(
        self, patterns: Sequence[str], *flags: str, is_last: bool = False
    ) -> tuple[bool, bool]:
        """Return whether restic had no error, and whether all were certainly about metadata."""
        includes = (f"--include={pattern}" for pattern in patterns)
        done = self._program.call(*self._args, *includes, *flags, allowed=1, watch=self._watch)
        if not done.returncode:
            return True, True
        self._require_room()
        end = _END.search(done.stderr)
        if end is None:
            raise self._program.failure(done.stderr)
        errors = done.stderr[: end.start()].split(_ERROR)[1:]
        others = [error for error in errors if not self._note(error)]
        is_doubtful = len(errors) > int(end[1]) or all(map(self._may_be_metadata, others))
        if others and (is_last or not is_doubtful):
            raise self._failure(others)
        return False, not others and len(errors) == int(end[1])

    def _note(self, error: bytes) -> bool:
        """Note what was skipped, if the error is about nothing but metadata."""
        if (found := self._no_attribute.fullmatch(error)) and b": " not in found[2]:
            name = found[2]
        elif (found := _NO_DEVICE.fullmatch(error)) and self._is_device(found[1]):
            name = DEVICE
        else:
            return False
        self._skipped.setdefault(found[1][1:], set()).add(name)
        return True

    def _is_device(self, path: bytes) -> bool:
        """restic up to 0.16 gives a device node's error no word of its own."""
        return path.decode(errors="replace") in self._devices

    def _may_be_metadata(self, error: bytes) -> bool:
        """Return whether it begins like an error about metadata, as when a warning follows one."""
        return bool(self._no_attribute.match(error) or _NO_DEVICE.match(error))

    def _failure(self, errors: Sequence[bytes]) -> Failure:
        """Return the failure for these errors. The files' names have no say in its reason."""
        # `--verify` names a file by its whole path.
        splits = [error.removeprefix(self._top).split(b": ") for error in errors]
        known = set[str]()
        with suppress(Failure):  # Only the listing tells where a name with a colon ends.
            known.update(node["path"] for node in self.nodes() if ": " in node["path"])
        causes = dict[bytes, bytes]()
        for parts in splits:
            paths = [b": ".join(parts[:count]) for count in range(1, len(parts) + 1)]
            path = max((p for p in paths if p.decode(errors="replace") in known), default=paths[0])
            causes.setdefault(path[1:], paths[-1][len(path) + 2 :].replace(self._top + path, b""))
        cause = next(iter(causes.values())).partition(b"\n")[0]
        failure = self._program.failure(cause)
        is_local = failure.reason in ("Failed", "Full")  # It says nothing about the repository.
        why = shown(os.fsdecode(cause[:300])) if is_local else failure.message
        return Failure(f"{remarks.named(causes)} could not be restored: {why}", failure.reason)

    @cached_property
    def _devices(self) -> set[str]:
        """The paths of the snapshot's device nodes."""
        devices = set[str]()
        garbled = set[str]()  # JSON gives the same name to files that differ in an invalid byte.
        for node in self.nodes():
            if node["type"] in DEVICES:
                devices.add(node["path"])
            elif "\ufffd" in node["path"]:
                garbled.add(node["path"])
        return devices - garbled

    def _watch(self, counters: stall.Counters) -> None:
        self._require_room()
        saving.show(counters.written_bytes, 0)

    def _require_room(self) -> None:
        if self._has_size and shutil.disk_usage(self._top).free < self._least_bytes:
            raise Failure("there is no space left for the files", layout.NO_ROOM)


def pattern_of(path: str) -> str:
    """Return restic's pattern for a path of `restic ls`, in which U+FFFD is any invalid byte."""
    return layout.escaped(path).replace("\ufffd", "[\ufffd]")
