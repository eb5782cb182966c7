"""Keeps the pod and Service ranges from cutting this host off its own networks. Pure.

Where the host has an address inside a range, that network wins: edgek has no route or address in
it, and its rules spare it. A network that merely surrounds a range, such as 10.0.0.0/8, does not
win, because the host reaches the rest of it and no pod could run otherwise.

A network that wins makes the node Unsettled, and NotReady if it overlaps the host's own pod block.
If it overlaps another part of the pod range, its clients reach only this host's pods through a
NodePort.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from ipaddress import IPv4Interface, IPv4Network
from typing import NamedTuple
from zlib import crc32

from attrs import evolve

from edgek.config import Config
from edgek.host.facts.ranges import DEFAULTS
from edgek.network.addresses.blocks import address_spans, clip
from edgek.network.nftables.expressions import Compare, Masquerade, Meta, Program, Rule, Step
from edgek.network.nftables.headers import families

_SPARE_RANGES = (
    *(f"10.{n}.0.0/16" for n in range(44, 50)),
    *(f"172.{n}.0.0/16" for n in range(24, 32)),
)
(_IPV4,) = families(b"")
_TO_SERVICE = ("dispatch", "to a service address")
# The rules that would take a LAN's address for the cluster's, and which address they look at.
SPARING = {
    _TO_SERVICE: _IPV4.target,
    ("filter-output", "no such service"): _IPV4.target,
    ("filter-forward", "no such service"): _IPV4.target,
    ("filter-input", "pod elsewhere, not encrypted"): _IPV4.source,
    ("senders", "pod beyond a public network, not encrypted"): _IPV4.source,
}


class Lan(NamedTuple):
    """An address of a device that is up and not edgek's."""

    device: str
    device_index: int
    address: IPv4Interface


class Overlap(NamedTuple):
    lan: Lan
    setting: str
    cidr: IPv4Network

    @property
    def wins(self) -> bool:
        return self.lan.address.ip in self.cidr

    @property
    def shared(self) -> IPv4Network:
        return max(self.lan.address.network, self.cidr, key=lambda network: network.prefixlen)

    def __str__(self) -> str:
        what = "pods" if self.setting == "pod_cidr" else "Services"
        lost = what if self.wins else "the machines of that network"
        return (
            f"The network {self.lan.address.network} on {self.lan.device} overlaps {self.setting} "
            f"{self.cidr}, so this host cannot reach {lost} in {self.shared}. Give that network "
            f"other addresses, or restore a backup into a new cluster with another {self.setting}."
        )


def overlaps(config: Config, lans: Sequence[Lan]) -> tuple[Overlap, ...]:
    cidrs = {name: IPv4Network(getattr(config, name)) for name in DEFAULTS}
    return tuple(
        Overlap(lan, name, cidr)
        for name, cidr in cidrs.items()
        for lan in lans
        if cidr.overlaps(lan.address.network)
    )


def covers(networks: Iterable[IPv4Network], block: str) -> bool:
    """Whether the block or address lies wholly in one of the networks."""
    return ":" not in block and any(IPv4Network(block).subnet_of(n) for n in networks)


def choose(config: Config, lans: Sequence[Lan]) -> dict[str, str]:
    """A new cluster's replacements for the ranges that overlap and that no setting states.

    Each is the first free spare range. A stated `dns_ip` keeps the Service range too."""
    used = [lan.address.network for lan in lans]
    used += [IPv4Network(getattr(config, name)) for name in DEFAULTS]
    pool = address_spans(config.lb_pool)
    free = (
        str(cidr)
        for cidr in map(IPv4Network, _SPARE_RANGES)
        if not any(map(cidr.overlaps, used)) and not clip(pool, int(cidr[0]), int(cidr[-1]) + 1)
    )
    names = {overlap.setting for overlap in overlaps(config, lans)} & {*config.open_ranges}
    if config.dns_ip:  # It is an address of the Service range.
        names.discard("service_cidr")
    return dict(zip(sorted(names), free, strict=False))


def spare(program: Program, networks: Sequence[IPv4Network]) -> Program:
    """The ruleset that leaves these networks alone. Pods still reach the Services in them."""
    if not networks:
        return program

    def outside(at: int) -> tuple[Step, ...]:
        return tuple(step for n in networks for step in _IPV4.within(at, n, negate=True))

    def rules(chain: str, usual: Iterable[Rule]) -> Iterator[Rule]:
        for rule in usual:
            at = SPARING.get((chain, rule.why))
            yield rule if at is None else evolve(rule, steps=(*outside(at), *rule.steps))
            if (chain, rule.why) == _TO_SERVICE:
                from_pod = (Meta("iifname", 0), Compare(0, b"ek"))
                yield Rule("pod to a service address", (*from_pod, *rule.steps))
        if chain == "postrouting" and program.pods is not None:
            pod = (*_IPV4.within(_IPV4.source, program.pods), *outside(_IPV4.source))
            for network in networks:
                to_lan = _IPV4.within(_IPV4.target, network)
                yield Rule("pod to the LAN", (*pod, *to_lan, Masquerade()))

    chains = tuple(evolve(c, rules=tuple(rules(c.name, c.rules))) for c in program.chains)
    digest = crc32(" ".join(map(str, networks)).encode())
    return evolve(program, marker=f"{program.marker} lan {digest:08x}", chains=chains)
