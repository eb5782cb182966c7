"""What the agent needs in order to start: its capability and its directories."""

from __future__ import annotations

import errno
import os
import pwd
import shlex
from pathlib import Path

from edgek.config import Config
from edgek.errors import EdgekError
from edgek.host.facts.findings import ERROR, Finding

NET_ADMIN = 1 << 12
# The errors that a host's setup causes, rather than a bug.
_REFUSALS = frozenset(
    {
        errno.EPERM,
        errno.EACCES,
        errno.EROFS,
        errno.ENOSPC,
        errno.EDQUOT,
        errno.EADDRINUSE,
        errno.EPROTONOSUPPORT,
        errno.EAFNOSUPPORT,
        errno.ENOSYS,
        errno.EMFILE,
    }
)


def has_net_admin(process: str = "self", which: str = "CapEff") -> bool | None:
    """Return whether a capability set of the process has CAP_NET_ADMIN; None if it is hidden."""
    try:
        lines = Path(f"/proc/{process}/status").read_text().splitlines()
    except OSError:
        return None
    return any(int(line.split()[1], 16) & NET_ADMIN for line in lines if line.startswith(which))


def explain(error: Exception, config: Config) -> Finding | None:
    """Return what to do about an error that ended the agent, or None if it may be a bug."""
    if isinstance(error, ExceptionGroup):
        causes = [e for e in error.exceptions if not isinstance(e, EdgekError)]
        explained = [explain(cause, config) for cause in causes]
        return explained[0] if explained and all(explained) else None
    if not isinstance(error, OSError):
        return None
    needs_capability = config.network and not config.witness
    if error.errno == errno.EPERM and needs_capability and has_net_admin() is False:
        return _no_net_admin()
    if error.errno not in _REFUSALS:
        return None
    user = user_name(os.geteuid())
    path = Path(os.fsdecode(error.filename)) if isinstance(error.filename, str | bytes) else None
    for own in (config.run_dir, config.state_dir):
        if path and path.is_relative_to(own) and error.errno == errno.EACCES:
            return wrong_directory(path if os.path.isdir(path) else own, user, "permission denied")
    message = f"The agent runs as user {user}, and the system refused it: {error}."
    return Finding("system", ERROR, message, ("sudo edgek doctor",))


def _no_net_admin() -> Finding:
    message = (
        "The agent needs the capability CAP_NET_ADMIN to set up the pod network, and this process "
        "does not have it. The systemd service grants it; `edgek agent --network false` runs "
        "without a pod network."
    )
    return Finding("capability", ERROR, message, ("sudo edgek install",))


def wrong_directory(path: Path, user: str, problem: str) -> Finding:
    message = f"The agent runs as user {user} and cannot write to {path}: {problem}."
    quoted = shlex.quote(str(path))
    fix = (f"sudo mkdir -p {quoted}", f"sudo chown {user} {quoted}", f"sudo chmod u+rwx {quoted}")
    return Finding("directories", ERROR, message, fix)


def user_name(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)
