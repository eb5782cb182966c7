"""Several hosts with real links between them, each with its own network shell in a process."""

from __future__ import annotations

import contextlib
import json
import multiprocessing
import socket
from collections.abc import Iterator

from tests.support.network.netns import Namespace, Pod, family_of

IP_MTU_DISCOVER, PMTUDISC_DONT, PMTUDISC_DO = 10, 0, 2  # ip(7)
IPV6_MTU_DISCOVER = 23  # with the same values
VIP, NODE_PORT = "10.43.0.77", 30080
CHILD = "tests.support.network.nethost_child"
SHELLS = multiprocessing.get_context("forkserver")  # which imports once what takes each a second
SHELLS.set_forkserver_preload([CHILD])


class NetworkHost:
    """A namespace, the shell in it, and its pods."""

    def __init__(self, space: Namespace, name: str, block: str, address: str) -> None:
        self.space, self.name, self.block, self.address = space, name, block, address
        self.ipv6 = ""  # on the segment, as its Node shows it
        self.announced: dict[str, str] = {}  # as its Node shows it
        self.facts: dict[str, str] | None = None  # of its Node's NetworkUnavailable, if it has one
        self.pods: list[Pod] = []
        self.member: dict = {"nodeID": name}  # of its Member's spec, as its shell says
        self._process: multiprocessing.process.BaseProcess | None = None

    def start(self, **config: object) -> None:
        from tests.support.network.nethost_child import serve

        ours, theirs = socket.socketpair()
        told = (self.space.path, theirs, self.name, json.dumps(config))
        self._process = SHELLS.Process(target=serve, args=told)
        self._process.start()
        theirs.close()
        self._line, self._lines = ours, ours.makefile("r")
        self._read()

    def tell(self, **command: object) -> dict:
        """Returns what the shell says of its health once it has done it."""
        self._line.sendall(json.dumps(command).encode() + b"\n")
        return self._read()

    def _read(self) -> dict:
        line = self._lines.readline()
        assert line, f"the shell of {self.name} ended"
        answer = json.loads(line)
        self.member, self.announced = answer["member"], answer["announced"]
        self.facts = answer["said"].get("facts")
        return answer

    def stop(self) -> None:
        if self._process is not None:
            self._line.shutdown(socket.SHUT_WR)
            self._process.join(10)
            if self._process.is_alive():
                self._process.kill()
                self._process.join()
            self._lines.close()
            self._line.close()
            self._process = None

    def pod(self, number: int) -> tuple[Pod, str]:
        """A pod with the block's address of that number, attached."""
        made = Pod(self.space)
        self.pods.append(made)
        address = f"{self.block.rpartition('.')[0]}.{number}"
        doc = {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": f"{self.name}-{number}", "namespace": "d"},
            "spec": {"nodeName": self.name, "containers": []},
            "status": {"podIP": address},
        }
        self.tell(attach=[f"{self.name}-{number}", made.pid, address], put=[doc])
        return made, address

    def close(self) -> None:
        self.stop()
        for pod in self.pods:
            pod.close()


@contextlib.contextmanager
def lan(*names: str) -> Iterator[dict[str, NetworkHost]]:
    """Hosts n on one Ethernet segment, 192.0.2.0/24."""
    with contextlib.ExitStack() as stack:
        switch = stack.enter_context(Namespace("switch"))
        _quiet(switch)
        switch.sh("ip link add br0 type bridge")
        switch.sh("ip link set br0 up")
        hosts = {}
        for n, name in enumerate(names, 1):
            space = stack.enter_context(Namespace(name))
            _quiet(space)
            space.sh(f"ip link add up0 type veth peer name p{n} netns {switch.name}")
            switch.sh(f"ip link set p{n} master br0 up")
            space.sh(f"ip addr add 192.0.2.{n}/24 dev up0")
            space.sh("ip link set up0 up")
            hosts[name] = NetworkHost(space, name, f"10.42.{n}.0/24", f"192.0.2.{n}")
            stack.callback(hosts[name].close)
        yield hosts


@contextlib.contextmanager
def routed(*names: str, public: bool = False) -> Iterator[dict[str, NetworkHost]]:
    """Hosts each on a segment of its own, with one router between all and no way out. The segments
    are 198.18.N.0/24, which is private, or with `public` 198.51.N.0/24."""
    net = "198.51" if public else "198.18"
    with contextlib.ExitStack() as stack:
        router = stack.enter_context(Namespace("router"))
        _quiet(router)
        router.sh("sysctl -qw net.ipv4.ip_forward=1")
        hosts = {}
        for n, name in enumerate(names, 1):
            space = stack.enter_context(Namespace(name))
            _quiet(space)
            space.sh(f"ip link add up0 type veth peer name r{n} netns {router.name}")
            router.sh(f"ip addr add {net}.{n}.254/24 dev r{n}")
            router.sh(f"ip link set r{n} up")
            space.sh(f"ip addr add {net}.{n}.1/24 dev up0")
            space.sh("ip link set up0 up")
            space.sh(f"ip route add default via {net}.{n}.254")
            hosts[name] = NetworkHost(space, name, f"10.42.{n}.0/24", f"{net}.{n}.1")
            stack.callback(hosts[name].close)
        yield hosts


def _quiet(space: Namespace) -> None:
    space.sh("sysctl -qw net.bridge.bridge-nf-call-iptables=0", check=False)


def member(host: NetworkHost) -> list[dict]:
    """The Member and the Node of a host, as documents."""
    conditions = [{"type": "Announcing", "status": "True", "facts": host.announced}]
    if host.facts is not None:
        conditions.append({"type": "NetworkUnavailable", "status": "False", "facts": host.facts})
    return [
        {
            "apiVersion": "edgek.dev/v1",
            "kind": "Member",
            "metadata": {"name": host.name},
            "spec": {**host.member, "blocks": {"pods": [host.block]}},
        },
        {
            "apiVersion": "v1",
            "kind": "Node",
            "metadata": {"name": host.name},
            "spec": {"podCIDR": host.block},
            "status": {
                "addresses": [
                    {"type": "InternalIP", "address": a} for a in (host.address, host.ipv6) if a
                ],
                "conditions": conditions,
            },
        },
    ]


def introduce(hosts: dict[str, NetworkHost], **config: object) -> None:
    """Every host runs, and knows every other by its objects and as live."""
    for host in hosts.values():
        host.start(**config)
    meet(hosts)


def upgrade(host: NetworkHost, hosts: dict[str, NetworkHost], **config: object) -> None:
    """Restart a host on what 2026.12.6 has stored, whose report has no facts."""
    host.facts = {}
    restart(host, hosts, **config)


def restart(host: NetworkHost, hosts: dict[str, NetworkHost], **config: object) -> None:
    stored = [doc for each in hosts.values() for doc in member(each)]
    host.stop()
    host.start(stored=stored, **config)


def meet(hosts: dict[str, NetworkHost]) -> None:
    """Every host learns what every host says of itself now. Three times: a host offers its
    encrypted link when it has a block, or when a peer has found that they need it."""
    for _ in range(3):
        docs = [doc for host in hosts.values() for doc in member(host)]
        for host in hosts.values():
            host.tell(live={h.name: h.address for h in hosts.values()}, put=docs)


def web(*endpoints: tuple[str, str]) -> list[dict]:
    """A NodePort Service with these (address, node) behind it."""
    return [
        {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": "web", "namespace": "d"},
            "spec": {
                "type": "NodePort",
                "clusterIP": VIP,
                "ports": [{"port": 80, "protocol": "TCP", "nodePort": NODE_PORT}],
            },
        },
        {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {
                "name": "web-1",
                "namespace": "d",
                "labels": {"kubernetes.io/service-name": "web"},
            },
            "addressType": "IPv4",
            "endpoints": [
                {"addresses": [a], "nodeName": node, "conditions": {"ready": True}}
                for a, node in endpoints
            ],
            "ports": [{"port": 8080, "protocol": "TCP"}],
        },
    ]


def fits(pod: Pod, address: str, size: int, *, whole: bool = False, timeout_s: float = 1.0) -> bool:
    """Whether a UDP packet of `size` bytes (headers included) to an Echo on 8080 is answered;
    with `whole` it may not be fragmented on the way."""
    ipv6 = ":" in address
    with pod.socket(socket.SOCK_DGRAM, family_of(address)) as sock:
        sock.settimeout(timeout_s)
        how = (socket.IPPROTO_IPV6, IPV6_MTU_DISCOVER) if ipv6 else (0, IP_MTU_DISCOVER)
        sock.setsockopt(*how, PMTUDISC_DO if whole else PMTUDISC_DONT)
        try:
            sock.connect((address, 8080))
            sock.send(b"x" * (size - (48 if ipv6 else 28)))
            return bool(sock.recv(2048))
        except OSError:  # too long for what is known of the path, or no answer
            return False
