"""Creates the pod of `edgek compose run`, starts it by attaching, and follows it to its end."""

from __future__ import annotations

import signal
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress

import click

from edgek.api.document import Doc
from edgek.api.kinds.pod_state import AWAITS_CLIENT, AWAITS_POINT
from edgek.cli.compose import progress
from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.waiting import CONFIRM_S, SLOW_S
from edgek.cli.containers.exec import Program, open_in, pump, write_output
from edgek.client import kinds, watching
from edgek.client.failure import Failure, printable
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.client.websocket import WebSocket
from edgek.projects.compose.one_off import OneOff
from edgek.projects.stopping import has_ended

REMOVAL_S = 30.0  # for the agent to remove a container that has ended


def run(context: ComposeContext, objects: OneOff, program: Program, *, remove: bool) -> int:
    """Run the one-off and return its exit code. If it cannot start, nothing of it is left."""
    name = objects.pod["metadata"]["name"]
    with ExitStack() as undo:
        _create(context, objects, undo)
        _await_creation(context, name)
        undo.pop_all()
    query = Program((), stdin=program.stdin, tty=program.tty).query()
    socket = open_in(Client(), context.namespace, name, "", "attach", query)
    if program.detach:
        _await_start(socket)
        click.echo(name)
        return 0
    try:
        with _passing_interrupts(context, objects.pod):
            code = pump(socket, stdin=program.stdin, tty=program.tty)
    except Failure as failure:
        if failure.reason == "Disconnected":
            failure.hint = f"it may still run: edgek logs -f -n {context.namespace} {name}"
        raise
    _await_end(context.namespace, name, remove=remove)
    return code


def _path(context: ComposeContext, doc: Doc) -> str:
    """Return the API path of one of the project's objects."""
    return kinds.find(doc["kind"]).path(context.namespace, doc["metadata"]["name"])


def _create(context: ComposeContext, objects: OneOff, undo: ExitStack) -> None:
    """Create the pod after what it needs, and make it their owner. `undo` deletes them all."""
    client = context.client
    name = objects.pod["metadata"]["name"]
    if client.exists(_path(context, objects.pod)):
        hint = f"choose another, or run: edgek delete -n {context.namespace} pod/{name}"
        raise Failure(f'the container name "{name}" is already in use', hint)
    for doc in (*objects.owned, objects.pod):
        collection = kinds.find(doc["kind"]).path(context.namespace)
        created = client.post(collection, doc)
        undo.callback(_try_request, "DELETE", _path(context, doc))
    owner = {"apiVersion": "v1", "kind": "Pod", "name": name, "uid": created["metadata"]["uid"]}
    for doc in objects.owned:
        client.patch(_path(context, doc), {"metadata": {"ownerReferences": [owner]}})


def _try_request(method: str, path: str) -> None:
    """Send a request on a connection of its own, and ignore its failure."""
    with suppress(Failure), closing(Client()) as client:
        client.request(method, path)


def _await_creation(context: ComposeContext, name: str) -> None:
    """Wait until the container lacks only its client. Raises Failure if a person must act."""
    printed = set()

    def print_once(state: str) -> None:
        if state not in printed:
            printed.add(state)
            progress.report(context, name, state, "Container")

    def awaits_client(pod: Doc | None) -> bool:
        if pod is None:
            raise Failure(f"{name} was removed before its start")
        if has_ended(pod):
            raise Failure(f"{name} cannot start: {pod['status'].get('message', 'it was stopped')}")
        statuses = pod.get("status", {}).get("containerStatuses", ())
        waiting = statuses[0]["state"].get("waiting", {}) if statuses else {}
        if waiting.get("reason") == AWAITS_CLIENT:
            return True
        if waiting.get("reason") == AWAITS_POINT:
            print_once("Waiting for a restore point, since its image is new")
        elif time.monotonic() - began > SLOW_S:
            cause = printable(waiting.get("message", ""))
            print_once(f"Waiting: {cause}" if cause else "Creating")
        return False

    def verdict_while_waiting() -> Doc | None:
        client, pods, moment = context.client, kinds.find("pods"), watching.Deadline(0.9)
        if watching.until(client, pods, context.namespace, name, awaits_client, moment):
            return None
        return Doc(cluster.get(client, f"why/pods/{context.namespace}/{name}")["settled"])

    began = last_fine = time.monotonic()
    while verdict := watching.across_restart(verdict_while_waiting):
        now = time.monotonic()
        if not verdict.get("remedy"):
            last_fine = now
        elif now - last_fine > CONFIRM_S:
            raise Failure(f"{name} cannot start: {verdict['reason']}", verdict["remedy"])


def _await_start(socket: WebSocket) -> None:
    """Wait for a session's first message. Raises Failure if it says that nothing has started."""
    messages = socket.feed(socket.ahead)
    while not messages:
        messages = socket.receive()
    write_output(messages[:1])


@contextmanager
def _passing_interrupts(context: ComposeContext, pod: Doc) -> Iterator[None]:
    """Pass Ctrl-C on to the program. The third one kills it, and a fourth ends this command."""
    names = ["SIGINT", "SIGINT", "SIGKILL"]
    path = f"{_path(context, pod)}/signal?container={pod['spec']['containers'][0]['name']}"

    def pass_on(_number: int, _frame: object) -> None:
        if not names:
            raise KeyboardInterrupt
        _try_request("POST", f"{path}&signal={names.pop(0)}")

    before = signal.signal(signal.SIGINT, pass_on)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, before)


def _await_end(namespace: str, name: str, *, remove: bool) -> None:
    """Wait until the next command would see the pod as ended, or with `remove` not at all."""

    def is_done(pod: Doc | None) -> bool:
        return pod is None or (has_ended(pod) and not remove)

    deadline = watching.Deadline(REMOVAL_S)
    with suppress(Failure):  # The program's result counts.
        watching.until(Client(), kinds.find("pods"), namespace, name, is_done, deadline)
