"""Runs one request in a child process, so that the agent never loads the ACME and DNS libraries.

The request is one line of JSON on the child's standard input, and the answer is JSON on its
standard output. The child gives up when its input closes, which includes the agent's death.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from contextlib import suppress
from typing import overload

import attrs
import cattrs
import trio

from edgek import LOCATION
from edgek.controllers.certificates.acme.model import (
    CLEANUP_S,
    AcmeFailed,
    AskRenewal,
    Dns01,
    Issued,
    Order,
    Register,
    Registered,
    Renewal,
    Request,
)
from edgek.util.net import outbound

_CANCEL_S = 5  # what a cancelled order gets, to remove its DNS records
_ANSWERS = {Register: Registered, Order: Issued, AskRenewal: Renewal}
_START = (
    "import sys; sys.path[:] = sys.argv[1:]; "
    "from edgek.controllers.certificates.acme.child import main; main()"
)
# Nothing is inherited: no proxy, netrc, cloud credentials or settings of lexicon.
_ENVIRONMENT = {"HOME": "/nonexistent", "PYTHONUTF8": "1", "AWS_EC2_METADATA_DISABLED": "true"}


def time_limit_s(request: Request) -> float:
    """Returns the default deadline of `run`, which returns at most CLEANUP_S after it.

    An order gets five minutes plus its waits for DNS."""
    if not isinstance(request, Order):
        return 90
    dns = [each for each in request.solvers.values() if isinstance(each, Dns01)]
    singly = any(each.provider == "duckdns" for each in dns)  # Each name then waits by itself.
    waits = [each.propagation_s + each.spread_s for each in dns]
    return 300 + (sum(waits) if singly else max(waits, default=0))


@overload
async def run(request: Register, timeout_s: float | None = None) -> Registered: ...
@overload
async def run(request: Order, timeout_s: float | None = None) -> Issued: ...
@overload
async def run(request: AskRenewal, timeout_s: float | None = None) -> Renewal: ...
async def run(request: Request, timeout_s: float | None = None) -> object:
    """Raises AcmeFailed, and nothing else."""
    seconds = timeout_s or time_limit_s(request)
    proxy = attrs.asdict(found) if (found := outbound.current()) else None
    question = [type(request).__name__, attrs.asdict(request), seconds, proxy]
    paths = [path for path in sys.path if path not in ("", os.getcwd())]
    paths.append(LOCATION)
    try:
        child = await trio.lowlevel.open_process(
            [sys.executable, "-P", "-c", _START, *paths],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,  # libraries log requests, with their credentials
            env=_ENVIRONMENT,
            cwd="/",
        )
    except OSError as error:
        raise AcmeFailed(f"start the ACME process: {error}") from None
    assert child.stdin is not None
    assert child.stdout is not None
    output = b""
    try:
        with trio.move_on_after(seconds + CLEANUP_S), suppress(trio.BrokenResourceError):
            await child.stdin.send_all(json.dumps(question).encode() + b"\n")
            async for chunk in child.stdout:
                output += chunk
    finally:
        with trio.CancelScope(shield=True):
            await child.stdin.aclose()
            with trio.move_on_after(_CANCEL_S):
                await child.wait()
            child.kill()
            await child.wait()
            await child.stdout.aclose()
    if not output.endswith(b"\n"):
        raise AcmeFailed(f"the ACME process ended with code {child.returncode} and no answer")
    answer = json.loads(output)
    if "failed" in answer:
        raise AcmeFailed(*answer["failed"])
    return cattrs.structure(answer, _ANSWERS[type(request)])
