"""Runs the real `edgek` command on a simulated host. The cluster goes on while it waits."""

from __future__ import annotations

import io
import shlex
import sys
import time
import traceback
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

import click
from attrs import frozen

from edgek.cli.console import Terminal
from edgek.cli.root import edgek
from edgek.client import destination
from edgek.client.failure import Failure
from edgek.client.http import ANSWER_TIMEOUT_S, Client
from edgek.errors import EdgekError
from edgek.server.http.messages import Peer
from tests.simulation.controllers.host import Broken
from tests.simulation.storage.streams import End
from tests.simulation.storage.tasks import Patched

if TYPE_CHECKING:
    from tests.simulation.cluster.agent import Agent


@frozen
class Result:
    output: str
    failure: str  # "" if it succeeded
    notes: str = ""  # its standard error


class _Socket(End):
    """The command's end of a connection to the agent."""

    def settimeout(self, seconds: float | None) -> None:
        pass  # Nobody waits for a stream for longer than for an answer.

    def recv(self, most: int) -> bytes:
        agent = self.agent
        if not self.received:
            _wait(agent, ANSWER_TIMEOUT_S, lambda: bool(self.received or self.ended or agent.gone))
        if not (self.received or self.ended or agent.gone):
            raise TimeoutError
        return self.take(most)

    def send(self, data: bytes, _flags: int) -> int:
        self.sendall(bytes(data))
        return len(data)

    def is_readable(self) -> bool:
        return bool(self.received or self.ended or self.agent.gone)


def _wait(agent: Agent, seconds: float, until: Callable[[], bool] | None = None) -> None:
    """An error that ends any agent meanwhile must not pass for a failure of the command."""
    try:
        agent.world.net.run(seconds, until)
    except (EdgekError, OSError) as error:
        where = "".join(traceback.format_tb(error.__traceback__)[-4:])
        raise Broken(f"bug: {error!r} ends an agent: {where}") from error


def run(agent: Agent, command: str, stdin: io.StringIO | None = None) -> Result:
    """Raises Broken if edgek does not understand the command, or loses a race with itself."""
    world, sockets, output, notes = agent.world, list[_Socket](), io.StringIO(), io.StringIO()

    def connect(_: Client) -> _Socket:
        if agent.gone:
            raise Failure("no agent answers")
        sockets.append(_Socket(agent, in_task=False).joined(End(agent)))
        agent.volumes.tasks.start(agent.volumes.serve_api, sockets[-1].other, Peer())
        return sockets[-1]

    world.note(f"{agent.name} $ {command}")
    surroundings = Patched((
        (Client, "_connect", connect), (destination, "remote", lambda: None),
        (Client, "_is_readable", lambda client: client._socket.ended or agent.gone),
        (Client, "_await_answer", lambda _: None), (Client, "_warn_if_stuck", lambda _: None),
        (time, "sleep", partial(_wait, agent)), (time, "time", agent.wall),
        (time, "monotonic", lambda: world.net.now), (Terminal, "is_live", Terminal.can_ask),
        (sys, "stdin", stdin or io.StringIO()), (sys, "stdout", output), (sys, "stderr", notes),
    ))  # fmt: skip
    failure = ""
    try:
        with surroundings:
            edgek.main(shlex.split(command)[1:], prog_name="edgek", standalone_mode=False)
    except Failure as error:
        failure = str(error)
    except click.ClickException as error:
        raise Broken(f"advice: `{command}` is not understood: {error.format_message()}") from None
    finally:
        for each in sockets:
            each.close()
    world.note(f"{agent.name} answers: {failure or output.getvalue()[:200]!r}")
    if "it changed since it was read" in failure:
        raise Broken(f"advice: `{command}` fails because a controller wrote meanwhile: {failure}")
    return Result(output.getvalue(), failure, notes.getvalue())
