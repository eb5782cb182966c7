"""Types the steps of a tour on a rig, as a reader of the page does."""

from __future__ import annotations

import shlex
import subprocess

from tests.installed.harness.host import TIMEOUT_S, Host
from tests.installed.harness.tours import Step


def type_in(host: Host, line: str, folder: str = "/root") -> subprocess.CompletedProcess[str]:
    """Run a line as in one long session: the variables of earlier lines are still set."""
    session = "touch ~/.session; . ~/.session; trap 'export -p > ~/.session' EXIT; set -a"
    return host.attempt(f"{session}; cd {folder}\n{line}")


def follow(host: Host, step: Step, folder: str = "/root") -> str:
    """Type a step that has to succeed and to print what the page shows, if it shows anything."""
    done = type_in(host, step.line, folder)
    assert done.returncode == 0, f"{step.line}: exit {done.returncode}\n{done.stdout}{done.stderr}"
    assert not step.shown or done.stdout.splitlines() == step.shown
    return done.stdout


def try_on_a_terminal(host: Host, step: Step, timeout_s: float) -> subprocess.CompletedProcess[str]:
    """Type a step as pi, in the folder where the last one ended, and answer yes to questions."""
    line = f'cd "$(cat ~/.folder 2> /dev/null)"; {step.command} && pwd > ~/.folder'
    terminal = f"script -qec {shlex.quote(line)} /dev/null"
    keys = "" if step.shown else "y\n" * 3
    done = host.attempt(f"runuser -l pi -c {shlex.quote(terminal)}", keys, timeout_s)
    print(f"$ {step.command}\n{done.stdout}")
    return done


def on_a_terminal(host: Host, step: Step, timeout_s: float = TIMEOUT_S) -> None:
    """As `try_on_a_terminal`, for a step that has to succeed."""
    done = try_on_a_terminal(host, step, timeout_s)
    assert done.returncode == 0, step.line
    assert not step.shown or done.stdout.splitlines() == step.shown
