"""The choice between WireGuard and clear packets, through upgrades, restarts and late reports.

The decisions and the route plans are the real ones. A host reads its peers' reports and keys
with a random delay, and a power cut can bring back a report of its own that it had replaced.
"""

from collections import deque
from ipaddress import IPv4Interface
from itertools import combinations, permutations
from random import Random

import pytest

from edgek.api.cluster import Member, MemberSpec, WireGuard
from edgek.api.kinds.node import Node, NodeStatus
from edgek.api.meta import Condition, ObjectMeta
from edgek.config import Encryption
from edgek.network import encryption, route_plan
from edgek.network.route_plan import How, Interface, Neighbour, Offer
from tests.simulation.seeds import seeds

# Each network, and whether it is public. The two of 11.1 overlap, so only one host sees a segment.
NETWORKS = {
    "192.168.1.{}/24": False,
    "10.7.0.{}/24": False,
    "100.64.0.{}/32": False,
    "11.1.0.{}/16": True,
    "11.1.1.{}/24": True,
    "11.2.0.{}/32": True,
}
CLEAR = (How.DIRECT, How.TUNNEL)


class Host:
    def __init__(self, rng, number, *, is_released):
        network = rng.choice(sorted(NETWORKS))
        self.name, self.block = f"n{number}", f"10.42.{number}.0/24"
        self.link, self.is_public = IPv4Interface(network.format(number)), NETWORKS[network]
        self.own = self.address = str(self.link.ip)
        if network.startswith("192.") and rng.random() < 0.3:  # Only its peers see that address.
            self.address, self.is_public = f"11.3.0.{number}", True
        self.is_released = self.was_released = is_released
        self.mode = Encryption.OFF if is_released else rng.choice(MODES)
        self.has_module, self.is_open = rng.random() < 0.85, rng.random() < 0.7
        self.facts = self.flushed = {} if is_released else None
        self.offer, self.handshakes, self.plan = None, set(), route_plan.RoutePlan()
        self.heard, self.inbox = {}, {}  # by the peer's name

    def how(self, other):
        return next((r.how for r in self.plan.routes if r.block == other.block), None)

    def accepts_clear(self, other):
        return other.block not in self.plan.encrypted_only or other.address in self.plan.ends


MODES = (Encryption.AUTO, Encryption.AUTO, Encryption.AUTO, Encryption.WIREGUARD)


def report_in(facts):
    if facts is None:
        return encryption.report_of(Node(metadata=ObjectMeta(name="new")))
    condition = Condition(type="NetworkUnavailable", status="False", facts=facts)
    status = NodeStatus(conditions=(condition,))
    return encryption.report_of(Node(metadata=ObjectMeta(name="any"), status=status))


def finds_public(one, other):
    """Whether `one` can tell by itself that a public network lies between the two."""
    is_near = IPv4Interface(other.address).ip in one.link.network
    return not is_near and (other.is_public or one.own.startswith("11."))


class Site:
    def __init__(self, seed):
        self.rng, self.hosts = Random(seed), []
        self.shaken = set()  # the pairs that have ever had a handshake
        for _ in range(self.rng.randint(0, 4)):
            self.add(is_released=True)

    def add(self, *, is_released=False):
        new = Host(self.rng, len(self.hosts) + 1, is_released=is_released)
        for host in self.hosts:
            host.heard[new.name], host.inbox[new.name] = (new.facts, None), deque()
            new.heard[host.name], new.inbox[host.name] = (host.facts, host.offer), deque()
        self.hosts.append(new)
        for host in self.hosts:
            self.start(host) if host is new else self.keep(host)

    def others(self, host):
        return [other for other in self.hosts if other is not host]

    def start(self, host):
        offers = {name: offer for name, (_, offer) in host.heard.items()} | {host.name: host.offer}
        members = [
            Member(metadata=ObjectMeta(name=name), spec=MemberSpec(wireguard=offer and WireGuard()))
            for name, offer in offers.items()
        ]
        host.report = encryption.at_start(host.name, host.mode, report_in(host.facts), members)
        self.keep(host)

    def keep(self, host):
        """One pass of the route reconciler."""
        reports = {name: report_in(facts) for name, (facts, _) in host.heard.items()}
        peers = [
            Neighbour(it.name, it.block, it.address, True, host.heard[it.name][1], it.own)
            for it in self.others(host)
        ]
        links = (Interface(2, str(host.link)),) if host.link.network.prefixlen < 32 else ()
        report, around = encryption.decide(
            host.name,
            host.report,
            peers,
            reports,
            own_address=host.own,
            interfaces=links,
            handshakes=host.handshakes,
        )
        is_needed = encryption.needs_device(host.mode, around)
        failure = "no module" if is_needed and not host.has_module else ""
        host.offer = Offer(host.name, 51871) if is_needed and not failure else None
        host.report = encryption.with_problems(report, around, reports, failure)
        host.facts = {} if host.is_released else host.report.facts()
        host.plan = route_plan.plan(
            around,
            own_block=host.block,
            own_address=host.own,
            interfaces=links,
            pod_cidr="10.42.0.0/16",
            encryption=host.mode,
            own_key=host.offer.key if host.offer else "",
        )
        for other in self.others(host):
            if list(other.inbox[host.name])[-1:] != [(host.facts, host.offer)]:
                other.inbox[host.name].append((host.facts, host.offer))

    def deliver(self, host, other):
        queue = host.inbox[other.name]
        while queue:
            news = queue.popleft()
            if news != host.heard[other.name]:
                host.heard[other.name] = news
                self.keep(host)
                return

    def shake_hands(self, one, other):
        """Only a keepalive causes one, and either end may notice it much later."""
        ends = [
            next((peer for peer in a.plan.wg_peers if peer.key == b.name), None)
            for a, b in ((one, other), (other, one))
        ]
        if all(ends) and any(end.keepalive_s for end in ends) and one.is_open and other.is_open:
            one.handshakes.add(other.name)
            other.handshakes.add(one.name)
            self.shaken.add(frozenset((one, other)))

    def step(self):
        rng, chance = self.rng, self.rng.random()
        if len(self.hosts) < 2 or (chance < 0.02 and len(self.hosts) < 6):
            return self.add()
        host, other = rng.sample(self.hosts, 2)
        if chance < 0.06 and host.is_released:
            host.is_released, host.mode = False, Encryption.AUTO
            self.start(host)
        elif chance < 0.10:
            self.start(host)
        elif chance < 0.13:  # a power cut
            host.facts, host.handshakes = host.flushed, set()
            self.start(host)
        elif chance < 0.25:
            host.flushed = host.facts
        elif chance < 0.40:
            self.shake_hands(host, other)
        elif chance < 0.50:
            self.keep(host)
        else:
            self.deliver(host, other)
        return None

    def rest(self):
        for _ in range(6):
            for host, other in permutations(self.hosts, 2):
                while host.inbox[other.name]:
                    self.deliver(host, other)
                self.shake_hands(host, other)
            for host in self.hosts:
                self.keep(host)

    def check_each_step(self):
        for host, other in permutations(self.hosts, 2):
            if host.is_released or not finds_public(host, other):
                continue
            if not host.was_released:
                assert host.how(other) not in CLEAR
                assert not host.accepts_clear(other) or {host, other} in self.shaken
            elif host.how(other) in CLEAR:
                assert other.name in host.report.in_clear
            if host.was_released and other.was_released and {host, other} not in self.shaken:
                assert host.how(other) is How.TUNNEL, "an upgrade must not cut a pair off"
                assert other.address in host.plan.ends

    def check_at_rest(self):
        for one, other in combinations(self.hosts, 2):
            hows = {one.how(other), other.how(one)}
            is_told = other.name in one.report.in_clear | one.report.cut_off
            is_told |= one.name in other.report.in_clear | other.report.cut_off
            ends = [(a, b) for a, b in ((one, other), (other, one)) if not a.is_released]
            if not any(finds_public(a, b) for a, b in ends):
                assert not is_told
                assert hows <= set(CLEAR) or hows == {How.ENCRYPTED}
                if one.mode is other.mode is Encryption.AUTO:
                    assert hows <= set(CLEAR)
            elif one.was_released and other.was_released and {one, other} not in self.shaken:
                assert hows <= set(CLEAR)
                assert is_told
                assert not all(h.offer and h.is_open for h in (one, other))
            else:
                is_possible = all(h.has_module and not h.is_released for h in (one, other))
                assert is_told != is_possible
                for a, b in ends:
                    assert a.how(b) is (How.ENCRYPTED if is_possible else How.UNREACHABLE)
                    assert not a.accepts_clear(b)
        for host in self.hosts:
            pairs = [(host, it) for it in self.others(host)]
            is_private = not any(finds_public(a, b) or finds_public(b, a) for a, b in pairs)
            assert not (is_private and host.mode is Encryption.AUTO and host.offer)


@pytest.mark.parametrize("seed", seeds(200))
def test_both_ends_agree_and_only_an_upgraded_pair_stays_clear_for_a_while(seed):
    site = Site(seed)
    for _ in range(3):
        for _ in range(60):
            site.step()
            site.check_each_step()
        site.rest()
        site.check_at_rest()
