"""Runs the programs that the doctor asks, among them the installation's Python.

This module must load after the system's Python was upgraded, when no compiled dependency does.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile

from edgek.host.facts.findings import ERROR, Finding
from edgek.host.install.system import VENV

PROGRAM_TIMEOUT_S = 15.0


def run(*argv: str, env: dict[str, str] | None = None) -> tuple[bool, str]:
    """Return whether the program succeeded, and its output or the last line of its errors."""
    try:
        done = subprocess.run(
            argv,
            capture_output=True,
            text=True,
            errors="replace",
            env=env,
            cwd="/",
            stdin=subprocess.DEVNULL,
            timeout=PROGRAM_TIMEOUT_S,
            check=False,
        )
    except OSError as error:
        return False, f"{argv[0]}: {error.strerror}"
    except subprocess.TimeoutExpired:
        return False, f"{argv[0]} did not answer in {PROGRAM_TIMEOUT_S:g} s"
    if done.returncode:
        return False, done.stderr.strip().rpartition("\n")[2] or f"exit code {done.returncode}"
    return True, done.stdout.strip()


def podman_version() -> tuple[bool, str]:
    """Return whether Podman told its version, and that or the error."""
    path = os.pathsep.join(os.get_exec_path())
    try:
        with tempfile.TemporaryDirectory() as home:  # Podman creates directories whenever it runs.
            env = {"PATH": path, "HOME": home, "XDG_RUNTIME_DIR": home}
            ok, output = run("podman", "--version", env=env)
    except OSError as error:  # The disk is full.
        ok, output = False, str(error)
    return ok, output.rpartition(" ")[2] if ok else output


def read_python() -> tuple[str, str]:
    """Return the agent's Python, and why it cannot run edgek."""
    if not os.path.isdir(VENV):
        return sys.executable, ""
    python = str(VENV / "bin/python")
    ok, output = run(python, "-I", "-B", "-c", "import edgek")
    return python, "" if ok else output


def broken_python(python: str, error: str) -> Finding:
    message = (
        f"{python} cannot run edgek ({error}). This happens when the system's Python is upgraded."
    )
    return Finding("installation", ERROR, message, ("sudo edgek install",))
