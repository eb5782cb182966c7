"""A program behind a VPN container sends nothing past the tunnel.

The clients are wireguard-go and OpenVPN, without firewalls of their own. The internet and the LAN
are a network namespace of the rig, which runs their servers and counts what arrives by which way.
"""

from __future__ import annotations

import base64
import re
import shlex
import shutil
import subprocess
import time
from pathlib import Path

import pytest

from tests.installed.harness import environments
from tests.installed.harness.host import AS_EDGEK, PATIENCE_S, Host
from tests.support.polling import until

pytestmark = pytest.mark.long

HOST, SERVER, TARGET, VISITOR = (f"198.51.100.{n}" for n in (1, 2, 3, 4))
LAN = "192.168.77.2"
PROGRAMS = ("wg", "wireguard-go", "openvpn", "dnsmasq")
LIBRARIES = "env LD_LIBRARY_PATH=/var/image/usr/lib"
IN_WORLD = "ip netns exec world"
COUNTED = {
    "tunnelled": f"iifname wg1 ip daddr {TARGET} udp dport 9",
    "leaked": f"iifname eth0 ip daddr {TARGET} th dport 9",
    "dns": "iifname eth0 udp dport 53",
    "lan": f"iifname eth0 ip daddr {LAN} udp dport 9",
    "by_openvpn": f"iifname tun1 ip daddr {TARGET} udp dport 11",
    "past_openvpn": f"iifname eth0 ip daddr {TARGET} udp dport 11",
    "split": f"iifname eth0 ip daddr {TARGET} udp dport 10",
}
RULES = "".join(f"{match} counter comment {name}; " for name, match in COUNTED.items())
WORLD_UP = f"""#!/bin/sh -e
ip netns add world
ip link add wan0 type veth peer name eth0 netns world
ip addr add {HOST}/24 dev wan0; ip addr add 192.168.77.1/24 dev wan0
ip link set wan0 up; ip -n world link set eth0 up; ip -n world link set lo up
{IN_WORLD} nft 'table ip t {{ chain c {{ type filter hook prerouting priority 0; {RULES} }}; }}'
for address in {SERVER} {TARGET} {VISITOR} {LAN}; do ip -n world addr add $address/24 dev eth0; done
{IN_WORLD} /var/image/bin/wireguard-go wg1
{IN_WORLD} /var/image/bin/wg set wg1 listen-port 51820 private-key /var/image/server \\
  peer $(cat /var/image/client.pub) allowed-ips 10.9.0.2/32
ip -n world addr add 10.9.0.1/24 dev wg1; ip -n world link set wg1 up
"""
# The name servers of the host, the LAN and the VPN.
NAME_SERVERS = (VISITOR, LAN, "10.8.0.1")
CIPHER = "--secret /var/image/static.key --cipher AES-256-CBC --disable-dco"
OPENVPN_UP = f"""
{IN_WORLD} {LIBRARIES} /var/image/bin/openvpn --daemon --dev tun1 --local {SERVER} {CIPHER} \\
  --ifconfig 10.8.0.1 10.8.0.2 --float
until ip -n world address | grep 10.8.0.1; do sleep 0.2; done
serve() {{
  {IN_WORLD} {LIBRARIES} /var/image/bin/dnsmasq -C /dev/null -R -z -a $1 -u root \\
    -A /example.test/{TARGET} --local=/example.test/ \\
    -x /run/dns-$1.pid --log-queries --log-facility /run/dns-$1.log
}}
for server in {" ".join(NAME_SERVERS)}; do serve $server; done
rm -f /etc/resolv.conf; echo nameserver {VISITOR} > /etc/resolv.conf
"""
UNIT = """[Unit]
Before=edgek.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -e /var/world.sh
[Install]
WantedBy=multi-user.target
"""
IMAGE = f"""
cd /var/image; mkdir -p tmp var/run; cp /usr/bin/busybox /usr/bin/bash bin
cp --parents $(ldd bin/bash bin/wg bin/wireguard-go | grep -o '/lib[^ ]*' | sort -u) .
chroot . /bin/busybox --install -s /bin
for who in client server; do bin/wg genkey | tee $who | bin/wg pubkey > $who.pub; done
{LIBRARIES} bin/openvpn --genkey secret static.key
tar -c . | (cd /; {AS_EDGEK} podman import - localhost/box:1)
"""
CLIENT = f"""
    image: localhost/box:1
    restart: unless-stopped
    init: true
    cap_add: [NET_ADMIN]
    devices: [/dev/net/tun]
    command:
      - sh
      - -c
      - |
        rules=$$(ip rule | grep -c 199)
        echo found $$rules rules and $$(grep -c 127.0.0.1 /etc/resolv.conf) resolvers
        wireguard-go -f wg0 > /dev/null 2>&1 &
        sleep 3
        wg set wg0 private-key /client peer $$(cat /server.pub) endpoint {SERVER}:51820 \\
          allowed-ips 0.0.0.0/0
        ip addr add 10.9.0.2/24 dev wg0; ip link set wg0 up
        for to in $$ROUTES; do ip route add $$to dev wg0 table 199; done
        for to in {SERVER} {VISITOR} {LAN}; do ip rule add to $$to table 254 pref 98; done
        ip rule add table 199 pref 99
        echo nameserver 127.0.0.1 > /etc/resolv.conf
        touch /tmp/up; while [ -e /tmp/up -a -e /proc/$$! ]; do sleep 0.2; done; exit 1"""
PROJECT = f"""
services:
  tunnel:{CLIENT}
    environment: {{ROUTES: default}}
    ports: ["8101:8080"]
  fetcher:
    image: localhost/box:1
    restart: unless-stopped
    network_mode: service:tunnel
    command:
      - bash
      - -c
      - |
        trap 'sleep 2; echo devices at the end: $$(ip -o link | grep -c eth0); exit' TERM
        cat /etc/resolv.conf; echo hello > /tmp/on; httpd -p 8080 -h /tmp
        while [ -e /tmp/on ]; do
          for to in {TARGET}/9 {LAN}/9 {LAN}/53; do echo > /dev/udp/$$to; done
          usleep 1000
        done 2> /dev/null
"""
SPLIT = f"""
services:
  tunnel:{CLIENT}
    environment: {{ROUTES: 10.20.0.0/16}}
    healthcheck: {{test: "test -e /tmp/up", interval: 1s, retries: 30}}
  app:
    image: localhost/box:1
    init: true
    network_mode: service:tunnel
    command: [bash, -c, "while sleep 0.1; do echo > /dev/udp/{TARGET}/10; done"]
"""
SHOWS = f"""
services:
  vpn:
    image: localhost/box:1
    restart: unless-stopped
    cap_add: [NET_ADMIN]
    devices: ["/dev/net/tun:/dev/net/tun"]
    ports: ["8989:8989"]
    %s
    command: >
      openvpn --dev tun --remote {SERVER} --nobind {CIPHER.replace("/var/image", "")}
      --ifconfig 10.8.0.2 10.8.0.1 --redirect-gateway def1
      --route 192.168.77.0 255.255.255.0 net_gateway
  sonarr:
    image: localhost/box:1
    init: true
    network_mode: service:vpn
    depends_on: [vpn]
    command:
      - bash
      - -c
      - echo shows > /tmp/on; httpd -p 8989 -h /tmp;
        while usleep 10000; do echo > /dev/udp/{TARGET}/11; done 2> /dev/null
  db:
    image: localhost/box:1
    init: true
    command: [sh, -c, "echo rows > /tmp/on; httpd -f -h /tmp"]
"""
IN_SONARR = "edgek exec -n shows deploy/vpn -c sonarr --"


def arrived(host: Host, counter: str) -> int:
    rules = host.run(f"{IN_WORLD} nft list table ip t")
    return int(re.search(f'packets ([0-9]+) bytes [0-9]+ comment "{counter}"', rules)[1])


def assert_more_arrive(host: Host, counter: str) -> None:
    before = arrived(host, counter)
    until(
        lambda: arrived(host, counter) > before + 20, f"packets that count as {counter}", PATIENCE_S
    )


def logs(host: Host, service: str, flags: str = "") -> str:
    return host.attempt(f"edgek logs -n media deploy/tunnel -c {service} {flags}").stdout


def fetcher_run(host: Host) -> str:
    (pod,) = host.get("pods -n media")["items"]
    statuses = {status["name"]: status for status in pod["status"]["containerStatuses"]}
    fetcher = statuses["fetcher"]
    return f"{fetcher['restartCount']} {fetcher['state']}" if fetcher["ready"] else ""


def assert_all_is_tunnelled(host: Host, earlier_fetcher: str = "") -> None:
    until(
        lambda: fetcher_run(host) not in ("", earlier_fetcher),
        "a new run of the fetcher",
        PATIENCE_S,
    )
    assert_more_arrive(host, "tunnelled")
    assert_more_arrive(host, "lan")
    assert (arrived(host, "leaked"), arrived(host, "dns")) == (0, 0)
    *earlier, last = logs(host, "fetcher").splitlines()  # It has one log for all its runs.
    assert {last, *(line for line in earlier if "devices" not in line)} == {"nameserver 127.0.0.1"}
    assert logs(host, "tunnel").startswith("found 0 rules and 0 resolvers\n")


def copy(host: Host, path: str, folder: str) -> None:
    name = Path(path).name
    script = f"mkdir -p {folder}; cd {folder}; base64 -d > {name}; chmod +x {name}"
    host.run(script, base64.b64encode(Path(path).read_bytes()).decode())


@pytest.fixture(scope="module")
def host(boot):
    programs = {name: shutil.which(name) for name in PROGRAMS}
    if not all(programs.values()):
        pytest.skip("needs wireguard-go, wireguard-tools, openvpn and dnsmasq")
    host = boot("vpn")
    for path in programs.values():
        copy(host, path, "/var/image/bin")
    linked = subprocess.check_output(["ldd", programs["openvpn"], programs["dnsmasq"]], text=True)
    for path in set(re.findall(r"=> (/\S+)", linked)):
        if not re.search(r"/lib(c|m|resolv)\.so", path):  # The rig has its own C library.
            copy(host, path, "/var/image/usr/lib")
    environments.install(host)
    host.run(f"edgek host device /dev/net/tun; {IMAGE}")
    host.run("cat > /var/world.sh", WORLD_UP)
    host.run("cat > /etc/systemd/system/world.service; systemctl enable --now world", UNIT)
    host.run("mkdir -p /srv/media; cat > /srv/media/compose.yaml", PROJECT)
    host.run("edgek apply -f /srv/media/compose.yaml --wait")
    return host


def test_at_the_first_start(host):
    assert_all_is_tunnelled(host)


def test_a_visitor_of_a_published_port_gets_an_answer(host):
    fetch = f"{IN_WORLD} curl -sS -m 10 --interface {VISITOR} http://{HOST}:8101/on"
    assert host.run(fetch) == "hello\n"


def test_when_the_client_is_killed_while_the_agent_is_down(host):
    earlier = fetcher_run(host)
    (pid,) = host.run("pgrep -xf 'wireguard-go -f wg0'").split()
    host.run(f"systemctl stop edgek; kill -9 {pid}")
    try:
        until(lambda: not host.exists(f"/proc/{pid}"), "the client's end", PATIENCE_S)
        time.sleep(2)
        assert_more_arrive(host, "lan")  # The program still sends, and the pod is connected.
        assert (arrived(host, "leaked"), arrived(host, "dns")) == (0, 0)
    finally:
        host.run("systemctl start edgek")
    host.settle()
    assert_all_is_tunnelled(host, earlier)


def test_when_the_program_restarts_after_the_agent(host):
    earlier = fetcher_run(host)
    host.run("systemctl restart edgek")
    host.settle()
    host.run("edgek exec -n media deploy/tunnel -c fetcher -- rm /tmp/on")
    assert_all_is_tunnelled(host, earlier)


def test_when_the_client_restarts(host):
    earlier = fetcher_run(host)
    host.attempt("edgek exec -n media deploy/tunnel -c tunnel -- rm /tmp/up")
    assert_all_is_tunnelled(host, earlier)
    assert "devices at the end: 0" in logs(host, "fetcher", "--previous")


def test_after_a_power_cut(host):
    earlier = fetcher_run(host)
    host.sync()
    host.cut_power_and_boot()
    host.settle()
    assert_all_is_tunnelled(host, earlier)


def test_up_starts_both_again_after_the_client_was_killed(host):
    host.run("cd /srv/media; timeout 100 edgek compose restart tunnel; edgek compose kill tunnel")
    until(lambda: not fetcher_run(host), "the fetcher's stop", PATIENCE_S)
    until(lambda: "Unsettled" in host.attempt("edgek status").stdout, "the verdict", PATIENCE_S)
    host.run("cd /srv/media; timeout 100 edgek compose up -d --wait")
    assert_all_is_tunnelled(host)


def test_a_program_behind_a_split_tunnel_uses_the_ordinary_way(host):
    host.run("cd /srv/media; timeout 100 edgek compose stop")  # The two have one key.
    host.run("mkdir -p /srv/office; cat > /srv/office/compose.yaml", SPLIT)
    host.run("edgek apply -f /srv/office/compose.yaml --wait")
    assert_more_arrive(host, "split")


@pytest.fixture(scope="module")
def provider(host):
    host.run("cat > /var/provider.sh", OPENVPN_UP)
    host.run("systemd-run -p Type=oneshot -p TimeoutSec=20 -r sh -e /var/provider.sh")


def start_shows(host: Host, dns: str) -> None:
    host.run("mkdir -p /srv/shows; cat > /srv/shows/compose.yaml", SHOWS % dns)
    host.run("edgek apply -f /srv/shows/compose.yaml --wait")
    assert_more_arrive(host, "by_openvpn")
    assert arrived(host, "past_openvpn") == 0


def dns_warnings(host: Host) -> list[str]:
    (pod,) = host.get("pods -n shows -l edgek.dev/compose-service=vpn")["items"]
    events = host.get("events -n shows")["items"]
    own = (it for it in events if it["involvedObject"]["name"] == pod["metadata"]["name"])
    return [it["message"] for it in own if it["reason"] == "DNSLeak"]


def servers_asked(host: Host, name: str) -> set[str]:
    """Resolve a name with glibc, and return the servers that saw the question."""
    host.run(f"{IN_SONARR} timeout 4 bash -c ': > /dev/udp/{name}/12'")
    return {it for it in NAME_SERVERS if name in host.run(f"cat /run/dns-{it}.log")}


@pytest.mark.parametrize(
    ("dns", "server", "warning"),
    [
        ("", VISITOR, "leave from the host"),
        (f"dns: [{LAN}]", LAN, f"go to {LAN}"),
        ("dns: [10.8.0.1]", "10.8.0.1", ""),
    ],
)
def test_names_behind_openvpn(host, provider, dns, server, warning):
    start_shows(host, dns)
    get = "exec 3<> /dev/tcp/db/80; printf 'GET /on HTTP/1.0\\r\\n\\r\\n' >&3; cat <&3"
    assert host.run(f"{IN_SONARR} timeout 4 bash -c {shlex.quote(get)}").endswith("rows\n")
    assert servers_asked(host, f"for-{server}.example.test") == {server}
    assert [warning in it for it in dns_warnings(host)] == ([True] if warning else [])
    assert host.run(f"{IN_WORLD} curl -sS -m 10 http://192.168.77.1:8989/on") == "shows\n"


def test_a_restart_of_the_agent_leaves_the_pod_and_its_names_alone(host):
    before = host.workloads()
    host.run("systemctl restart edgek")
    assert servers_asked(host, "restarted.example.test") == {"10.8.0.1"}
    assert_more_arrive(host, "by_openvpn")
    assert host.workloads() == before


def test_only_the_table_stops_the_packets_when_the_routes_are_gone(host):
    (pid,) = host.run("pgrep -f '^openvpn --dev tun --remote'").split()
    in_pod = f"nsenter -t {pid} -n"
    host.run(f"{in_pod} ip route flush dev tun0")
    time.sleep(2)
    questions = arrived(host, "dns")
    host.attempt(f"{IN_SONARR} timeout 2 bash -c ': > /dev/udp/gone.example.test/12'")
    assert (arrived(host, "past_openvpn"), arrived(host, "dns")) == (0, questions)
    host.run(f"{in_pod} nft flush ruleset")
    assert_more_arrive(host, "past_openvpn")
