"""Starts the child process that runs an application file, and ends it and its children.

The request is one line of JSON on the child's standard input, so that no value is in its arguments.
The answer is one line of JSON on its standard output. `child.py` is the other side.
"""

from __future__ import annotations

import json
import os
import select
import signal
import subprocess
import sys
import time
from base64 import b64encode
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from edgek import LOCATION

SECONDS_MAX = 30
MEMORY_BYTES_MAX = 512 << 20
ANSWER_BYTES_MAX = 64 << 20
# The child finds the modules that this process finds, and none in the working directory.
_START = (
    "import sys; sys.path[:] = sys.argv[1:]; "
    "from edgek.sources.applications.child import main; main()"
)


class Stopped(Exception):
    """The child gave no answer. The arguments are the cause and a hint."""


def ask(
    file: str,
    request: str,
    values: Sequence[tuple[str, bytes]] = (),
    sets: Sequence[str] = (),
    namespace: str | None = None,
    *,
    imports_beside: bool = True,
) -> dict[str, Any]:
    """Run `file` for the request "render", "describe" or "schema". Raises Stopped.

    The answer has `errors`, a list of FieldError's fields, and `result`. With a `namespace`,
    the child also validates the objects, and `checked` has their documents if all are valid. That
    saves this process the import of the typed classes, which takes most of a run's time."""
    question = {
        "file": os.path.abspath(file),
        "imports_beside": imports_beside,
        "request": request,
        "values": [(name, b64encode(data).decode()) for name, data in values],
        "sets": list(sets),
        "namespace": namespace,
        "memory_bytes": MEMORY_BYTES_MAX,
        "seconds": SECONDS_MAX,
    }
    paths = [path for path in sys.path if path not in ("", os.getcwd())]
    paths.append(LOCATION)
    sys.stderr.flush()
    with subprocess.Popen(
        [sys.executable, "-P", "-c", _START, *paths],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env={**os.environ, "PYTHONHASHSEED": "0", "PYTHONUTF8": "1"},
        start_new_session=True,
    ) as child:
        assert child.stdin is not None
        assert child.stdout is not None
        try:
            with suppress(BrokenPipeError):
                child.stdin.write(json.dumps(question).encode() + b"\n")
                child.stdin.flush()
            line = _read_line(child.stdout.fileno())
        finally:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(child.pid, signal.SIGKILL)
            with suppress(BrokenPipeError):
                child.stdin.close()
    if not line.endswith(b"\n"):
        code = child.returncode
        how = f"with exit code {code}" if code >= 0 else f"by a signal ({signal.strsignal(-code)})"
        raise Stopped(f"the program was ended {how} before it had finished", "")
    answer: dict[str, Any] = json.loads(line)
    return answer


def _read_line(descriptor: int) -> bytes:
    deadline, line = time.monotonic() + SECONDS_MAX, bytearray()
    while not line.endswith(b"\n"):
        if not select.select([descriptor], [], [], max(deadline - time.monotonic(), 0))[0]:
            message = f"stopped at the time limit of {SECONDS_MAX} s"
            raise Stopped(message, "look for an endless loop, or a call that waits")
        chunk = os.read(descriptor, 1 << 20)
        if not chunk:
            break
        line += chunk
        if len(line) > ANSWER_BYTES_MAX:
            message = f"its objects have more than {ANSWER_BYTES_MAX >> 20} MiB"
            raise Stopped(message, "make fewer objects at a time")
    return bytes(line)
