"""Answers the questions of `edgek adopt` on a rig, as a script or as a person does."""

from __future__ import annotations

import re
import shlex

from tests.installed.harness.host import Host


def printed_command(refusal: str, words: str) -> str:
    """Return the command that a refusal prints for the choice with these words."""
    (command,) = re.findall(rf"To [^\n]*{words}[^\n]*:\n +(.*)", refusal)
    return command


def accepting_doubts(host: Host, command: str, timeout_s: float = 300) -> str:
    """Run a command, and then the one that it prints to accept its doubts. Return their output."""
    done = host.attempt(command, timeout_s=timeout_s)
    if done.returncode == 0:
        return done.stdout
    return done.stdout + host.run(printed_command(done.stdout, "accept"), timeout_s=timeout_s)


def at_a_terminal(command: str) -> str:
    """Return the script that runs a command at a terminal, with its input as the keys."""
    return f"script -qec {shlex.quote(command)} /dev/null"
