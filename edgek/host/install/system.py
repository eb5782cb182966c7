"""Small operations on the host that all installation steps share."""

from __future__ import annotations

import contextlib
import fcntl
import os
import pwd
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

# The shell's own `test` asks the kernel. Ubuntu 26.04's program ignores root, groups and ACLs.
TEST = ("sh", "-c", 'test "$@"', "sh")
USER = "edgek"
PREFIX = Path("/opt/edgek")
VENV = PREFIX / "venv"
PREVIOUS_VENV = PREFIX / "venv.old"  # It exists while an upgrade can be undone.
STAMP = ".edgek-source"  # Marks an environment as ours, and holds the hash of what is in it.
STATE = Path("/var/lib/edgek")
RUN = Path("/run/edgek")
MANIFESTS = Path("/etc/edgek")
_LOCK = Path("/run/lock/edgek-install.lock")


class InstallError(Exception):
    """A step failed. The message says what happened and what to do."""


def has_systemd() -> bool:
    return Path("/run/systemd/system").is_dir()


def run(*argv: str | Path, check: bool = True, **options: Any) -> subprocess.CompletedProcess[str]:
    """Run a program and capture its output. With `check`, a failure raises InstallError."""
    done = subprocess.run([str(a) for a in argv], text=True, capture_output=True, **options)
    if check and done.returncode != 0:
        output = (done.stderr or done.stdout).strip() or f"exit code {done.returncode}"
        raise InstallError(f"{' '.join(map(str, argv[:6]))} failed: {output}")
    return done


@contextlib.contextmanager
def exclusive() -> Iterator[None]:
    """Require root, and keep out the other commands that change the installation."""
    if os.geteuid() != 0:
        raise InstallError("This command changes the system. Run it as root, with sudo.")
    os.umask(0o022)
    os.environ["PATH"] = os.environ.get("PATH", "/usr/bin") + ":/usr/sbin:/sbin"
    with _LOCK.open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise InstallError(
                "An earlier `edgek install`, `edgek uninstall` or `edgek host` is still running on "
                "this host. Nothing was changed. Try again when it has ended."
            ) from None
        yield


@contextlib.contextmanager
def as_user() -> Iterator[None]:
    """Drop root while working in the user's home, where a link could lead anywhere."""
    entry = pwd.getpwnam(USER)
    os.setegid(entry.pw_gid)
    os.seteuid(entry.pw_uid)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)
