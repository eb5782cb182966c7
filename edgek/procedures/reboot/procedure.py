"""Runs `edgek node reboot`.

A host's turn is: cordon it, move what gets a replacement first, record the order, reboot, and wait
for a new boot and for Settled. A command that stops before the order lifts its cordon. After the
order, the host's agent does (`controllers/nodes/reboot_cordon.py`), and a repetition goes on there.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import partial
from typing import NamedTuple

from edgek.api.document import Doc
from edgek.api.stored import reboots
from edgek.client.causes import cause_lines
from edgek.client.console import Console, require_consent, say_lines
from edgek.client.failure import INTERRUPTED, Failure
from edgek.client.http import Client
from edgek.client.watching import Deadline
from edgek.controllers.nodes import draining
from edgek.procedures.hosts import blocking_drain, rolling
from edgek.procedures.hosts.ssh import Host, step
from edgek.procedures.reboot import nodes, planning
from edgek.procedures.reboot.planning import RebootPlan

POLL_S, BEGIN_S = 1.0, 15.0
STATUS = "/apis/edgek.dev/v1/status"
BOOT_ID = "/proc/sys/kernel/random/boot_id"
_AGAIN = "to go on, run the same command again"


class RebootOptions(NamedTuple):
    hosts: Sequence[str]  # each as [USER@]HOST
    every: bool
    yes: bool
    dry_run: bool
    allow_unsettled: bool
    timeout_s: float  # for each wait, or 0 for no limit


def reboot(client: Client, options: RebootOptions, console: Console) -> None:
    """Raises Failure unless each host has rebooted or needs no reboot, or this one is rebooting."""
    membership = planning.membership_of(client)
    here = "" if client.remote else membership["me"]
    command = "edgek node reboot --all" if options.every else "edgek node reboot"
    with ExitStack() as stack:
        logins = rolling.Logins(stack, here, console, command)
        request = planning.request_of(options.hosts, membership, logins, every=options.every)
        if options.dry_run:
            say_lines(console, planning.plan(client, request).lines())
            console.say("Nothing was changed (dry run).")
            return
        run = _Run(client, options, console, logins, here)
        try:
            run.carry_out(request, membership)
        except KeyboardInterrupt:
            client.close()  # It may be in the middle of an answer.
            run.withdraw(request, membership)
            raise Failure("interrupted", _AGAIN, code=INTERRUPTED) from None
        except Failure:
            run.withdraw(request, membership)
            raise


class _Run:
    def __init__(
        self,
        client: Client,
        options: RebootOptions,
        console: Console,
        logins: rolling.Logins,
        here: str,
    ) -> None:
        self._client, self._options, self._console = client, options, console
        self._logins, self._here = logins, here
        times = rolling.Times(POLL_S, BEGIN_S, options.timeout_s)
        self._loop = rolling.Rolling(partial(client.get, STATUS), times, console)
        self._announced: set[str] = set()  # the services whose pause was agreed to
        self._is_going_down = False  # This host has been told to reboot.

    def carry_out(self, request: planning.RebootRequest, membership: Doc) -> None:
        self._resume(request, membership)
        plan = planning.plan(self._client, request)
        if plan.turns:
            self._loop.begin("Reboot all the same?", allow_unsettled=self._options.allow_unsettled)
            plan = planning.plan(self._client, request)  # Pods may have moved meanwhile.
        say_lines(self._console, plan.lines())
        if plan.pausing:
            require_consent(self._console, yes=self._options.yes)
        self._announced = plan.pausing
        hosts = {turn.name: self._log_in(turn.member, request) for turn in plan.turns}
        self._loop.run(hosts, partial(self._turn, plan))
        if plan.left:
            raise Failure("\n  ".join(["these hosts were not rebooted:", *plan.left]))
        self._finish([*plan.done, *hosts])

    def _finish(self, names: Sequence[str]) -> None:
        """Remove the orders. If this host's shutdown comes first, a repetition removes them."""
        try:
            for name in names:
                nodes.set_order(self._client, name, None)
        except Failure:
            if not self._is_going_down:
                raise
        if not self._is_going_down:
            step(self._console, "Every host is done" if names else "No host was rebooted")

    def withdraw(self, request: planning.RebootRequest, membership: Doc) -> None:
        """Lift the cordons of this command, or of a killed one, that no ordered reboot will end."""
        for member in membership["members"]:
            name = member["name"]
            if member["witness"] or (request.names and name not in request.names):
                continue
            with suppress(Failure):  # The error that stopped the command matters more.
                boot = nodes.read(self._client, name)
                if boot.cordoned_boot and (boot.order is None or boot.has_rebooted):
                    nodes.uncordon(self._client, name)
                    self._console.note(f"The cordon of {name} is lifted again.")

    # --- after an interruption -------------------------------------------------------------------

    def _resume(self, request: planning.RebootRequest, membership: Doc) -> None:
        """Let the reboot end that an earlier command has ordered, whichever hosts that named."""
        has_waited = False
        for member in membership["members"]:
            name = member["name"]
            boot = None if member["witness"] else nodes.read(self._client, name)
            if boot is None or boot.order is None:
                continue
            if boot.has_rebooted and rolling.is_silent(member):
                continue  # It went away later, for another reason.
            if boot.has_rebooted or self._has_obeyed(member, request, boot.order):
                self._await_earlier_order(name, boot.order)
                has_waited = True
            else:
                nodes.set_order(self._client, name, None)
        if has_waited:  # What is still starting there must not be accepted as an old problem.
            self._loop.wait(self._changes, self._options.timeout_s)

    def _has_obeyed(
        self, member: Doc, request: planning.RebootRequest, order: reboots.Order
    ) -> bool:
        """Return whether the host is rebooting, or has booted and its agent has yet to say so."""
        if rolling.is_silent(member):
            return True
        host = self._logins.find(member, request.logins.get(member["name"], ""))
        if host is None or _is_stopping(host):
            return True
        return host.output("cat", BOOT_ID).strip() != order.boot_id

    def _await_earlier_order(self, name: str, order: reboots.Order) -> None:
        pending = partial(self._pending_boot, name, order.boot_id)
        if not pending():
            return
        step(self._console, f"Waiting for {name}, which an earlier command has told to reboot")
        if not (left := self._loop.wait(pending, self._options.timeout_s)):
            return
        if name in planning.membership_of(self._client)["off"]:
            nodes.set_order(self._client, name, None)  # A person may have switched it off.
        elif not self._options.allow_unsettled:
            raise Failure(left[0], f"check its power and its console; {_AGAIN}")

    def _changes(self) -> list[str]:
        return cause_lines([cause for cause in self._loop.causes() if cause["state"] == "Settling"])

    # --- one host --------------------------------------------------------------------------------

    def _log_in(self, member: Doc, request: planning.RebootRequest) -> Host:
        host = self._logins.require(member, request.logins.get(member["name"], ""))
        if not host.show("test", "-d", "/run/systemd/system", say=lambda _: None):
            raise Failure(
                f"{member['name']} does not run systemd, so no host was changed",
                f"run `edgek drain {member['name']}`, and reboot it yourself",
            )
        return host

    def _turn(self, plan: RebootPlan, name: str, host: Host) -> rolling.Changed | None:
        if name in planning.membership_of(self._client)["off"]:
            step(self._console, f"{name} has been switched off meanwhile, and is passed over")
            return None
        nodes.cordon(self._client, name)
        self._empty(name)
        boot_id = nodes.read(self._client, name).id
        order = reboots.Order(boot_id, int(time.time()), plan.request.text)
        step(self._console, f"Rebooting {name}")
        if name == self._here:
            self._console.say("This command ends here. Once it is back: edgek wait --settled")
        nodes.set_order(self._client, name, order)
        if not _order_reboot(host):
            nodes.set_order(self._client, name, None)
            raise Failure(f"`systemctl reboot` failed on {name}", f"correct this; {_AGAIN}")
        if name == self._here:
            self._is_going_down = True
            return None
        return rolling.Changed(f"a new boot of {name}", partial(self._pending_boot, name, boot_id))

    def _empty(self, name: str) -> None:
        """Move pods until none that can move is left. A rollout may have just put one there.

        It does not wait for Settled, since a Job that needs this host waits for the cordon's end.
        """
        deadline = Deadline(self._options.timeout_s)
        while True:
            effects = planning.effects_on(self._client, name)
            if effects.moving:
                self._move(name, effects.moving, deadline)
            elif effects.starting:
                self._await_start(name)
            else:
                break
        new = {s: why for s, why in effects.pausing.items() if s not in self._announced}
        if new:
            self._agree_to(name, new)

    def _move(self, name: str, pods: Sequence[Doc], deadline: Deadline) -> None:
        step(self._console, f"Moving pods off {name}")
        drain = draining.Drain(blocking_drain.Api(self._client), self._report)
        if late := blocking_drain.run(drain.replace(pods, None, deadline)):
            head = f"{name} was not rebooted, because these pods were not replaced in time:"
            hint = f"correct this, or accept an outage with `edgek drain {name} --force`"
            lines = [head, *(each.line() for each in late)]
            raise Failure("\n  ".join(lines), f"{hint}; then run the command again")
        for pod in filter(drain.has_replaced, pods):
            blocking_drain.run(drain.await_gone(pod, deadline))

    def _await_start(self, name: str) -> None:
        def pending() -> list[str]:
            pods = planning.effects_on(self._client, name).starting
            return [f"pod {draining.pod_name(pod)} is not ready" for pod in pods]

        step(self._console, f"Waiting for the pods that are starting on {name}")
        if left := self._loop.wait(pending, self._options.timeout_s):
            raise Failure("\n  ".join([f"stopped before {name}:", *left]), _AGAIN)

    def _agree_to(self, name: str, pausing: dict[str, str]) -> None:
        console = self._console
        say_lines(console, [f"The plan for {name} has changed:", *planning.pause_lines(pausing)])
        if not (self._options.yes or (console.can_ask and console.confirm("Go on?"))):
            hint = "to agree to that pause, run the command again with --yes"
            raise Failure(f"stopped before {name}", hint)
        self._announced |= pausing.keys()

    async def _report(self, progress: draining.Progress) -> None:
        self._console.say(f"    {progress.text}")

    def _pending_boot(self, name: str, old_id: str) -> list[str]:
        boot = nodes.read(self._client, name)
        if boot.id == old_id:
            return [f"{name} has not reported a new boot"]
        if not boot.is_ready:
            return [f"{name} has booted, and is not ready yet"]
        if boot.cordoned_boot == old_id:  # An agent of the last release does not lift it.
            members = planning.membership_of(self._client)["members"]
            level = next(m["featureLevel"] for m in members if m["name"] == name)
            if level >= reboots.LEVEL:
                return [f"{name} has not lifted its cordon yet"]
            nodes.uncordon(self._client, name)
        return []


def _order_reboot(host: Host) -> bool:
    """Return False only if the host has refused. Otherwise its boot id will tell."""
    try:
        return host.show("systemctl", "reboot") or _is_stopping(host)
    except Failure:
        return True  # The shutdown may have closed the connection.


def _is_stopping(host: Host) -> bool:
    return "stopping" in host.output("systemctl", "is-system-running").split()
