"""Recognises a limit of the host in the error of a start, and says how to raise it."""

from __future__ import annotations

import re

_SYSCTL = "run `sudo sysctl -w {}` there, and keep that in /etc/sysctl.d"
# The words of Podman, conmon or the OCI runtime; the limit; what helps. The first match counts.
_LIMITS = (
    (
        "(keyring|session key).*quota exceeded",
        "kernel keys",
        _SYSCTL.format("kernel.keys.maxkeys=20000 kernel.keys.maxbytes=2000000"),
    ),
    ("exceeded num_locks", "Podman's locks", "raise num_locks; see podman-system-renumber(1)"),
    (
        "create inotify|inotify_init",
        "inotify instances",
        _SYSCTL.format("fs.inotify.max_user_instances=8192"),
    ),
    ("too many open files", "open files", "raise fs.file-max, or LimitNOFILE of user@.service"),
    (
        "(fork|clone|pthread_create).*resource temporarily unavailable",
        "processes",
        "stop other pods, or raise TasksMax of user edgek's slice and LimitNPROC of user@.service",
    ),
)


def of(message: str, node: str | None = None) -> str:
    """Return the remedy, or "" unless the message tells of a limit."""
    for words, limit, helps in _LIMITS:
        if re.search(words, message, re.IGNORECASE):
            return f"node {node} has reached its limit on {limit}: {helps}"
    return ""
