"""The worker on the node that gets the copy. It decides what is copied, and where to.

Each pass compares the source's listing with the one before (`build.py`), and fetches what differs
(`patcher.py`).
"""

from __future__ import annotations

import errno
import fcntl
import os
import shlex
import time
from collections.abc import Mapping
from functools import partial
from typing import Any, NotRequired, TypedDict, Unpack

from edgek.storage.layout import on_disk
from edgek.storage.layout.on_disk import FREE_SPACE
from edgek.storage.worker import host
from edgek.storage.worker.blocks import PAGE
from edgek.storage.worker.host import PLACE
from edgek.storage.worker.listing import ROOT
from edgek.storage.worker.transfer import (
    digests,
    first_copy,
    repairs,
    sharing,
    skipped,
    spare,
    spare_note,
    stored,
)
from edgek.storage.worker.transfer.build import Build
from edgek.storage.worker.transfer.generation import Unreadable
from edgek.storage.worker.transfer.patcher import Patcher
from edgek.storage.worker.wire import VERSION, Failed, Message, Wire

PASSES_AHEAD_MAX = 3
SHORT_PASS_S = 2.0  # After a pass that copied for no longer, the rest is left to the last one.
LITTLE_BYTES = 4 << 20  # So it is after one that found no more, as another would only read again.
# Each pass reads the open files whole. Without a network, that takes most of the time of a pass
# which has found less than this share of them, so the next one would find as much again.
LOCAL_SHARE = 0.25
# In a generation: old files that a release left there if its pass with rsync was interrupted.
_RSYNC_BASIS = "basis"


class Job(TypedDict):
    """The copy to make, as the agent describes it."""

    directory: str  # a class directory
    name: str
    record: Mapping[str, Any]
    pauses: bool
    verify: bool
    source: str  # the volume's path, if it is on this node
    # A replica keeps a spare, and trashes a previous generation that may be better than the new.
    guarded: bool
    moved: str  # the volume's annotation MOVED
    # The copy in the same directory with which a new one shares unchanged files.
    basis: NotRequired[str]
    is_inbox: NotRequired[bool]
    records_digests: NotRequired[bool]
    # A pass that finds no change does not even write its record.
    skips_unchanged: NotRequired[bool]
    confirmed: NotRequired[Mapping[str, float]]  # the time of the last such pass, by its point


def receive(wire: Wire, **job: Unpack[Job]) -> None:
    """Create or update a replica or snapshot on this disk from the sender's volume.

    If the record names a point, the first message has that point's spec, and the copy is only
    staged. The generation that it replaces is then cleared away by the next pass.
    """
    is_staged = "point" in job["record"]
    spec = {"spec": wire.receive()["spec"]} if is_staged else {}
    place, lock = stored.lock_with_descriptor(job["directory"], job["name"])
    damaged = _seed(job, place)
    is_seeded = damaged is not None
    unconfined = _confine(job, place)
    previous = _previous(place, job["record"])
    if previous:
        previous = on_disk.as_confirmed(previous, job.get("confirmed", {}))
    replaced = previous["generation"] if previous else 0
    is_resumed = stored.unstage(PLACE) == replaced + 1
    if replaced and (job["guarded"] or job["pauses"]):
        spare.renew_if_due(replaced)
    begin = partial(Build, wire, replaced, job["verify"], is_seeded or is_resumed)
    try:
        build = begin()
    except Unreadable:
        if not replaced:
            raise
        repairs.mend_listing(f"{PLACE}/{replaced}")
        build = begin()
    build.refetch(damaged or repairs.to_refetch(f"{PLACE}/{replaced}"))
    if job["guarded"] and not replaced:
        build.resume = partial(first_copy.resume, unconfined, job["record"])
    if job.get("records_digests"):
        build.digests = digests.Log(continues=is_seeded)
    patcher = Patcher(wire, build, local=bool(job["source"]))
    try:
        answer = _copy(wire, build, patcher, job)
        record = _commit(job, build, previous, float(answer["taken_at"]), spec)
        if not is_staged:
            on_disk.trash_replaced(unconfined, job["name"])
            if job["guarded"] and build.is_new:
                spare.renew(replaced, build.generation)
            stored.keep_only(PLACE, build.generation, *(spare.NAMES if job["guarded"] else ()))
        spare.prune(build.large())
    except PermissionError as error:
        file = os.fsdecode(error.filename or "").removeprefix(f"{PLACE}/")
        step = f"sudo chown -hR --from=root edgek: {shlex.quote(place)}"
        steps = f"if root owns it, run `{step}` there, and then `edgek protect --check`"
        raise Failed(f"edgek may not change the copy's {file!r}; {steps}", "") from None
    except (OSError, Failed) as error:
        if not _is_disk_full(error):
            raise
        patcher.abandon()
        kept = on_disk.read_copy(PLACE)
        stored.keep_only(PLACE, kept["generation"] if kept else 0)
        raise Failed(f"the disk of {job['directory']} is full", FREE_SPACE) from None
    # The switch may come before this process has ended, and needs the lock to fill the trash.
    fcntl.flock(lock, fcntl.LOCK_UN)
    wire.send("done", copy=record | {"unwatched": answer.get("unwatched", "")})


def _seed(job: Job, place: str) -> set[bytes] | None:
    """Fill a new snapshot with hard links to the job's basis. Return its damaged paths, or None if
    that was not done. A snapshot that is its own basis becomes unfinished, and keeps its files."""
    basis = job.get("basis", "")
    if basis == job["name"]:
        return set() if stored.reopen(place) else None
    if not basis or on_disk.read_copy(place) is not None:
        return None
    host.remove(f"{place}/{on_disk.COPY_RECORD}")  # It must not vouch for the seeded files.
    return sharing.seed(place, f"{job['directory']}/{on_disk.COPIES}/{basis}")


def _confine(job: Job, place: str) -> str:
    """Mount the copy and a local volume, and return a path to the unconfined class directory."""
    # A rename cannot leave the mount that `confine` makes, which may also hide the directory.
    unconfined = f"/proc/self/fd/{os.open(job['directory'], os.O_PATH | os.O_DIRECTORY)}"
    trees = {"copy": place}
    if job["source"]:
        trees["data"] = job["source"]
    host.confine(**trees)
    return unconfined


def _commit(
    job: Job, build: Build, previous: dict[str, Any] | None, taken_at: float, spec: dict[str, Any]
) -> dict[str, Any]:
    """Check the received files and commit them. Return their metadata without the point's spec."""
    if job["verify"] and build.unsure:
        path = os.fsdecode(min(build.unsure).removeprefix(ROOT)) or "/"
        hint = "stop whatever writes to the volume outside of its pods, and try again"
        raise Failed(f"the copy of {path} differs from the volume", hint)
    record = {**job["record"], "taken_at": taken_at, "atomic": job["pauses"] and not build.unsure}
    had_digests = previous is not None and previous.get("has_digests")
    if build.digests and (build.is_new or had_digests):
        record["has_digests"] = True
    if build.skipped:
        record["skipped"] = skipped.summary(build.skipped)
    if job["guarded"] and previous is not None:
        build.guard(previous, record, job["moved"], job.get("is_inbox", False))
    host.remove(_RSYNC_BASIS)
    record |= spec
    may_skip = job.get("skips_unchanged") and not build.is_new
    if may_skip and previous and _repeats(previous, record):
        record = {**previous, **record, "written_bytes": 0, "same_as": previous.get("point", "")}
    else:
        record = build.commit(record)
    if job["guarded"] and build.is_new and build.changed is not None:
        spare_note.write(PLACE, build.generation, build.changed)
    record.pop("spec", None)
    return record


def _repeats(previous: Mapping[str, Any], record: Mapping[str, Any]) -> bool:
    """Return whether a record says the same as the stored one, only of a later time."""
    ignored = {"taken_at", "point", "generation", "size_bytes", "written_bytes"}
    is_same = all(previous.get(key) == record.get(key) for key in {*previous, *record} - ignored)
    return (
        is_same
        and ("point" in previous) == ("point" in record)
        and bool(record["taken_at"] >= previous["taken_at"])
    )


def _previous(place: str, record: Mapping[str, Any]) -> dict[str, Any] | None:
    """Return the metadata of the replica's or snapshot's complete version, if any. Raises Failed if
    the version that `record` describes must not replace it."""
    previous = on_disk.read_copy(PLACE)
    if previous is None:
        host.remove(f"{PLACE}/{on_disk.COPY_RECORD}")
    elif previous["claim_uid"] != record["claim_uid"]:
        raise Failed(f"{place} is a copy of another claim", "remove it, or use another name")
    elif previous["epoch"] > record["epoch"]:
        raise Failed(f"{place} was taken from a newer volume of the claim", "")
    return previous


def _copy(wire: Wire, build: Build, patcher: Patcher, job: Job) -> Message:
    """Transfer the files in repeated passes, and return the sender's answer to `commit`."""

    def run_pass(*, last: bool) -> bool:
        """Compare the listings and fetch what differs. Return whether that was much, and slow."""
        gone, wanted = build.compare(last=last)
        began = time.monotonic()
        before = build.received
        with gone.file, wanted.file:
            patcher.fetch(gone, wanted, paused=last and job["pauses"])
        found = build.received - before + (gone.count + wanted.count) * PAGE
        little = LOCAL_SHARE * sum(build.changing.values()) if job["source"] else 0
        return found > max(LITTLE_BYTES, little) and time.monotonic() - began > SHORT_PASS_S

    def prepare_next_pass() -> None:
        patcher.finish(last=False)
        build.advance()
        if build.is_new:
            build.sync()  # so that little is left to sync at the end

    def copy_ahead() -> None:
        for _ in range(PASSES_AHEAD_MAX):
            found_much = run_pass(last=False)
            prepare_next_pass()
            if not found_much:
                return

    if job["pauses"]:
        copy_ahead()
    while True:
        run_pass(last=True)
        wire.send("commit", version=VERSION)  # This ends the pause.
        answer = wire.receive()
        if answer["do"] == "commit":
            break
        prepare_next_pass()
        if answer["needs_walk"]:
            copy_ahead()
    patcher.finish(last=True)
    build.advance()
    return answer


def _is_disk_full(error: OSError | Failed) -> bool:
    """Return whether a write found no room. cp says so only in its error output."""
    codes = (errno.ENOSPC, errno.EDQUOT)
    if isinstance(error, OSError):
        return error.errno in codes
    return isinstance(error, host.ProgramFailed) and any(
        os.strerror(code) in str(error) for code in codes
    )
