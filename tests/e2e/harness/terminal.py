"""A person who runs edgek at a terminal."""

import os
import pty
import subprocess
from contextlib import suppress

from tests.e2e.conftest import Node


def in_terminal(host: Node, argv: tuple[str, ...], answers: dict[str, str]) -> tuple[int, str]:
    """Run edgek, and type each answer once its cue has appeared. Return the exit code and text."""
    master, slave = pty.openpty()
    command = ["setsid", "--ctty", "--wait", *host.prefix, "edgek", *argv]
    shown = ""
    with subprocess.Popen(command, stdin=slave, stdout=slave, stderr=slave) as process:
        os.close(slave)
        with suppress(OSError):  # The terminal is closed.
            while chunk := os.read(master, 4096):
                shown += chunk.decode(errors="replace")
                for cue in [cue for cue in answers if cue in shown]:
                    os.write(master, answers.pop(cue).encode())
    os.close(master)
    print(shown)
    return process.returncode, shown
