"""The result of a host check, as `edgek doctor` and the agent report it."""

from __future__ import annotations

from typing import Literal, NamedTuple

CHECKS = (
    "settings", "installation", "python", "user", "ids", "capability", "directories", "cgroups",
    "podman", "packages", "kernel", "ports", "lan", "firewall", "folders", "clock", "peers",
    "cluster",
)  # fmt: skip
CLUSTER_PORTS = ("gossip_port", "peer_port")  # the settings of the ports that a member needs
ERROR: Literal["error"] = "error"  # It keeps pods from working.
WARNING: Literal["warning"] = "warning"  # Pods work, but something else does not.


class Finding(NamedTuple):
    """`check` names the check, `message` is whole sentences, and `fix` holds shell commands."""

    check: str
    severity: Literal["error", "warning"]
    message: str
    fix: tuple[str, ...]
    setting: str = ""  # for the check `ports`: the setting that names the port

    def __str__(self) -> str:
        return f"{self.message} To fix it, run: {' && '.join(self.fix)}"
