"""`edgek attach`: connects to the input and output of a container's main process."""

from __future__ import annotations

import sys
from functools import partial

import click

from edgek.api.document import Doc
from edgek.cli import complete, options, pod_arguments
from edgek.cli.containers.exec import has_terminal, open_in, pump
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.watching import Deadline, until

START_TIMEOUT_S = 300.0  # The image may have to be pulled over a slow link.
_STATUS_LISTS = ("containerStatuses", "ephemeralContainerStatuses")


@click.command(
    epilog=options.examples("""
edgek attach web               print its output until interrupted
edgek attach -it shell         a container that has stdin: true and tty: true
""")
)
@click.option("-i", "--stdin", is_flag=True, help="Pass standard input to the container.")
@click.option("-t", "--tty", is_flag=True, help="Use the container's terminal.")
@click.option("-c", "--container", metavar="NAME", default="", help="[default: the first]")
@options.namespace_option
@click.argument("pod", metavar="POD | KIND/NAME", shell_complete=complete.pods)
def attach(stdin: bool, tty: bool, container: str, namespace: str, pod: str) -> None:
    """Connect to the input and output of a container's main process.

    It shows only the output from now on, and `edgek logs` has the rest.

    To start another program in the container, use `edgek exec`.
    """
    client = Client()
    name = pod_arguments.running(client, namespace, pod)
    sys.exit(attach_to(client, namespace, name, container, stdin=stdin, tty=tty))


def attach_to(
    client: Client,
    namespace: str,
    pod: str,
    container: str,
    *,
    stdin: bool,
    tty: bool,
    replay: bool = False,
) -> int:
    """Attach until the program ends, and return its exit code."""
    tty = tty and has_terminal()
    query = [("stdout", "true"), ("tty" if tty else "stderr", "true")]
    query += [("stdin", "true")] if stdin else []
    query += [("replay", "true")] if replay else []
    socket = open_in(client, namespace, pod, container, "attach", query)
    return pump(socket, stdin=stdin, tty=tty)


def attach_from_start(namespace: str, pod: str, container: str, *, stdin: bool, tty: bool) -> None:
    """Show all output of a program that has just started, also if it has ended. Raises Failure."""
    attach = partial(attach_to, Client(), namespace, pod, container, stdin=stdin, tty=tty)
    try:
        attach(replay=True)
    except Failure as failure:
        if failure.reason != "Forbidden":
            raise
        attach()  # This user may not read logs.


def await_state(
    client: Client,
    namespace: str,
    pod: str,
    container: str,
    wanted: tuple[str, ...] = ("running", "terminated"),
    timeout_s: float = START_TIMEOUT_S,
) -> Doc | None:
    """Return the container's state once it is one of `wanted`, or None when the time is up.
    Raises Failure if it cannot start."""
    state: Doc = {}

    def is_reached(doc: Doc | None) -> bool:
        nonlocal state
        if doc is None:
            raise Failure(f"pod {pod} was deleted while waiting for it")
        status = doc.get("status") or {}
        every = (it for key in _STATUS_LISTS for it in status.get(key) or ())
        state = next((it.get("state") or {} for it in every if it["name"] == container), {})
        waiting = state.get("waiting") or {}
        reason = str(waiting.get("reason") or "")
        if reason.startswith("Err") or reason.endswith(("Error", "BackOff")):
            raise Failure(f"start {container}: {reason}: {waiting.get('message', '')}")
        return any(word in state for word in wanted)

    is_in_time = until(client, kinds.find("pods"), namespace, pod, is_reached, Deadline(timeout_s))
    return state if is_in_time else None
