"""Starts Podman's service, which is slow after a boot, while the agent still loads."""

from __future__ import annotations

import socket
from contextlib import suppress

from edgek.config import Config
from edgek.host.runtime.podman import keyring


def request(config: Config) -> None:
    """Have systemd start the service, on a host where the agent does not start it.

    The service reads the keyring setting only when it starts, so that must have been written.
    `registry_config` tells a running service of its own changes."""
    if config.witness or config.podman_spawn:
        return
    with suppress(OSError, RuntimeError):  # RuntimeError: the user has no home.
        if keyring.is_off():
            connect(config)


def connect(config: Config) -> None:
    """Connect to the service's socket, without waiting for an answer."""
    # The first call reports what is wrong with Podman.
    with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
        connection.setblocking(False)
        connection.connect(str(config.podman_socket))
