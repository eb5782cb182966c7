"""The grant `docker`, which lets the pods' traffic pass the drop policy that Docker gives FORWARD.

Its chain is the last rule of FORWARD, so every rule of Docker and of the owner still comes first.
Docker inserts its own rules at the top and removes no others, so the order of start is irrelevant.
"""

from __future__ import annotations

import re
import shlex
import shutil
import socket
from ipaddress import ip_network
from pathlib import Path

from edgek.api.grant import DOCKER, Grant
from edgek.host.install import record
from edgek.host.install.grants.base import Files, GrantType
from edgek.host.install.system import has_systemd, run

RANGES = "ranges"  # the option with the pod ranges, joined by commas
CHAIN = "EDGEK-FORWARD"
BRIDGES = ("docker0", "br-+")  # They stay closed to pods, except for published ports.
_SCRIPT = record.FILE.with_name("docker-forward.sh")
_UNIT = Path("/etc/systemd/system/edgek-docker.service")
_SERVICE = f"""\
# Written by `edgek host docker`. It runs at boot, and again whenever Docker starts.
[Unit]
Description=Let edgek's pods pass Docker's FORWARD policy
After=nftables.service netfilter-persistent.service iptables.service ufw.service firewalld.service
Before=docker.service

[Service]
Type=oneshot
ExecStart=/bin/sh {_SCRIPT}

[Install]
WantedBy=multi-user.target docker.service
"""


def _devices() -> list[str]:
    return sorted(name for _, name in socket.if_nameindex())


def is_installed() -> bool:
    return "docker0" in _devices() or shutil.which("dockerd") is not None


def other_bridges() -> list[str]:
    """Return the owner's bridges whose names look like Docker's."""
    return [name for name in _devices() if re.fullmatch(r"br-(?![0-9a-f]{12})[\w.-]+", name)]


def script(grant: Grant) -> str:
    """Return the shell commands that add the rules. They can be repeated."""
    ranges = [ip_network(text) for text in grant.options[RANGES].split(",")]
    lines = []
    for pods in ranges:
        rules = (
            f"-d {pods} -j ACCEPT",
            *(f"-s {pods} -o {name} -j ACCEPT" for name in other_bridges()),
            *(f"-o {name} -j RETURN" for name in BRIDGES),
            f"-s {pods} -j ACCEPT",
        )
        table = ("*filter", f":{CHAIN} - [0:0]", *(f"-A {CHAIN} {r}" for r in rules), "COMMIT")
        for program in _programs(pods.version):
            lines += [
                f"printf '%s\\n' {shlex.join(table)} | {program}-restore -w --noflush",
                f"{program} -w -C FORWARD -j {CHAIN} 2>/dev/null || "
                f"{program} -w -A FORWARD -j {CHAIN}",
            ]
    return "\n".join(("set -e", *lines, ""))


def _programs(version: int) -> list[str]:
    """Return the default iptables, and the legacy one if that has a filter table in use."""
    family = "ip6" if version == 6 else "ip"
    names, legacy = Path(f"/proc/thread-self/net/{family}_tables_names"), f"{family}tables-legacy"
    has_legacy = names.exists() and "filter" in names.read_text().split() and shutil.which(legacy)
    return [f"{family}tables", legacy] if has_legacy else [f"{family}tables"]


def _apply(grant: Grant, files: Files) -> None:
    files.write(_SCRIPT, script(grant))
    run("sh", _SCRIPT)
    if has_systemd():
        files.write(_UNIT, _SERVICE)
        run("systemctl", "enable", _UNIT.name)


def _revoke(grant: Grant) -> None:
    if has_systemd() and _UNIT.exists():
        run("systemctl", "disable", _UNIT.name)
    for program in filter(shutil.which, (*_programs(4), *_programs(6))):
        for words in (("-D", "FORWARD", "-j"), ("-F",), ("-X",)):
            run(program, "-w", *words, CHAIN, check=False)


TYPE = GrantType(
    name=DOCKER,
    apply=_apply,
    revoke=_revoke,
    warning="This host forwards traffic from and to pods, as it would without Docker. Pods reach "
    "only the ports that Docker's containers publish.",
)
