"""Real firewalls and real packets: what is reported is blocked, and the printed remedy works."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest
import trio

import edgek
from edgek.api.grant import DOCKER as GRANT
from edgek.api.grant import Grant
from edgek.api.machinery.dualstack import ipv6_of
from edgek.cluster.membership import Peer
from edgek.host.install.grants import docker
from edgek.network.firewalls import firewall
from edgek.network.firewalls.foreign import filter_chains
from edgek.network.nftables.nfnl import Netfilter
from tests.integration.network.dataplane import (
    BOTH,
    CONFIG,
    A,
    Members,
    eventually,
    service,
    slice_,
    staged,
)
from tests.support.network import firewalls
from tests.support.network.netns import Echo, ask, skip_unless_possible, topology

pytestmark = [pytest.mark.long, pytest.mark.netns]

BETWEEN, OUT, DNS = "traffic between pods", "traffic from pods to the outside", "pods' DNS queries"
IPV6, NODE_PORTS, INGRESS = "IPv6 traffic between pods", "NodePorts", "Ingress traffic"
MEMBERS, TO_PODS = "traffic from other edgek hosts", "traffic from this host to pods"
USERS = "remote users of the API"
DOCKER = """
iptables -N DOCKER-USER; iptables -A DOCKER-USER -j RETURN; iptables -P FORWARD DROP
iptables -A FORWARD -j DOCKER-USER
iptables -A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
iptables -A FORWARD -i docker0 ! -o docker0 -j ACCEPT
"""
NFTABLES = """nft -f - <<'END'
table inet filter {
    chain input {
        type filter hook input priority 0; policy drop
        ct state vmap { established : accept, related : accept, invalid : drop }
        iif lo accept
        meta l4proto { icmp, ipv6-icmp } accept
        tcp dport { 22, 80, 443 } accept
    }
    chain forward { type filter hook forward priority 0; policy drop; }
}
END"""
REJECT_AT_THE_END = """
for chain in INPUT FORWARD; do
    iptables -A $chain -m state --state RELATED,ESTABLISHED -j ACCEPT
    iptables -A $chain -j REJECT --reject-with icmp-host-prohibited
done
"""
EVERYTHING = {BETWEEN, OUT, DNS, IPV6, NODE_PORTS, INGRESS, MEMBERS, USERS}
FIREWALLS = {
    "ufw": (firewalls.START["ufw"], EVERYTHING),
    "ufw, denying outgoing": (
        firewalls.START["ufw"] + "ufw default deny outgoing",
        EVERYTHING | {TO_PODS},
    ),
    "ufw, rejecting": (
        firewalls.START["ufw"] + "ufw default reject incoming; ufw default reject routed",
        EVERYTHING,
    ),
    # It accepts whatever was translated: Services and DNS work, pods' own addresses do not.
    "firewalld": (firewalls.START["firewalld"], {BETWEEN, OUT, IPV6, MEMBERS, USERS}),
    "Docker": (DOCKER, {BETWEEN, OUT, NODE_PORTS}),
    "Docker, with IPv6": (
        DOCKER + DOCKER.replace("iptables", "ip6tables"),
        {BETWEEN, OUT, NODE_PORTS, IPV6},
    ),
    "Docker, with a rule of the owner's": (
        DOCKER + "iptables -I DOCKER-USER -j DROP",
        {BETWEEN, OUT, NODE_PORTS},
    ),
    "nftables": (NFTABLES, EVERYTHING),
    "iptables": (REJECT_AT_THE_END, EVERYTHING - {IPV6}),
}


@pytest.fixture(scope="module")
def tree(tmp_path_factory):
    skip_unless_possible()
    return firewalls.unpack(tmp_path_factory.mktemp("firewalls"))


def doctor(host, tmp_path):
    settings = tmp_path / "agent.toml"
    settings.write_text(f'state_dir = "{tmp_path}"\nrun_dir = "{tmp_path}"\n')
    code = "from edgek.cli.host.doctor import doctor; doctor()"
    output = host.sh(f"{sys.executable} -c '{code}' --config {settings} -o json", check=False)
    return [f for f in json.loads(output)["findings"] if f["check"] == "firewall"]


def docker_grant():
    ranges = f"{CONFIG.pod_cidr},fd65:6467:6b::a2a:0/112"
    return docker.script(Grant(type=GRANT, options={docker.RANGES: ranges}))


# The grant without its record, which needs an installation. It sees the test's /etc/ufw.
UFW_GRANT = f"""{sys.executable} - <<'END'
from edgek.procedures.hosts.network_grants import for_ufw
from edgek.config import Config
from edgek.host.install.grants import ufw
ufw.TYPE.apply(for_ufw(Config(node_name="n1"), "", ()), None)
END"""


def runnable(commands):
    """Return printed commands with each grant replaced by what it does."""
    lines = "\n".join(commands.split(" && "))
    lines = lines.replace("sudo edgek host docker", docker_grant())
    return lines.replace("sudo edgek host ufw", UFW_GRANT)


async def failing(s):
    """Send each kind of traffic, and return the kinds that get no answer."""
    client = s.pods["client"]
    tries = [
        (BETWEEN, client, "tcp", A, 8080),
        (IPV6, client, "tcp", ipv6_of(CONFIG.ipv6_prefix, A), 8080),
        (OUT, client, "tcp", "192.0.2.2", 443),
        (DNS, client, "udp", "10.43.0.10", 53),
        (TO_PODS, s.host, "tcp", A, 8080),
        (NODE_PORTS, s.outside, "tcp", "192.0.2.1", 30080),
        (INGRESS, s.outside, "tcp", "192.0.2.1", 80),
        (USERS, s.outside, "tcp", "192.0.2.1", 6443),
        (MEMBERS, s.outside, "tcp", "192.0.2.1", 7373),
        (MEMBERS, s.outside, "tcp", "192.0.2.1", 7946),
        (MEMBERS, s.outside, "udp", "192.0.2.1", 7946),
    ]
    failed = set()

    async def attempt(kind, *how):
        if not (await s.ask(*how, 2.0))[1]:
            failed.add(kind)

    async with trio.open_nursery() as nursery:
        for one in tries:
            nursery.start_soon(attempt, *one)
    return failed


@pytest.mark.parametrize("name", FIREWALLS)
async def test_what_is_reported_is_blocked_and_the_printed_remedy_lets_it_through(
    name, tree, tmp_path
):
    start, blocked = FIREWALLS[name]
    async with staged() as s:
        s.host.sh("ip route add default via 192.0.2.2")
        s.world.put(
            service("web", "10.43.0.7", node_port=30080),
            slice_("web", BOTH),
            service("proxy", "10.43.0.8", node_port=80),
            slice_("proxy", {"10.42.0.1": BOTH[A]}, port=CONFIG.http_port),
        )
        await s.settled()
        s.echo(s.pods["a"], ipv6_of(CONFIG.ipv6_prefix, A), 8080, "a")
        s.echo(s.outside, "192.0.2.2", 443, "world")
        for port in (CONFIG.dns_port, CONFIG.http_port):
            s.echo(s.host, "10.42.0.1", port, "host")
        for port in (6443, 7373, 7946):
            s.echo(s.host, "192.0.2.1", port, "host")
        assert await failing(s) == set()
        assert doctor(s.host, tmp_path) == []

        with firewalls.shell(s.host, tree, tmp_path) as run:
            await trio.to_thread.run_sync(run, start)
            assert await failing(s) == blocked
            findings = doctor(s.host, tmp_path)
            said = " ".join(f["message"] for f in findings)
            assert {kind for kind in EVERYTHING | {TO_PODS} if kind in said} == blocked
            assert f"({name.partition(',')[0]}: " in said

            # The agent names what pods need now; the doctor also what they may need later.
            await s.settled()
            ok, reason, message = s.board.lines["network"]
            assert (ok, reason) == (False, "ForeignFirewall")
            assert s.plane.health.foreign_drops
            for line in message.splitlines():
                fix = line.partition("To fix it, run: ")[2]
                assert (fix == "sudo edgek host docker") == (
                    name in ("Docker", "Docker, with IPv6")
                )
                await trio.to_thread.run_sync(run, runnable(fix))
            later = {MEMBERS, USERS} if name.startswith("ufw") else {INGRESS, MEMBERS, USERS}
            assert await failing(s) == blocked & later
            await eventually(lambda: s.board.lines["network"][0])
            assert s.plane.health.foreign_drops == ()

            for finding in doctor(s.host, tmp_path):
                assert finding["severity"] == "warning"
                await trio.to_thread.run_sync(run, runnable("\n".join(finding["fix"])))
            assert await failing(s) == set()
            assert doctor(s.host, tmp_path) == []


@pytest.mark.parametrize("name", ["ufw", "firewalld"])
def test_the_commands_in_the_manual_leave_no_finding(name, tree, tmp_path):
    page = (Path(edgek.__file__).parent / "docs/network.md").read_text()
    commands = page.partition(f"## {name}\n")[2].split("```")[1].removeprefix("sh\n")
    with topology() as (host, _), firewalls.shell(host, tree, tmp_path) as run:
        run(firewalls.START[name])
        assert doctor(host, tmp_path)
        run(runnable(commands))
        assert doctor(host, tmp_path) == []


async def test_the_owners_ufw_rules_come_first_and_members_need_their_own(tree, tmp_path):
    me = Peer(name="n1", node_id="1" * 16, address="192.0.2.1")
    members = Members(me)
    page = (Path(edgek.__file__).parent / "docs/network.md").read_text()
    closing = page.partition("## ufw\n")[2].split("```")[3].removeprefix("sh\n")

    async def remedy(words):
        await eventually(lambda: words in s.board.lines["network"][2])
        fix = s.board.lines["network"][2].partition("To fix it, run: ")[2]
        await trio.to_thread.run_sync(run, runnable(fix))
        await eventually(lambda: s.board.lines["network"][0])

    async def answers(where, *how):
        return bool((await s.ask(where, *how, 1.0))[1])

    async with staged(members=members) as s:
        s.host.sh("ip route add default via 192.0.2.2")
        s.outside.sh("ip route add 10.42.0.0/15 via 192.0.2.1")
        s.world.put(service("web", "10.43.0.7", node_port=30080), slice_("web", BOTH))
        s.echo(s.host, "10.42.0.1", CONFIG.dns_port, "host")
        with firewalls.shell(s.host, tree, tmp_path) as run:
            start = f"{firewalls.START['ufw']}\n{UFW_GRANT}\nufw deny from 10.0.0.0/8"
            await trio.to_thread.run_sync(run, start)
            assert not await answers(s.pods["client"], "udp", "10.43.0.10", 53)
            await remedy("prepend")
            assert await answers(s.pods["client"], "udp", "10.43.0.10", 53)
            assert await answers(s.outside, "tcp", "192.0.2.1", 30080)
            assert not await answers(s.outside, "tcp", "10.43.0.7", 80)
            assert not await answers(s.outside, "tcp", A, 8080)

            members.show(me, Peer(name="n2", node_id="2" * 16, address="192.0.2.2"))
            await remedy("route allow from 192.0.2.2 to 10.42.0.0/16")
            assert await answers(s.outside, "tcp", A, 8080)

            closing = closing.replace("port 80", "port 8080")
            undo = "ufw route delete allow from 192.0.2.2 to 10.42.0.0/16"
            await trio.to_thread.run_sync(run, f"{undo}\n{closing}")
            assert not await answers(s.outside, "tcp", "192.0.2.1", 30080)
            assert await answers(s.pods["client"], "tcp", A, 8080)


def test_dockers_policy_is_found_in_iptables_legacy_until_the_grant_opens_it(tmp_path):
    skip_unless_possible()
    if not Path("/proc/net/ip6_tables_names").exists():
        pytest.skip("the kernel has no iptables-legacy loaded")
    with topology() as (host, _):

        def run(script, program):
            path = tmp_path / "script"
            path.write_text(script.replace("tables", program))
            host.sh(f"sh -e {path}")

        host.sh("ip link add docker0 type bridge")
        run(DOCKER.replace("DROP", "ACCEPT"), "tables-legacy")
        assert doctor(host, tmp_path) == []
        run("iptables -P FORWARD DROP", "tables-legacy")
        run(DOCKER.replace("iptables", "ip6tables"), "tables-legacy")
        found = doctor(host, tmp_path)[0]
        assert found["fix"] == ["sudo edgek host docker"]
        assert BETWEEN in found["message"]
        assert IPV6 in found["message"]
        with host.entered():
            script = docker_grant()
        for _ in range(2):
            run(script, "tables")
        assert doctor(host, tmp_path) == []
        assert host.sh("iptables-legacy -S FORWARD").count(docker.CHAIN) == 1


async def test_the_agent_names_closed_member_ports_once_there_is_another_member():
    me = Peer(name="n1", node_id="1" * 16, address="192.0.2.1")
    members = Members(me)
    async with staged(members=members) as s:
        s.host.sh("iptables-nft -A INPUT -p tcp --dport 7373 -j DROP")
        await trio.testing.wait_all_tasks_blocked()
        await s.settled()
        assert s.board.lines["network"][0]
        members.show(me, Peer(name="n2", node_id="2" * 16, address="192.0.2.2"))
        await eventually(lambda: "--dport 7373 -j ACCEPT" in s.board.lines["network"][2])
        members.show(me)
        await eventually(lambda: s.board.lines["network"][0])


def nft(*rules, policy="drop", table=""):
    chain = f"chain i {{ type filter hook input priority 0; policy {policy}; {'; '.join(rules)}; }}"
    return f"nft 'table inet t {{ {table} chain other {{ tcp dport 7946 accept; }}; {chain}; }}'"


def iptables(*rules):
    return "sh -ec '" + "; ".join(f"iptables-nft -A INPUT {rule}" for rule in rules) + "'"


@pytest.mark.parametrize(
    "rules",
    [
        nft("tcp dport 7373 accept"),
        nft("tcp dport != 7373 accept"),
        nft("tcp dport 7000-7400 accept"),
        nft("tcp dport != 7000-7400 accept"),
        nft("tcp dport { 22, 7900-8000 } accept"),
        nft("tcp dport != { 22, 7373 } accept"),
        nft("ip saddr 192.0.2.0/25 tcp dport 7373 accept", "ip saddr 10.0.0.0/8 accept"),
        nft("ip saddr . tcp dport { 192.0.2.2 . 7373 } accept"),
        nft("ip saddr . tcp dport { 192.0.2.0/24 . 7900-8000 } accept"),
        nft("tcp dport vmap { 7373 : drop, * : accept }"),
        nft("tcp dport vmap { 7373 : accept, 7946 : return }"),
        nft("jump other", "tcp dport 7373 accept"),
        nft("goto other", "accept"),
        nft('iifname "up*" tcp dport 7373 accept', 'iifname { "lo", "eth0" } accept'),
        nft("iif up0 tcp dport 7946 reject", policy="accept"),
        nft("ct state new tcp flags syn tcp dport 7373 counter drop", policy="accept"),
        nft("meta nfproto ipv6 accept", "ip protocol udp accept"),
        nft("limit rate 1000/second tcp dport 7373 accept"),
        nft("drop", table="flags dormant;"),
        iptables("-p tcp -m multiport --dports 22,7300:7400 -j ACCEPT", "-j DROP"),
        iptables("-p tcp -m multiport ! --dports 22,7373 -j ACCEPT", "-j REJECT"),
        iptables("-m conntrack ! --ctstate NEW -j ACCEPT", "-p tcp --dport 7946 -j DROP"),
        iptables("-m addrtype --dst-type BROADCAST -j ACCEPT", "-p tcp --dport 7373 -j DROP"),
        iptables("-m mark --mark 4 -j ACCEPT", "-m comment --comment no -j DROP"),
    ],
)
def test_the_verdict_is_the_kernels(rules):
    skip_unless_possible()
    with topology() as (host, outside), host.entered():
        host.sh(rules)
        flows = firewall.flows(CONFIG, firewall.read_routes(), ipv6=False, peers=["192.0.2.2"])
        netfilter = Netfilter()
        blocks = firewall.read_blocks(netfilter, filter_chains(netfilter), flows)
        netfilter.close()
        blocked = {b.flow.packet.port for b in blocks if b.flow.packet.protocol == 6}
        for port in (7373, 7946):
            with Echo(host, "192.0.2.1", port, "host"):
                wait_s = 0.2 if port in blocked else 5.0
                answered = ask(outside, "tcp", "192.0.2.1", port, wait_s)[0] == "host"
            assert answered != (port in blocked), port
