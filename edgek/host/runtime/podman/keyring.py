"""Keeps Podman from making a kernel keyring for each container, because a user may have only 200.

Containers then inherit Podman's session keyring. Under systemd that is user edgek's own. An agent
that starts Podman itself may have an administrator's, so it first changes to an empty one.
Source: containers.conf(5), session-keyring(7).
"""

from __future__ import annotations

import logging
import os
from pathlib import Path

from edgek.util import atomic

log = logging.getLogger(__name__)

_CONF = b"# Written by the edgek agent when it starts.\n[containers]\nkeyring = false\n"
_KEYCTL, _JOIN_SESSION_KEYRING = {"x86_64": 250, "aarch64": 219}, 1


def turn_off(*, spawns_podman: bool) -> None:
    """Call it before any thread starts, because each thread has its own session keyring."""
    try:
        path = Path.home() / ".config/containers/containers.conf.d/edgek.conf"
        if spawns_podman and not _leave_session():
            path.unlink(missing_ok=True)
        elif not path.exists() or path.read_bytes() != _CONF:
            path.parent.mkdir(parents=True, exist_ok=True)
            atomic.write(path, _CONF, mode=0o666)
    except (OSError, RuntimeError) as error:  # RuntimeError: the user has no home
        log.warning("podman.keyring_setting_not_applied error=%s", error)


def _leave_session() -> bool:
    import ctypes

    number = _KEYCTL.get(os.uname().machine)
    return bool(number and ctypes.CDLL(None).syscall(number, _JOIN_SESSION_KEYRING, None) > 0)
