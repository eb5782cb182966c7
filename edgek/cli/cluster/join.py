"""`edgek join`: adds this host to another cluster, and waits until it is a member."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from typing import Any

import click

from edgek.cli import options
from edgek.cli.cluster import stranded
from edgek.cli.console import Terminal
from edgek.cli.output import formats as output
from edgek.cli.output.live import Live
from edgek.client import caller
from edgek.client.console import say_lines
from edgek.client.failure import UNREACHABLE, Failure, tolerating
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.client.watching import Deadline
from edgek.procedures.hosts import lost_points
from edgek.util.humanize import counted
from edgek.util.inotify import IN_CREATE, IN_MOVED_TO, BlockingInotify

TOKEN_CHARS_MAX = 4096  # of standard input; a token has a few hundred
ASK_S_MAX = 20.0  # The longest wait for one response before the progress line is updated.
RETRY_S = 5.0  # inotify misses a socket whose folder was created again.
STARTS = "the agent is restarting"

discard_points_option = click.option(
    lost_points.FLAG,
    "without_points",
    metavar="PROJECT",
    multiple=True,
    help="With --import: join although this project loses its restore points.",
)


@click.command(
    epilog=options.examples("""
edgek join edgek1_AQID...        with the token that edgek token create printed
edgek join - < token.txt         keep the token out of the process list and shell history
edgek join - --import            copy this host's objects into the cluster
edgek join - --discard           discard this host's objects
edgek join - --name attic        join under another name
""")
)
@click.argument("token", metavar="TOKEN|-")
@click.option("--import", "take", is_flag=True, help="Copy this host's objects into the cluster.")
@click.option("--discard", is_flag=True, help="Discard this host's objects.")
@click.option("--name", default="", help="The node name to use, if this host's name is taken.")
@discard_points_option
@options.timeout_option("2m")
def join(
    token: str,
    take: bool,
    discard: bool,
    name: str,
    without_points: tuple[str, ...],
    timeout_s: float,
) -> None:
    """Add this host to the cluster that created the token.

    The agent restarts as a member of that cluster, and keeps its old store as store.before-join. If
    this host has objects, choose --import or --discard.
    """
    from edgek.procedures.protect.replicas import backup_warnings

    if take and discard:
        raise click.UsageError("--import and --discard cannot be used together")
    again = partial(_again, token=token)
    if token == "-":
        token = sys.stdin.read(TOKEN_CHARS_MAX).strip()
    mode = "import" if take else "discard" if discard else ""
    client = Client()
    client.require_socket("join", "run it on the host that joins")
    dropped = stranded.of_this_host() if discard else []
    if take:
        points = cluster.get(client, "restorepoints")["items"]
        lost_points.require_accepted(points, without_points, again, Terminal())
    live = Live()
    live.show(["contacting the host that created the token"])
    try:
        admission = cluster.post(client, "join", {"token": token, "mode": mode, "name": name})
    finally:
        live.clear()
    deadline = Deadline(timeout_s)
    now = _wait(client, admission, live, deadline)
    live.clear()
    state = counted(now["members"], "member")
    if now.get("copying"):
        state = "it is still copying the cluster's objects"
    output.write(f"joined cluster {admission['cluster']} as {admission['node']}: {state}\n")
    if admission["imported"]:
        output.write(f"{counted(admission['imported'], 'object')} imported from this host\n")
    if dropped:
        output.write(
            f"the volumes of {', '.join(dropped)} stay on this host; `edgek volume trash` lists "
            "those that the cluster has no claim for\n"
        )
    with suppress(Failure), closing(Client()) as client:  # The host has joined in any case.
        for path in cluster.probe_paths(client, max(1.0, deadline.left_s)).values():
            output.write("\n".join(path["message"]) + "\n")
        say_lines(Terminal(), backup_warnings(client))


def _again(*added: str, token: str) -> str:
    """Return the running command's line, but not its token, which must not reach a log."""
    shown = "-" if token == "-" else "TOKEN"
    return caller.current.again(shown, *added, without=[caller.ARGUMENTS])


def _wait(
    client: Client, admission: dict[str, Any], live: Live, deadline: Deadline
) -> dict[str, Any]:
    """Until the agent is back as a member and has the others' objects."""
    stage = STARTS
    with watching_folder_of(client.path) as wait:
        live.show([f"admitted by {admission['admittedBy']}", stage])
        client.wait_closed(deadline.left_s)
        while deadline.left_s > 0:
            now = _ask(admission, deadline.left_s)
            if now is None:
                wait(min(deadline.left_s, RETRY_S))
                continue
            if now["members"] >= 2 and not now["importing"]:
                return now
            stage = (
                "importing this host's objects"
                if now["members"] >= 2
                else "copying the cluster's objects"
            )
            live.show([f"admitted by {admission['admittedBy']}", stage])
    hint = (
        "see its log (journalctl -u edgek); if it is not running, start it with edgek agent."
        if stage == STARTS
        else "check that TCP 7373, and TCP and UDP 7946, are open between the hosts both ways."
    )
    raise Failure(
        f"this host is admitted to cluster {admission['cluster']}, but has not finished: {stage}",
        f"{hint} Nothing is lost, and you do not need to join again",
        reason="Timeout",
    )


@contextmanager
def watching_folder_of(path: str) -> Iterator[Callable[[float], object]]:
    """Give a `sleep` that ends early when a file appears beside `path`, if inotify is available.

    The agent renames its socket into place only when it accepts connections."""
    with ExitStack() as stack:
        wait: Callable[[float], object] = time.sleep
        with suppress(OSError):
            watch = stack.enter_context(BlockingInotify())
            watch.add(os.path.dirname(path) or ".", IN_MOVED_TO | IN_CREATE)
            wait = watch.wait
        yield wait


def _ask(admission: dict[str, Any], seconds: float) -> dict[str, Any] | None:
    """The agent's join state once it is complete or the time is up. None while it is restarting."""
    with tolerating(*UNREACHABLE), closing(Client()) as client:
        now = cluster.get(client, f"cluster/joined?seconds={int(min(seconds, ASK_S_MAX)) + 1}")
        if now["cluster"] == admission["cluster"]:
            return now
    return None
