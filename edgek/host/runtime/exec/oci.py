"""Builds the `exec` command of a running container's OCI runtime (crun or runc), without Podman.

The parent of a container's first process is conmon. Its command line names the runtime, the
container and the bundle, and the bundle's config.json describes the process that the container was
created with. A new process gets the same description with other arguments. The runtime adds the
container's namespaces, cgroup and seccomp filter.

Podman's API is not used because each of its execs leaves two conmon processes for five minutes.
Sources: conmon(8), crun(1), runc-exec(8), and config.md of the OCI runtime specification.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any

import orjson

from edgek.errors import BadRequest, NotFound, RuntimeFailed, TooLarge
from edgek.host.runtime import oci_runtimes
from edgek.host.runtime.exec.overrides import NONE, Overrides, apply, set_variable
from edgek.util.classes import frozen

ARGUMENT_BYTES_MAX = 2 << 20  # The kernel's limit for arguments and environment together.
_RUNTIME_ENVIRONMENT = ("XDG_RUNTIME_DIR", "DBUS_SESSION_BUS_ADDRESS", "HOME")


@frozen
class Conmon:
    """The monitor process of one container."""

    pid: int
    container: str
    bundle: Path
    runtime: tuple[str, ...]  # The runtime's path and its global options.


def conmon_of(pid: int) -> Conmon | None:
    """Return the conmon that is the parent of `pid`, or None if there is none."""
    stat = _stat(pid)
    if not stat:
        return None
    parent = int(stat[1])
    argv = _strings(f"/proc/{parent}/cmdline")
    options = dict(reversed(list(pairwise(argv))))
    if not {"-c", "-b", "-r"} <= options.keys() or os.path.basename(argv[0]) != "conmon":
        return None
    runtime = [options["-r"], *(["--systemd-cgroup"] if "-s" in argv else [])]
    for previous, argument in pairwise(argv):
        if previous == "--runtime-arg" or argument.startswith("--runtime-arg="):
            runtime.append(argument.removeprefix("--runtime-arg="))
    return Conmon(parent, options["-c"], Path(options["-b"]), tuple(runtime))


def container_id(pid: int) -> str:
    """Return the id of the container whose first process is `pid`, or "" if it is unknown."""
    conmon = conmon_of(pid)
    return "" if conmon is None else conmon.container


def check_running(pid: int) -> None:
    stat = _stat(pid)
    if not stat or stat[0] in (b"Z", b"X"):
        raise NotFound("the container has exited")


def exec_request(
    pid: int, argv: Sequence[str], *, tty: bool, overrides: Overrides = NONE
) -> dict[str, Any]:
    """Return the helper's request that runs `argv` in the container of process `pid`."""
    if not argv or not argv[0]:
        raise BadRequest("exec: no command was given")
    if any(re.search("[\0\ud800-\udfff]", argument) for argument in argv):
        raise BadRequest("exec: an argument contains a NUL byte or is not valid UTF-8")
    if (size := sum(len(argument.encode()) + 1 for argument in argv)) > ARGUMENT_BYTES_MAX:
        raise TooLarge(f"exec: the command has {size} bytes; the limit is {ARGUMENT_BYTES_MAX}")
    conmon = _live_conmon(pid)
    runtime, *options = conmon.runtime
    if (program := oci_runtimes.locate(runtime)) is None:
        raise RuntimeFailed(
            f"the container was started with {runtime}, which has been removed",
            hint="install it again, or recreate the container",
        )
    process = _main_process(conmon)
    process |= {"args": list(argv), "terminal": tty}
    if tty:
        set_variable(process, "TERM=xterm")
    apply(overrides, process, pid)
    entries = (entry.partition("=") for entry in _strings(f"/proc/{conmon.pid}/environ"))
    env = {name: value for name, _, value in entries if name in _RUNTIME_ENVIRONMENT}
    stem = f"{env.get('XDG_RUNTIME_DIR') or '/run'}/exec-{os.urandom(8).hex()}"
    pid_file, console_socket = f"{stem}.pid", f"{stem}.tty" if tty else ""
    return {
        "pid": conmon.pid,
        "namespaces": ("user", "mnt"),
        "argv": [
            *(program, *options, "--log-format=json", "--log=/proc/self/fd/4"),
            *("exec", "--detach", "--process=/proc/self/fd/3", f"--pid-file={pid_file}"),
            *([f"--console-socket={console_socket}"] if tty else []),
            conmon.container,
        ],
        "env": env,
        "process": orjson.dumps(process),  # It holds Secrets, so it is passed in a memfd.
        "oom_score_adj": _read(f"/proc/{pid}/oom_score_adj"),
        "pid_file": pid_file,
        "console_socket": console_socket,
        "detach": overrides.detach,
        "keep_running": overrides.keep_running,
    }


def process_of(pid: int, overrides: Overrides) -> dict[str, Any]:
    """Return the OCI process of an exec in the container of `pid`, except for its command."""
    process = _main_process(_live_conmon(pid))
    apply(overrides, process, pid)
    return process


def _live_conmon(pid: int) -> Conmon:
    conmon = conmon_of(pid)
    if conmon is None:
        raise RuntimeFailed(
            "the container's conmon has exited", hint="delete the pod to restart it"
        )
    return conmon


def _main_process(conmon: Conmon) -> dict[str, Any]:
    try:
        return dict(orjson.loads((conmon.bundle / "config.json").read_bytes())["process"])
    except (OSError, ValueError) as error:
        raise RuntimeFailed(f"cannot read the container's configuration: {error}") from error


def log_message(log: str) -> str:
    """Return the messages of a runtime's JSON log as one line. Other text is returned as it is."""
    try:
        return "; ".join(orjson.loads(line)["msg"].strip() for line in log.splitlines())
    except ValueError, KeyError, TypeError:
        return log


def shell_failure(message: str) -> tuple[int, str] | None:
    """If the runtime's message blames the command, return a shell's exit code and reason for it."""
    if not re.search('executable|not a regular file|exec: "', message):
        return None
    if re.search("permission denied|not permitted|is a directory", message, re.IGNORECASE):
        return 126, "Permission denied"
    return 127, "not found"


def _stat(pid: int) -> list[bytes]:
    """Return the fields of /proc/PID/stat from the state on, or none if the process is gone."""
    return _read(f"/proc/{pid}/stat").rpartition(b")")[2].split()


def _strings(path: str) -> list[str]:
    return os.fsdecode(_read(path)).split("\0")


def _read(path: str) -> bytes:
    try:
        return Path(path).read_bytes()
    except OSError:
        return b""
