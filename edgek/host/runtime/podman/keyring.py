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

_PLACE = ".config/containers/containers.conf.d/edgek.conf"
_CONF = b"# Written by the edgek agent when it starts.\n[containers]\nkeyring = false\n"
_KEYCTL, _JOIN_SESSION_KEYRING = {"x86_64": 250, "aarch64": 219}, 1


def turn_off(*, spawns_podman: bool) -> None:
    """Call it before any thread starts, because each thread has its own session keyring."""
    try:
        path = Path.home() / _PLACE
        if spawns_podman and not _leave_session():
            path.unlink(missing_ok=True)
        elif not is_off():
            path.parent.mkdir(parents=True, exist_ok=True)
            atomic.write(path, _CONF, mode=0o666)
    except (OSError, RuntimeError) as error:  # RuntimeError: the user has no home
        log.warning("podman.keyring_setting_not_applied error=%s", error)


def is_off() -> bool:
    path = Path.home() / _PLACE
    return path.exists() and path.read_bytes() == _CONF


def _leave_session() -> bool:
    import ctypes

    number = _KEYCTL.get(os.uname().machine)
    return bool(number and ctypes.CDLL(None).syscall(number, _JOIN_SESSION_KEYRING, None) > 0)
