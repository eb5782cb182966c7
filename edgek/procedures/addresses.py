"""The sentences about addresses that stay with a host when a project leaves it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from edgek.api.answers.moves import AddressChange
from edgek.util.humanize import counted

ADVICE = (
    "For an address that follows a project, put `x-edgek: {address: IP}` in its Compose file; "
    "see `edgek help lan`."
)
PORTS_SHOWN_MAX = 6


def change_lines(changes: Sequence[AddressChange], *, is_done: bool) -> Iterator[str]:
    verb = "has changed" if is_done else "changes"
    for change in changes:
        name = f"{change['project']}/{change['service']} ({_ports(change['ports'])})"
        new = change["new"] or "that of another host"
        yield f"The address of {name} {verb} from {change['old']} to {new}."
    if is_done and any(change["ports"] for change in changes):
        yield ADVICE


def _ports(ports: Sequence[int]) -> str:
    if not ports:
        return "on the host's network"
    if len(ports) > PORTS_SHOWN_MAX:
        return counted(len(ports), "port")
    return f"{'ports' if ports[1:] else 'port'} {', '.join(map(str, ports))}"
