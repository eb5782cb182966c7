"""Changes members over SSH, one at a time, for `edgek node upgrade` and `edgek node reboot`.

No host is changed before all have been reached, and none before the cluster has settled again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack
from typing import NamedTuple

from edgek.api.document import Doc
from edgek.client import following
from edgek.client.causes import cause_lines
from edgek.client.console import Console
from edgek.client.failure import UNREACHABLE, Failure
from edgek.client.watching import Deadline
from edgek.controllers.settled import AWAITS_UPGRADE, cause_id
from edgek.procedures.hosts import ssh
from edgek.procedures.hosts.ssh import Host, step

Pending = Callable[[], list[str]]  # returns a line for each thing that has yet to happen


class Times(NamedTuple):
    poll_s: float
    begin_s: float  # for the cluster to settle before the first host
    host_s: float  # for it to settle after each host, or 0 for no limit


class Changed(NamedTuple):
    """What to wait for after a host's change."""

    outcome: str  # such as "attic at 2027.1.0"
    pending: Pending


def in_order(membership: Doc) -> list[Doc]:
    """Return the members, with the one that answers this command last."""
    return sorted(membership["members"], key=lambda member: member["name"] == membership["me"])


def is_silent(member: Doc) -> bool:
    return member["state"] in ("dead", "unheard", "left")


class Logins:
    """The logins to members, which end with `stack`. `here` is the member on this host, or ""."""

    def __init__(
        self,
        stack: ExitStack,
        here: str,
        console: Console,
        command: str,
        *,
        stopped_too: bool = False,
    ) -> None:
        """`command` is shown with a login as its last word if a member cannot be reached. With
        `stopped_too`, a member's agent need not be running."""
        self._stopped_too = stopped_too
        self._stack, self._here, self._console, self._command = stack, here, console, command
        self._hosts: dict[str, Host] = {}  # by the member's name

    def __contains__(self, name: str) -> bool:
        return name in self._hosts

    def add(self, destination: str, members: Iterable[Doc]) -> Doc:
        """Log in as a person has said, and return the member that runs there. Raises Failure."""
        host = ssh.Host(self._stack, destination, self._console)
        node_id = ssh.node_id(host, stopped_too=self._stopped_too)
        for member in members:
            if member["nodeID"] == node_id:
                self._hosts[member["name"]] = host
                return member
        hint = "repair it with `sudo edgek install`, or leave it out, as for a container"
        raise Failure(f"no member is installed and running on {host.name}", hint)

    def find(self, member: Doc, given: str = "") -> Host | None:
        """Return the login to a member, by default by its name. After a name, try its address."""
        name, console = member["name"], self._console
        usual = (given,) if given else tuple(filter(None, (name, member["address"])))
        if given.endswith(f"@{name}"):
            usual = (given, given.removesuffix(name) + member["address"])
        destinations: Sequence[str | None] = (None,) if name == self._here else usual
        if name not in self._hosts:
            host = ssh.reach(
                self._stack,
                member,
                destinations,
                console,
                console.say,
                stopped_too=self._stopped_too,
            )
            if host is None:
                return None
            self._hosts[name] = host
        return self._hosts[name]

    def require(self, member: Doc, given: str = "") -> Host:
        """Like `find`, but raises Failure."""
        if host := self.find(member, given):
            return host
        raise Failure(
            f"cannot reach the member {member['name']} with ssh, so no host was changed",
            f"say how you log in to it, as in: {self._command} pi@{member['address']}",
        )


class Rolling:
    """`status` returns the document of `edgek status`."""

    def __init__(self, status: Callable[[], Doc], times: Times, console: Console) -> None:
        self._status, self._times, self._console = status, times, console
        self._accepted: set[tuple[str, str, str, str]] = set()  # state, kind, namespace and name

    def begin(self, question: str, *, allow_unsettled: bool, changed: Sequence[str] = ()) -> None:
        """Raises Failure unless the cluster is Settled, or its present causes are accepted.

        `changed` names the members that had to be changed before this check."""
        console = self._console
        step(console, "Checking that the cluster is Settled")
        if not allow_unsettled and not self.wait(self._new_causes, self._times.begin_s):
            return
        causes = self.causes()
        for line in cause_lines(causes):
            console.say(line)
        if not (allow_unsettled or (console.can_ask and console.confirm(question))):
            hint = "correct this first, or accept it with --allow-unsettled"
            outcome = f"no host but {', '.join(changed)}" if changed else "no host"
            raise Failure(f"the cluster is not Settled, so {outcome} was changed", hint)
        self._accepted = {
            (state, *_subject(cause)) for cause in causes for state in (cause["state"], "Settling")
        }

    def run(self, hosts: Mapping[str, Host], change: Callable[[str, Host], Changed | None]) -> None:
        """Raises Failure. `change` returns None if this command cannot see the outcome."""
        for name, host in hosts.items():
            if changed := change(name, host):
                step(self._console, f"Waiting until the cluster has settled with {changed.outcome}")
                self._settle(name, changed.pending)

    def _settle(self, name: str, pending: Pending) -> None:
        if left := self.wait(lambda: pending() + self._new_causes(), self._times.host_s):
            message = "\n  ".join([f"stopped after {name}: the cluster has not settled", *left])
            raise Failure(message, "correct this, and run the command again")

    def wait(self, pending: Pending, seconds: float) -> list[str]:
        """Return what is still pending after the time. A terminal shows it meanwhile."""

        def read() -> list[str]:
            try:
                return pending()
            except Failure as failure:  # The agent that answers may be on the changed host.
                if failure.reason not in UNREACHABLE:
                    raise
                return [failure.message]

        try:
            for lines in following.poll(read, Deadline(seconds), every_s=self._times.poll_s):
                if not lines:
                    break
                if self._console.is_live:
                    self._console.progress(lines)
        finally:
            self._console.progress(())
        return lines

    def causes(self) -> list[Doc]:
        """Leave out warnings, and what only the upgrade of further hosts ends."""
        problems = (cause for cause in self._status()["causes"] if cause["state"] != "Warning")
        return [cause for cause in problems if cause.get("id") != cause_id(AWAITS_UPGRADE)]

    def _new_causes(self) -> list[str]:
        new = [c for c in self.causes() if (c["state"], *_subject(c)) not in self._accepted]
        return cause_lines(new)


def _subject(cause: Doc) -> tuple[str, str, str]:
    return cause["kind"], cause["namespace"], cause["name"]
