"""Tells that pods' packets should be encrypted between two hosts and are not."""

from __future__ import annotations

from edgek.api.kinds.node import Node
from edgek.api.remedies.steps import Step, Steps, edgek
from edgek.cluster.cache.snapshot import Snapshot
from edgek.config import Encryption
from edgek.controllers.settled import AWAITS_UPGRADE, UNSETTLED, Explanation, Verdict
from edgek.network.encryption import EncryptionReport, report_of

_RESTART = "and restart the agent there"


def turn_off(one: str, other: str) -> Step:
    hosts = " and ".join(sorted((one, other)))
    return Step(
        f'set network_encryption = "off" in agent.toml on {hosts}, and restart their agents',
        condition="if you trust the network between them",
        is_choice=True,
    )


def is_public_pair(one: str, other: str, snapshot: Snapshot) -> bool:
    return other in _report(one, snapshot).public or one in _report(other, snapshot).public


def verdict(name: str, snapshot: Snapshot) -> Verdict | None:
    """Return the verdict for this Node's first such peer. Those without a tunnel come first."""
    own = _report(name, snapshot)
    for peer in (*sorted(own.cut_off), *sorted(own.in_clear)):
        if peer in snapshot.presence.away:
            continue
        told, steps = tell(name, peer, snapshot)
        reason = f"{told.happened[0].lower()}{told.happened[1:]} {told.now[:-1]}"
        topic = f"encryption {' '.join(sorted((name, peer)))}"
        if peer in own.in_clear and not own.failure and not _report(peer, snapshot).mode:
            topic = AWAITS_UPGRADE
        return Verdict(UNSETTLED, reason, remedy=steps, told=told, topic=topic)
    return None


def why_no_tunnel(name: str, peer: str, snapshot: Snapshot) -> tuple[Explanation, Steps] | None:
    for one, other in ((name, peer), (peer, name)):
        if other in _report(one, snapshot).cut_off:
            return tell(one, other, snapshot)
    return None


def tell(name: str, peer: str, snapshot: Snapshot) -> tuple[Explanation, Steps]:
    own, theirs = _report(name, snapshot), _report(peer, snapshot)
    ports = " and ".join(sorted({own.port, theirs.port} - {""}))
    allow = Step(f"let UDP {ports} pass between {name} and {peer}, in each firewall and router")
    if own.failure or theirs.failure:
        host, failure = (name, own.failure) if own.failure else (peer, theirs.failure)
        cause = f"host {host} cannot use it: {failure}"
        step = Step(f"correct that on host {host}, {_RESTART}", then=allow)
    elif theirs.mode == Encryption.OFF.value:
        cause = f"host {peer} has turned it off"
        step = Step(f"remove network_encryption from agent.toml on {peer}, {_RESTART}", then=allow)
    elif not theirs.mode:
        cause = f"host {peer} has an older edgek"
        step = Step(f"upgrade {peer} with", edgek("node", "upgrade"), then=allow)
    else:
        cause, step = "no handshake has succeeded yet", allow
    happened = f"Pods on {name} and {peer} talk unencrypted across a public network."
    if peer in own.cut_off:
        happened = f"Pods on {name} have no tunnel to pods on {peer} across a public network."
    now = f"They need WireGuard (UDP {ports}), and {cause}."
    return Explanation(happened, now), (step, turn_off(name, peer))


def _report(name: str, snapshot: Snapshot) -> EncryptionReport:
    return report_of(snapshot.get(Node, "", name))
