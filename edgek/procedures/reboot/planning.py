"""Plans `edgek node reboot`: which hosts, in which order, and what moves and pauses on each.

Nothing here changes the cluster.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from edgek.api.document import Doc
from edgek.api.stored import reboots
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.controllers.nodes import draining
from edgek.procedures.hosts import blocking_drain, rolling
from edgek.procedures.reboot import nodes
from edgek.util.humanize import counted

ALL = "--all"


class RebootRequest(NamedTuple):
    """The hosts that a command names."""

    names: Sequence[str]  # empty for all
    logins: Mapping[str, str]  # by name, those that differ from a member's name and address

    @property
    def text(self) -> str:
        return " ".join(sorted(self.names)) or ALL


class Effects(NamedTuple):
    """What a reboot does to the pods of one host. Those of DaemonSets belong to it."""

    moving: list[Doc]
    starting: list[Doc]  # They can move once they are ready.
    pausing: dict[str, str]  # why, by service
    reduced: dict[str, str]  # likewise, for the services that have pods on other hosts too


def pause_lines(pausing: Mapping[str, str]) -> list[str]:
    return [f"  {service} pauses: {why}" for service, why in sorted(pausing.items())]


class Turn(NamedTuple):
    member: Doc
    effects: Effects
    stays_cordoned: bool

    @property
    def name(self) -> str:
        return str(self.member["name"])


class RebootPlan(NamedTuple):
    request: RebootRequest
    turns: list[Turn]
    done: list[str]  # An interrupted run of the same command has rebooted them.
    passed: list[str]  # a sentence for each host that needs no reboot
    left: list[str]  # a sentence for each host that cannot get its reboot now

    @property
    def pausing(self) -> set[str]:
        return {service for turn in self.turns for service in turn.effects.pausing}

    def lines(self) -> Iterator[str]:
        for name in self.done:
            yield f"{name} has already rebooted, in an interrupted run of this command."
        yield from (*self.passed, *self.left)
        for turn in self.turns:
            moving = turn.effects.moving + turn.effects.starting
            first = f", after moving {counted(len(moving), 'pod')}" if moving else ""
            cordon = " It stays cordoned, as it is now." if turn.stays_cordoned else ""
            yield f"{turn.name} will reboot{first}.{cordon}"
            yield from pause_lines(turn.effects.pausing)
            for service, why in sorted(turn.effects.reduced.items()):
                yield f"  {service} goes on without its pod there: {why}"
        if self.turns and not self.pausing:
            yield "No service has to pause."


def membership_of(client: Client) -> Doc:
    """Raises Failure if the agent that answers cannot do its part."""
    membership = cluster.get(client, "membership")
    own = next(member for member in membership["members"] if member["name"] == membership["me"])
    if own["featureLevel"] < reboots.LEVEL:
        hint = "to upgrade it, run: edgek node upgrade"
        raise Failure(f"the edgek on {own['name']} is too old for this", hint)
    return membership


def request_of(
    words: Sequence[str], membership: Doc, logins: rolling.Logins, *, every: bool
) -> RebootRequest:
    """Find the member that each [USER@]HOST means. An alias of ssh needs a login for that."""
    members, given = membership["members"], {}
    for word in words:
        host = word.rpartition("@")[2]
        member = next((m for m in members if host in (m["name"], m["address"])), None)
        if member is None:
            member = _behind_alias(word, members, logins)
        if member["witness"]:
            hint = "it runs no pods, so reboot it yourself while the cluster is Settled"
            raise Failure(f"{member['name']} is a witness", hint)
        given[member["name"]] = "" if word == member["name"] else word
    return RebootRequest([] if every else list(given), given)


def _behind_alias(word: str, members: Sequence[Doc], logins: rolling.Logins) -> Doc:
    try:
        return logins.add(word, members)
    except Failure as failure:
        if failure.reason != "Unreachable":
            raise
        message = f"no member has the name or address of {word}, and ssh cannot log in there"
        raise Failure(message, "edgek members lists the hosts") from None


def plan(client: Client, request: RebootRequest) -> RebootPlan:
    membership, planned = membership_of(client), RebootPlan(request, [], [], [], [])
    for member in rolling.in_order(membership):
        name = member["name"]
        if request.names and name not in request.names:
            continue
        if member["witness"]:
            planned.passed.append(f"{name} is a witness, and is passed over.")
            continue
        boot = nodes.read(client, name)
        if boot.order and boot.has_rebooted and boot.order.request == request.text:
            planned.done.append(name)
        elif name in membership["off"]:
            planned.passed.append(f"{name} is a part-time host that is off, and is passed over.")
        elif rolling.is_silent(member) or not boot.id:
            planned.left.append(f"{name} does not answer. Run this again when it is back.")
        else:
            stays_cordoned = boot.is_cordoned and not boot.cordoned_boot
            planned.turns.append(Turn(member, effects_on(client, name), stays_cordoned))
    return planned


def effects_on(client: Client, name: str) -> Effects:
    api, effects = blocking_drain.Api(client), Effects([], [], {}, {})
    for pod in draining.evictable(blocking_drain.run(draining.pods_on(api, name))):
        answer = blocking_drain.run(draining.replacement(api, pod, dry_run=True))
        state, service = answer["state"], answer["service"]
        if state == "Gone":
            continue
        if state == "Stays" and not answer["hasOthers"]:
            effects.pausing[service] = answer["reason"]
        elif answer["servesAtHostAddress"]:  # Nothing would bring it back to that address.
            effects.pausing[service] = f"its clients use the address of {name}"
        elif state == "Stays":
            effects.reduced[service] = answer["reason"]
        elif state == "Starting":
            effects.starting.append(pod)
        else:
            effects.moving.append(pod)
    return effects
