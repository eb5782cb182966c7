"""The grant `ufw`, which lets the pods' traffic and their published ports through ufw.

The command `ufw` cannot say "only what edgek has translated", so the rules are a marked block at
the end of after.rules and after6.rules. There they follow the owner's rules, and ufw loads them at
each boot and reload. They are put into the kernel directly, because a reload opens the firewall for
a moment, and can remove Docker's rules.

A grant's name is the adopted project that needs it, or empty. The block serves all these grants,
and goes with the last.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Sequence
from contextlib import suppress
from ipaddress import ip_network
from pathlib import Path

from edgek.api.grant import UFW, Grant
from edgek.host.facts import grant_file
from edgek.host.install import record
from edgek.host.install.grants import docker
from edgek.host.install.grants.base import Files, GrantType
from edgek.host.install.system import InstallError, run
from edgek.util import atomic

RANGES, SERVICES, IPV6_PORTS = docker.RANGES, "services", "ipv6Ports"  # options, joined by commas
FOLDER = Path("/etc/ufw")
FILE_NAMES = {4: "after.rules", 6: "after6.rules"}  # by IP version
_GRANTS = record.FILE.with_name("grants.json")
_BEGIN = "# Begin of the rules of `edgek host ufw`, which replaces this block."
_END = "# End of the rules of `edgek host ufw`."
_BLOCK = re.compile(rf"^{re.escape(_BEGIN)}\n.*?^{re.escape(_END)}\n?", re.MULTILINE | re.DOTALL)
_TRANSLATED = "-m conntrack --ctstate DNAT"


def is_enabled() -> bool:
    """Return whether ufw is installed and starts at boot."""
    with suppress(OSError):
        settings = (FOLDER / "ufw.conf").read_text(errors="replace")
        is_on = re.search(r"^ENABLED=[\"']?yes", settings, re.MULTILINE | re.IGNORECASE)
        return bool(is_on) and os.path.exists("/usr/sbin/ufw")  # A removal leaves the settings.
    return False


def rules(grants: Sequence[Grant], version: int) -> list[str]:
    """Return the rules of these grants for an IP version, as iptables-restore takes them."""
    # After a join has changed the ranges, the remedy is the grant without a name. So it counts.
    grants = sorted(grants, key=lambda grant: bool(grant.name))
    ranges = [text for grant in grants for text in _values(grant, RANGES)]
    services = [text for grant in grants for text in _values(grant, SERVICES)]
    pods = next((text for text in ranges if ip_network(text).version == version), "")
    if not pods:
        return []
    own = next(text for text in services if ip_network(text).version == version)
    # A neighbour can route a Service's address to this host, and that is translated too.
    published = f"-d {pods} {_TRANSLATED} -m conntrack ! --ctorigdst {own}"
    visits = [published]
    if version == 6:  # Docker's ports bypass ufw only by IPv4.
        ports = sorted({text for grant in grants for text in _values(grant, IPV6_PORTS)})
        visits = [
            f"-p {protocol} {published} --ctorigdstport {number}"
            for number, protocol in (port.split("/") for port in ports)
        ]
    chain = f"-A {_chain_prefix(version)}-after"
    return [
        f"{chain}-input -s {pods} -d {pods} {_TRANSLATED} -j ACCEPT",
        *(f"{chain}-input {visit} -j ACCEPT" for visit in visits),
        f"{chain}-output -d {pods} -j ACCEPT",
        *(f"{chain}-forward {visit} -j ACCEPT" for visit in visits),
        *(f"{chain}-forward -s {pods} -o {name} -j ACCEPT" for name in docker.other_bridges()),
        *(f"{chain}-forward -s {pods} -o {name} -j RETURN" for name in docker.BRIDGES),
        f"{chain}-forward -s {pods} -j ACCEPT",
    ]


def _values(grant: Grant, option: str) -> list[str]:
    return [text for text in grant.options.get(option, "").split(",") if text]


def _chain_prefix(version: int) -> str:
    return "ufw6" if version == 6 else "ufw"


def written_rules(version: int) -> list[str]:
    """Return the rules that are in edgek's block of ufw's file."""
    with suppress(FileNotFoundError):
        block = _BLOCK.search(os.fsdecode((FOLDER / FILE_NAMES[version]).read_bytes()))
        if block:
            return [line for line in block[0].splitlines() if line.startswith("-A ")]
    return []


def _load(version: int, old: Sequence[str], new: Sequence[str]) -> None:
    """Replace edgek's rules in the kernel in one step, if ufw runs for this IP version."""
    program = "ip6tables" if version == 6 else "iptables"
    if run(program, "-w", "-S", f"{_chain_prefix(version)}-user-input", check=False).returncode:
        return
    loaded = [
        rule.removeprefix("-A ")
        for rule in dict.fromkeys((*old, *new))
        if run(program, "-w", "-C", *rule.split()[1:], check=False).returncode == 0
    ]
    lines = ("*filter", *(f"-D {rule}" for rule in loaded), *new, "COMMIT", "")
    run(f"{program}-restore", "-w", "--noflush", input="\n".join(lines))


def _write(path: Path, new: Sequence[str]) -> None:
    """Replace edgek's block in one of ufw's files, and keep everything else."""
    old = os.fsdecode(path.read_bytes())
    text = _BLOCK.sub("", old)
    if new:
        text += "" if text.endswith("\n") else "\n"
        text += "\n".join((_BEGIN, "*filter", *new, "COMMIT", _END, ""))
    if text != old:
        atomic.write(path, os.fsencode(text), mode=stat.S_IMODE(path.stat().st_mode))


def _install(grants: Sequence[Grant]) -> None:
    """Make the kernel and ufw's files hold the rules of exactly these grants."""
    for version, name in FILE_NAMES.items():
        path = (FOLDER / name).resolve()
        old = written_rules(version)
        new = rules(grants, version)
        if not path.exists() or not (old or new):
            continue
        # The kernel comes first: a rule that it refuses would keep ufw from starting at boot.
        _load(version, old, new)
        _write(path, new)


def _others(grant: Grant) -> list[Grant]:
    """Return the other whole grants of this type."""
    whole = (entry.grant for entry in grant_file.read(_GRANTS) if not entry.pending)
    return [other for other in whole if other.type == UFW and other.name != grant.name]


def _check(grant: Grant, recorded: Sequence[Grant]) -> None:
    if not is_enabled():
        raise InstallError("ufw is not enabled on this host, so it blocks nothing.")


def _apply(grant: Grant, files: Files) -> None:
    _install([grant, *_others(grant)])


def _revoke(grant: Grant) -> None:
    _install(_others(grant))


TYPE = GrantType(
    name=UFW,
    check=_check,
    apply=_apply,
    revoke=_revoke,
    grows=True,
    warning="Pods reach each other and the outside. Every port that edgek publishes is open by "
    "IPv4, as Docker's are, and by IPv6 only if the grant lists it. The host's own ports stay as "
    "ufw has them.",
)
