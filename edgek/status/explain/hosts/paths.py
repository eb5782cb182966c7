"""Tells what the probes of the pods' path have found, with the steps that mend it."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from typing import Any

from edgek.api.apps import EndpointSlice
from edgek.api.core import Service
from edgek.api.kinds.node import PODS_REACH_PEERS, Node
from edgek.api.meta import Condition, ObjectKey, get_condition
from edgek.api.remedies.steps import Command, Expanded, Step, Steps, remedy_of
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.networking.endpoints import owned_slices
from edgek.controllers.settled import UNSETTLED, Caution, Explanation, Verdict, seconds_since
from edgek.network.path_probe import (
    FAULTS,
    LOSES_LARGE,
    NAT,
    NO_PATH,
    NOT_RUN,
    OK,
    RETRYING,
    Path,
    PathProbeRecord,
)
from edgek.network.route_plan import TUNNEL_PORT
from edgek.status.explain.hosts import encryption
from edgek.util.classes import evolve
from edgek.util.humanize import ago, first_few

_RESTART = "in agent.toml on both hosts, and restart their agents"
VPN = f"connect the hosts by a VPN, set node_ip to the host's address in the VPN {_RESTART}"
_UNFILTER = "turn off the check of source addresses for both hosts in the switch or the cloud"
_PERMANENT = ", and add both to the hosts' network settings, since a boot undoes them"
_PLAIN = {
    OK: "Pods on {} reach pods on {}.",
    NOT_RUN: "The path from pods on {} to pods on {} has not been probed yet.",
    RETRYING: "A probe from pods on {} to pods on {} has failed, and is being repeated.",
}


def with_faults(
    verdict: Verdict, name: str, failed: Condition, snapshot: Snapshot, now: float
) -> Verdict:
    """Add a Node's faults to its verdict. Of two hosts that report each other, one tells it."""
    for peer, own in sorted(faults_of(name, snapshot).items()):
        if peer in snapshot.presence.away:
            continue
        theirs = faults_of(peer, snapshot).get(name)
        if theirs and (peer < name if bool(own.pod) == bool(theirs.pod) else theirs.pod):
            continue  # The one that also tried a pod tells it, or else the first by name.
        told, steps = _tell(name, peer, own, snapshot)
        reason = told.happened[0].lower() + told.happened[1:-1]
        if own.pod and verdict.state != UNSETTLED:
            topic = f"path {' '.join(sorted((name, peer)))}"
            since_s = seconds_since(failed.last_transition_time, now)
            found = Verdict(UNSETTLED, reason, since_s, remedy=steps, told=told, topic=topic)
            verdict = evolve(found, warnings=verdict.warnings)
        else:
            caution = Caution(reason, remedy_of(steps), steps=steps, told=told)
            verdict = evolve(verdict, warnings=(*verdict.warnings, caution))
    return verdict


def document(
    me: str, peer: str, it: PathProbeRecord | None, snapshot: Snapshot, now: float
) -> dict[str, Any]:
    """Return the key `podPath` of a member."""
    state = it.told.state if it else NOT_RUN
    age_s = int(now - it.probed_at) if it and it.probed_at else None
    if it is None and (no_tunnel := encryption.why_no_tunnel(me, peer, snapshot)):
        state, (told, steps) = NO_PATH, no_tunnel
    elif it is None or state in _PLAIN:
        return {"state": state, "ageSeconds": age_s, "message": [_PLAIN[state].format(me, peer)]}
    else:
        told, steps = _tell(me, peer, it.told, snapshot)
    lines = [told.happened, told.now, f"Next: {steps[0].text()}."]
    return {"state": state, "ageSeconds": age_s, "message": lines}


def hosts_of(key: ObjectKey, snapshot: Snapshot) -> set[str]:
    """Return the hosts whose paths concern a Node or a Service."""
    found = snapshot.find(key)
    if isinstance(found, Service) and len(snapshot.list(Node)) > 1:
        endpoints = (it for each in owned_slices(found, snapshot) for it in each.endpoints)
        return {endpoint.node_name for endpoint in endpoints if endpoint.node_name}
    return {key.name} if isinstance(found, Node) else set()


def lines(key: ObjectKey, hosts: set[str], me: str, results: Mapping[str, Any]) -> list[str]:
    """Return the lines of `why`, from the `document` of each peer. Of the paths from a Service's
    pods on this host to mere clients, only those that may be broken are named."""
    found = []
    for peer, path in results.items():
        is_notable = key.kind == Node.KIND or path["state"] not in (OK, NOT_RUN)
        if peer in hosts or (me in hosts and is_notable):
            age_s = path["ageSeconds"]
            age = "" if age_s is None else f" The last probe was {ago(age_s)} ago."
            found += [path["message"][0] + age, *path["message"][1:]]
    return found


def faults_of(name: str, snapshot: Snapshot) -> dict[str, Path]:
    """Return the faults that a Node reports, by peer, as far as this release knows them."""
    failed, faults = _condition(name, PODS_REACH_PEERS, snapshot), {}
    for peer, fact in failed.facts.items() if failed else ():
        fields = dict(re.findall(r"(\w+)=(\S*)", fact))
        if fields.get("state") in FAULTS:
            faults[peer] = Path(*(fields.get(field, "") for field in Path._fields))
    return faults


def _condition(name: str, type_: str, snapshot: Snapshot) -> Condition | None:
    node = snapshot.get(Node, "", name)
    return get_condition(node.status.conditions, type_) if node else None


def _tell(name: str, peer: str, path: Path, snapshot: Snapshot) -> tuple[Explanation, Steps]:
    what, theirs = "cannot reach", faults_of(peer, snapshot).get(name)
    between = f"in the firewall between {path.here} and {path.there}"
    if path.state == LOSES_LARGE:
        what, now = "lose large packets to", "Small ones arrive, so connections open and then hang."
        last = evolve(_lower_mtu(peer, path.here, path), after=_PERMANENT)
        steps: Steps = (evolve(_lower_mtu(name, path.there, path), then=last),)
    elif path.state == NAT or (theirs and theirs.state == NAT):
        now = f"Host {peer if path.state == NAT else name} seems to be behind NAT."
        steps = Step(VPN), Step(f"open edgek's ports {between}", condition="if there is no NAT")
    elif path.port:
        now = f"Their tunnel's packets (UDP {path.port}) do not arrive."
        steps = Step(f"open UDP {path.port} {between}"), Step(VPN, condition="if there is NAT")
        if path.port != str(TUNNEL_PORT) and encryption.is_public_pair(name, peer, snapshot):
            steps = (*steps, encryption.turn_off(name, peer))
    else:
        now = "Packets with the pods' addresses do not arrive, as when a switch filters them."
        steps = Step(f'set network_encryption = "wireguard" {_RESTART}'), Step(_UNFILTER)
        networks = [_condition(host, "NetworkUnavailable", snapshot) for host in (name, peer)]
        if all(network and network.reason == "NotEncrypted" for network in networks):
            steps = (Step(_UNFILTER),)  # Both ask for WireGuard already, and it does not work.
    services = set()
    for each in snapshot.list(EndpointSlice):
        owner = each.metadata.controller_ref()
        if owner and any(endpoint.node_name in (name, peer) for endpoint in each.endpoints):
            services.add(f"{each.key.namespace}/{owner.name}".removeprefix("default/"))
    if services:
        noun = "Service" if len(services) == 1 else "Services"
        now += f" This affects the {noun} {first_few(sorted(services)[:5], len(services))}."
    happened = f"Pods on {name} {what} pods on {peer}, although the hosts hear each other."
    return Explanation(happened, now), steps


def _lower_mtu(host: str, towards: str, path: Path) -> Step:
    """A tunnel follows the MTU of one route, which spares the traffic with other hosts."""
    verb = ("route", "replace") if path.port else ("link", "set")
    part = "^.* dev [^ ]*" if path.port else "dev [^ ]*"
    found = Expanded(f"$(ip -o route get {shlex.quote(towards)} | grep -o '{part}')")
    return Step("run", Command(("sudo", "ip", *verb, found, "mtu", path.mtu)), host=host)
