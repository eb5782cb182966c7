"""Sends a folder or a file to a namespace, as the inputs of a Job.

The receiver keeps what has arrived and asks only for the rest, so to resume is to begin again.
"""

from __future__ import annotations

import io
import math
import os
import time
from contextlib import AbstractContextManager, closing
from pathlib import Path
from typing import NamedTuple

from edgek.client.console import Console
from edgek.client.failure import INTERRUPTED, UNREACHABLE, Failure, one_line
from edgek.client.http import Client
from edgek.client.routes import inputs as route
from edgek.procedures.inputs import contents, known_digests, progress, scan
from edgek.procedures.inputs.contents import Contents
from edgek.storage.inputs import sender
from edgek.storage.inputs.listing import Entry
from edgek.storage.worker.wire import Failed, Wire
from edgek.util.backoff import backoff_s

PATIENCE_S = 300.0  # without progress, after a connection has broken
RETRY_FIRST_S, RETRY_MAX_S = 0.5, 10.0
_RESUME = "repeat the command; what has arrived is not sent again"


class Uploaded(NamedTuple):
    digest: str  # for the volume's `inputs.digest`
    size_bytes: int  # of all its files
    sent_bytes: int  # all that was sent for it, which is 0 if the cluster had it


def upload(client: Client, namespace: str, source: str | Path, console: Console) -> Uploaded:
    """Send a folder, or a file as a folder with only that file. Raises Failure."""
    return send(client, namespace, contents.read(Path(source), console), console)


def digest_of(source: str | Path, console: Console) -> str:
    """Return the digest that `upload` would return, and send nothing. Raises Failure."""
    return contents.read(Path(source), console).digest


def send(client: Client, namespace: str, read: Contents, console: Console) -> Uploaded:
    """Send what `contents.read` has found. Raises Failure, also if it has changed since."""
    sending = _Sending(client, namespace, read, console)
    try:
        sending.run()
    except KeyboardInterrupt:
        raise Failure("send inputs: interrupted", _RESUME, code=INTERRUPTED) from None
    except Failed as failed:
        scan.require_unchanged(read.found)
        known_digests.forget(read.found)  # A failing disk changes a file without a trace.
        message, hint = map(one_line, failed.args)
        raise Failure(f"send inputs: {message}", hint) from failed
    scan.require_unchanged(read.found)
    return Uploaded(read.digest, read.listing.size_bytes, sending.sent_bytes)


class _Sending:
    """One upload, over as many connections as it takes."""

    def __init__(self, client: Client, namespace: str, read: Contents, console: Console) -> None:
        self.sent_bytes = 0
        self._client = client
        self._read = read
        self._console = console
        listing = read.listing
        self._target = route.path(namespace, read.digest, listing.size_bytes, len(listing.entries))
        self._has_begun = False
        self._least_left_bytes = math.inf
        self._failures = 0  # since the last progress

    def run(self) -> None:
        """A command that has not reached the agent yet fails at once."""
        deadline = math.inf
        while True:
            try:
                return self._attempt()
            except Failure as failure:
                if failure.reason not in UNREACHABLE or not self._has_begun:
                    raise
                if not self._failures:
                    deadline = time.monotonic() + PATIENCE_S
                    self._console.note(
                        f"The upload is interrupted, and will resume: {failure.message}"
                    )
                if time.monotonic() >= deadline:
                    message = f"send inputs: {failure.message}"
                    raise Failure(message, _RESUME, reason=failure.reason) from failure
            self._failures += 1
            time.sleep(backoff_s(self._failures, RETRY_FIRST_S, RETRY_MAX_S))

    def _attempt(self) -> None:
        with (
            closing(self._client.another()) as client,
            progress.shown(self._console, "Sending inputs") as report,
        ):

            def on_progress(done: int, total: int) -> None:
                if total - done < self._least_left_bytes:
                    self._least_left_bytes = total - done
                    self._failures = 0
                report(done, total)

            stream = route.UploadStream(client, self._target)
            self._has_begun = True
            wire = Wire(io.BufferedReader(stream), stream.write)
            try:
                sender.send(wire, self._read.listing, self._opened, on_progress)
            except route.Refused:
                sender.send(wire, self._read.listing, self._opened, on_progress)  # It raises that.
            finally:
                self.sent_bytes += stream.sent_bytes

    def _opened(self, entry: Entry) -> AbstractContextManager[int]:
        return contents.opened(self._read.found, os.fsdecode(entry.path))
