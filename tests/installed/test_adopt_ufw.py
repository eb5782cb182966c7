"""A project moves from Docker to edgek and back on a host whose ufw lets in only SSH.

The visitor is a network namespace of the rig. It routes all addresses to the host, as a neighbour
on the LAN could.
"""

from __future__ import annotations

import re

import pytest

from tests.installed.harness import environments
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until

pytestmark = pytest.mark.long

HOST, HOST_IPV6, VISITOR = "198.51.100.1", "[2001:db8:7::1]", "198.51.100.2"
VISITOR_UP = f"""
ip netns add visitor
ip link add lan0 type veth peer name eth0 netns visitor
ip addr add {HOST}/24 dev lan0; ip addr add 2001:db8:7::1/64 dev lan0 nodad; ip link set lan0 up
ip -n visitor addr add {VISITOR}/24 dev eth0; ip -n visitor addr add 2001:db8:7::2/64 dev eth0 nodad
ip -n visitor link set eth0 up; ip -n visitor route add default via {HOST}
systemd-run -q -p NetworkNamespacePath=/run/netns/visitor busybox httpd -f -p 80 -h /var/image/www
systemd-run -q busybox httpd -f -p 9000 -h /var/image/www
"""
IMAGE = """
mkdir -p /var/image/bin /var/image/www; echo hello > /var/image/www/index.html
cp /usr/bin/busybox /var/image/bin; chroot /var/image /bin/busybox --install -s /bin
tar -C /var/image -c . | docker import - localhost/box:1
"""
PROJECT = """
x-server: &server
  image: localhost/box:1
  restart: unless-stopped
  stop_signal: SIGKILL
  command: [httpd, -f, -p, "0.0.0.0:80", -h, /www]
services:
  web: {<<: *server, ports: ["8080:80", "8081:80", "127.0.0.1:8082:80"]}
  db: {<<: *server, expose: [80]}
"""
UFW_FILES = "cd /etc/ufw; stat -c '%n %a' *.rules; cat after.rules after6.rules user*.rules"
UFW_RULES = "(iptables -S; ip6tables -S) | grep -e '^-A ufw6*-after'"
AS_IN_DOCKER = {
    "a published port": True,
    "a published port that ufw allows, by IPv6": True,
    "another published port, by IPv6": False,
    "a port that is not published": False,
    "a program of the host": False,
    "loopback": True,
    "from a service to another by name": True,
    "from a service to the outside": True,
    "from a service to a program of the host": False,
}


def answers(host: Host, command: str) -> bool:
    return host.attempt(command).stdout == "hello\n"


def visit(address: str) -> str:
    return f"ip netns exec visitor curl -gsm 2 http://{address}/"


def reached(host: Host, inside: str, db_address: str) -> dict[str, bool]:
    """Return what answers. `inside` runs a command in the service `web`."""
    commands = (
        visit(f"{HOST}:8080"),
        visit(f"{HOST_IPV6}:8081"),
        visit(f"{HOST_IPV6}:8080"),
        visit(db_address),
        visit(f"{HOST}:9000"),
        "curl -sm 2 http://127.0.0.1:8082/",
        f"{inside} timeout 5 wget -qO- http://db/",
        f"{inside} timeout 5 wget -qO- http://{VISITOR}/",
        f"{inside} timeout 2 wget -qO- http://{HOST}:9000/",
    )
    return {what: answers(host, it) for what, it in zip(AS_IN_DOCKER, commands, strict=True)}


def reached_in_docker(host: Host) -> dict[str, bool]:
    template = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
    address = host.run(f"docker inspect -f '{template}' shop-db-1").strip()
    return reached(host, "docker exec shop-web-1", address)


def reached_in_edgek(host: Host) -> dict[str, bool]:
    host.settle()
    pods = host.get("pods -n shop")["items"]
    (db,) = (pod for pod in pods if pod["metadata"]["name"].startswith("db"))
    return reached(host, "edgek exec -n shop deploy/web --", db["status"]["podIP"])


@pytest.fixture(scope="module")
def host(boot):
    host = boot("ufw", docker=True)
    host.run("ufw allow 22/tcp; ufw allow 8081/tcp; ufw --force enable; systemctl restart docker")
    host.run(IMAGE + VISITOR_UP)
    host.run("mkdir -p /srv/shop; cd /srv/shop; cat > compose.yaml; docker compose up -d", PROJECT)
    assert "run: sudo edgek host ufw" in environments.install(host)
    return host


def test_status_names_the_grant_before_it_is_given(host):
    until(
        lambda: "sudo edgek host ufw" in host.attempt("edgek status").stdout,
        "the remedy",
        PATIENCE_S,
    )
    assert "Unsettled" in host.attempt("edgek status").stdout


def test_the_plan_refuses_a_firewall_that_no_grant_opens_and_its_remedy_works(host):
    chain = "chain forward { type filter hook forward priority 0; policy drop; }"
    host.run(f"nft 'table ip own {{ {chain}; }}'")
    try:
        refused = host.attempt("edgek adopt --yes")
        assert refused.returncode == 1
        assert "nftables: ip own forward" in refused.stdout
        assert len(host.run("docker ps -q").split()) == 2
        host.run(re.search("run this first: (.*)", refused.stdout)[1].replace("sudo ", ""))
        plan = host.attempt("edgek adopt --dry-run").stdout
        assert "nftables: ip own forward" not in plan
        # The chain closes Docker's ports, and the remedy opens those of pods.
        assert "In doubt: The firewall closes the port 8080/tcp" in plan
        assert "To accept that, and take over shop" in plan
    finally:
        host.run("nft delete table ip own")


def test_the_plan_names_the_owners_rules_that_apply_only_to_docker(host):
    rule = "from 172.16.0.0/12 to any port 9000"
    closed = "DOCKER-USER -d 172.16.0.0/12 -p tcp --dport 80 -j DROP"
    host.run(f"ufw allow {rule}; iptables -I {closed}")
    plan = host.attempt("edgek adopt --dry-run").stdout
    host.run(f"ufw delete allow {rule}; iptables -D {closed}")
    assert "sudo ufw allow from 10.42.0.0/16 to any port 9000" in plan
    assert "In doubt: The firewall closes the port 8080/tcp" in plan


def test_one_command_opens_what_docker_had_open_and_another_takes_it_back(host):
    files = host.run(UFW_FILES)
    rules = host.run(UFW_RULES)
    assert reached_in_docker(host) == AS_IN_DOCKER

    plan = host.run("edgek adopt --yes")
    added = host.run("cat /etc/ufw/after.rules /etc/ufw/after6.rules").splitlines()
    added = [line for line in added if line.startswith("-A") and line not in files]
    assert added == [line.strip() for line in plan.splitlines() if " -A ufw" in line]
    assert reached_in_edgek(host) == AS_IN_DOCKER
    host.run("ufw default reject routed; ufw reload")
    assert reached_in_edgek(host) == AS_IN_DOCKER
    host.run("ufw default deny routed")
    host.reboot()
    host.run(VISITOR_UP)
    until(lambda: answers(host, visit(f"{HOST_IPV6}:8081")), "the published port", PATIENCE_S)
    assert reached_in_edgek(host) == AS_IN_DOCKER

    host.run("edgek adopt --undo --yes")
    assert reached_in_docker(host) == AS_IN_DOCKER
    assert host.run(UFW_FILES) == files
    assert host.run(UFW_RULES) == rules


def test_a_new_token_comes_with_the_commands_that_let_a_host_join(host):
    closed = host.attempt("edgek token create")
    assert len(closed.stdout.split()) == 1
    commands = re.findall("sudo (ufw .*)", closed.stderr)
    ports = ("7373/tcp", "7946/tcp", "7946/udp", "4789/udp")
    assert commands == [f"ufw allow {port}" for port in ports]
    host.run("\n".join(commands))
    assert host.attempt("edgek token create").stderr == ""


def test_uninstall_takes_the_rules_back(host):
    before = host.run(f"{UFW_RULES}; {UFW_FILES}")
    host.run("edgek host ufw; edgek host ufw --ipv6-port 443; edgek host ufw --for shop")
    assert host.run(UFW_RULES).count("-A ufw-after-output -d 10.42.0.0/16 -j ACCEPT") == 1
    host.run("edgek host revoke ufw shop")
    host.settle()
    host.run("edgek uninstall --yes")
    assert host.run(f"{UFW_RULES}; {UFW_FILES}") == before
