"""Waits until objects have settled. A terminal shows the progress.

A pipe gets the answer and, during a long wait for given objects, each problem once.
With `level=true` the agent first processes the pending changes of the manifests folder.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from contextlib import closing

from edgek.client.causes import Entry, cause_lines, named
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.watching import Deadline, states
from edgek.util.humanize import ago

PATH = "/apis/edgek.dev/v1/status?watch=true&level=true"
UNSETTLED_EXIT = 3
RETRY_S = 4.0  # Within this time, a changed ConfigMap or Secret begins another update.
QUIET_S = 20.0  # A pipe is not told of the problems that pass within this time.
Key = tuple[str, str, str]  # kind, namespace, name


def wait_settled(
    client: Client,
    console: Console,
    timeout_s: float,
    keys: set[Key] | None = None,
    level: Callable[[], None] = lambda: None,
    *,
    fail_fast: bool = False,
    fail_if_final: bool = False,
) -> list[str]:
    """Return the lines of their warnings once the objects in `keys`, or all, have settled.

    `level` is called once the manifests folder is processed. Raises Failure with the causes at the
    timeout, and with `fail_fast` as soon as something is Unsettled. With `fail_if_final`, it
    also does so as soon as one of `keys` is rolled back or has failed for good."""
    causes: list[Entry] = []
    state, deadline = "", Deadline(timeout_s)
    timer = threading.Timer(deadline.left_s, client.abort)  # The stream may be silent for long.
    timer.daemon = True
    timer.start()
    grace = Deadline(RETRY_S)
    began = time.monotonic()
    printed = set[str]()
    try:
        for number, status in enumerate(states(client, PATH, deadline)):
            if not number:
                level()
            state, causes = _verdict(status, keys)
            if keys and fail_if_final and _final_failures(status, keys):
                _raise_final_failure(keys, grace)
            if state == "Settled":
                warnings = [cause for cause in causes if cause["state"] == "Warning"]
                return [*cause_lines(warnings), *_part_time_lines(status, keys)]
            if (fail_fast and state == "Unsettled") or not deadline.left_s:
                break
            if console.is_live:
                console.progress(cause_lines(causes))
            elif keys and time.monotonic() - began >= QUIET_S:
                _print_new_problems(causes, printed, console)
    except Failure as failure:
        if deadline.left_s or failure.reason != "Disconnected":
            raise
    except (OSError, ValueError) as error:
        if deadline.left_s:
            raise Failure(f"follow status: {error}") from error
    finally:
        timer.cancel()
        console.progress(())
    lines = "".join(f"\n  {line}" for line in cause_lines(causes))
    slow = [cause for cause in causes if cause["state"] == state == "Settling" and cause["kind"]]
    hint = f"find out why: edgek why {named(slow[0])}" if slow else ""
    if fail_fast and state == "Unsettled":
        raise Failure(f"Unsettled{lines}", hint, code=UNSETTLED_EXIT)
    raise Failure(f"not settled after {ago(timeout_s)}{lines}", hint, reason="Timeout")


def _part_time_lines(status: Entry, keys: set[Key] | None) -> list[str]:
    """Return a line for each of these objects that is Settled but waits for a part-time host."""
    return [
        f"{named(entry)} waits for a part-time host that is off: {', '.join(entry['hosts'])}"
        for entry in status.get("partTime", {}).get("waiting", ())
        if keys is None or (entry["kind"], entry["namespace"], entry["name"]) in keys
    ]


def _print_new_problems(causes: list[Entry], printed: set[str], console: Console) -> None:
    """Print the Unsettled causes whose objects are not in `printed`, and add those."""
    for cause in causes:
        if cause["state"] == "Unsettled" and named(cause) not in printed:
            printed.add(named(cause))
            console.note("\n".join(cause_lines([cause])))


def _final_failures(status: Entry, keys: set[Key]) -> list[Entry]:
    """Return the entries of the workloads in `keys` that are rolled back or have failed for good,
    or else those of the claims with lost writes once nothing else is left to wait for.

    `rolledBack` also marks a rewind that is left to dismiss, and an edit that runs on another
    version than the undone one in its file."""
    waiting = [e for e in status["unsettled"] if (e["kind"], e["namespace"], e["name"]) in keys]
    others = [entry for entry in waiting if entry["kind"] != "PersistentVolumeClaim"]
    rolled_back = [entry for entry in others or waiting if entry.get("rolledBack")]
    return rolled_back or [entry for entry in others or waiting if entry.get("failedForGood")]


def _raise_final_failure(keys: set[Key], grace: Deadline) -> None:
    """Raise Failure if a final failure remains once the apply has had time to retry it."""
    time.sleep(grace.left_s)
    with closing(Client()) as client:
        status = client.get(PATH.partition("?")[0])
    for entry in _final_failures(status, keys):
        if entry.get("rolledBack"):
            raise Failure(f"{named(entry)}: {entry['reason']}", entry.get("remedy", ""))
        lines = cause_lines(_verdict(status, keys)[1])
        raise Failure("\n  ".join(["not settled, and waiting will not help", *lines]))


def _verdict(status: Entry, keys: set[Key] | None) -> tuple[str, list[Entry]]:
    """Return the worst state of the objects in `keys`, or the cluster's, and its causes."""
    if keys is None:
        return status["settled"]["state"], status["causes"]

    def concerns(*entries: Entry) -> bool:
        return any((e["kind"], e["namespace"], e["name"]) in keys for e in entries)

    waiting = [entry for entry in status["unsettled"] if concerns(entry)]
    causes = [c for c in status["causes"] if concerns(c, c["source"], *c["affects"])]
    if all(cause["state"] == "Warning" for cause in causes):  # Causes name few owned objects.
        causes = [*waiting, *causes]
    whole = status["unsettledCount"] <= len(status["unsettled"])  # The list may be cut.
    return waiting[0]["state"] if waiting else "Settled" if whole else "Settling", causes
