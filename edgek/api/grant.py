"""A grant: something that root has allowed the pods of one host. See docs/host-access.md."""

from __future__ import annotations

import shlex
from collections.abc import Mapping

from edgek.util.classes import field, frozen

DEVICE, DOCKER, UFW = "device", "docker", "ufw"
HOST_NETWORK, PRIVILEGED = "host-network", "privileged"
HOST_PID, HOST_MOUNTS, LOGS = "host-pid", "host-mounts", "logs"
LOG_LINKS = "pods/by-name"  # in the state directory: where the links of LOGS lead
LOWEST_PORT = "lowestPort"  # an option of HOST_NETWORK
KEEPS = "keeps"  # the option of a folder grant that was given with --keep-owners


@frozen(kw_only=True)
class Grant:
    """Something that root has allowed the pods of a host, with `edgek host` or in agent.toml."""

    type: str  # The command of `edgek host` that gives it.
    name: str = ""  # It is unique within the type, and empty if the type has only one grant.
    options: Mapping[str, str] = field(factory=dict)  # They depend on the type.

    def __str__(self) -> str:
        return f"{self.type} {self.name}".rstrip()


def device_patterns(grant: Grant) -> list[str]:
    return shlex.split(grant.options.get("paths", ""))


def host_command(*words: str) -> str:
    """Return a command of `edgek host`, quoted for the shell."""
    return f"sudo edgek host {shlex.join(words)}"
