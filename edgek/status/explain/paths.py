"""Tells what the probes of the pods' path have found, with the steps that mend it."""

from __future__ import annotations

import re
import shlex
from typing import Any

from edgek.api import levels
from edgek.api.apps import EndpointSlice
from edgek.api.cluster import Member
from edgek.api.kinds.node import PODS_REACH_PEERS, Node
from edgek.api.meta import Condition, get_condition
from edgek.api.steps import Command, Expanded, Step, Steps, remedy_of
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import UNSETTLED, Caution, Settled, Told, seconds_since
from edgek.network.path_probe import LOSES_LARGE, NAT, NOT_RUN, OK, RETRYING, Path, Record
from edgek.util.classes import evolve
from edgek.util.humanize import first_few

_RESTART = "in agent.toml on both hosts, and restart their agents"
_VPN = f"connect the hosts by a VPN, set node_ip to the host's address in the VPN {_RESTART}"
_UNFILTER = "turn off the check of source addresses for both hosts in the switch or the cloud"
_PERMANENT = ", and add both to the hosts' network settings, since a boot undoes them"
_PRIVATE = re.compile(r"(10|172\.(1[6-9]|2\d|3[01])|192\.168)\.")  # RFC 1918
_LEVEL = 7  # From this level on, a host reports it if it cannot connect to another.
_PLAIN = {
    OK: "Pods on {} reach pods on {}.",
    NOT_RUN: "The path from pods on {} to pods on {} has not been probed yet.",
    RETRYING: "A probe from pods on {} to pods on {} has failed, and is being repeated.",
}


def with_faults(
    verdict: Settled, name: str, failed: Condition, snapshot: Snapshot, now: float
) -> Settled:
    """Add a Node's faults to its verdict. Of two hosts that report each other, one tells it."""
    for peer in sorted(failed.facts.keys() - snapshot.presence.away.keys()):
        own, theirs = _reported(name, peer, snapshot), _reported(peer, name, snapshot)
        if own is None or (theirs and (not theirs.pod, peer) < (not own.pod, name)):
            continue
        told, steps = _tell(name, peer, own, snapshot)
        reason = told.happened[0].lower() + told.happened[1:-1]
        if own.pod and verdict.state != UNSETTLED:
            topic = f"path {' '.join(sorted((name, peer)))}"
            since_s = seconds_since(failed.last_transition_time, now)
            found = Settled(UNSETTLED, reason, since_s, remedy=steps, told=told, topic=topic)
            verdict = evolve(found, warnings=verdict.warnings)
        else:
            caution = Caution(reason, remedy_of(steps), steps=steps, told=told)
            verdict = evolve(verdict, warnings=(*verdict.warnings, caution))
    return verdict


def document(
    me: str, peer: str, it: Record | None, snapshot: Snapshot, now: float
) -> dict[str, Any]:
    """Return the key `podPath` of a member."""
    if it is None or it.told.state == NOT_RUN:
        return {"state": NOT_RUN, "ageSeconds": None, "message": [_PLAIN[NOT_RUN].format(me, peer)]}
    told, steps = _tell(me, peer, it.told, snapshot)
    plain = _PLAIN.get(it.told.state, "").format(me, peer)
    lines = [plain] if plain else [told.happened, told.now, f"Next: {steps[0].text()}."]
    return {"state": it.told.state, "ageSeconds": int(now - it.probed_at), "message": lines}


def _reported(name: str, peer: str, snapshot: Snapshot) -> Path | None:
    node = snapshot.get(Node, "", name)
    failed = get_condition(node.status.conditions, PODS_REACH_PEERS) if node else None
    words = failed.facts.get(peer, "").split(" ") if failed else []
    return Path(*words) if len(words) == len(Path._fields) else None


def _tell(name: str, peer: str, path: Path, snapshot: Snapshot) -> tuple[Told, Steps]:
    what, theirs = "cannot reach", _reported(peer, name, snapshot)
    between = f"in the firewall between {path.here} and {path.there}"
    is_inside = path.port and _PRIVATE.match(path.here) and not _PRIVATE.match(path.there)
    may_be_nat = is_inside and peer in levels.lacking(_LEVEL, snapshot.list(Member))
    if path.state == LOSES_LARGE:
        what, now = "lose large packets to", "Small ones arrive, so connections open and then hang."
        last = evolve(_lower_mtu(peer, path.here, path), after=_PERMANENT)
        steps: Steps = (evolve(_lower_mtu(name, path.there, path), then=last),)
    elif path.state == NAT or (theirs.state == NAT if theirs else may_be_nat):
        now = f"Host {peer if path.state == NAT else name} seems to be behind NAT."
        steps = Step(_VPN), Step(f"open edgek's ports {between}", condition="if there is no NAT")
    elif path.port:
        now = f"Their tunnel's packets (UDP {path.port}) do not arrive."
        steps = Step(f"open UDP {path.port} {between}"), Step(_VPN, condition="if there is NAT")
    else:
        now = "Packets with the pods' addresses do not arrive, as when a switch filters them."
        steps = Step(f'set network_encryption = "wireguard" {_RESTART}'), Step(_UNFILTER)
    services = {
        f"{it.key.namespace}/{owner.name}".removeprefix("default/")
        for it in snapshot.list(EndpointSlice)
        if (owner := it.metadata.controller_ref())
        and any(endpoint.node_name in (name, peer) for endpoint in it.endpoints)
    }
    if names := sorted(services):
        now += (
            f" This affects the Service{'s' * (len(names) > 1)} {first_few(names[:5], len(names))}."
        )
    happened = f"Pods on {name} {what} pods on {peer}, although the hosts hear each other."
    return Told(happened, now), steps


def _lower_mtu(host: str, towards: str, path: Path) -> Step:
    """A tunnel follows the MTU of one route, which spares the traffic with other hosts."""
    verb, part = (("route", "replace"), "^.* dev") if path.port else (("link", "set"), "dev")
    found = Expanded(f"$(ip -o route get {shlex.quote(towards)} | grep -o '{part} [^ ]*')")
    return Step("run", Command(("sudo", "ip", *verb, found, "mtu", path.mtu)), host=host)
