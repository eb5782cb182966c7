"""Runs inside the booted Debian, as root: hosts in network namespaces, with the real network shell
each, over the kernel's own WireGuard. `python -m tests.machine.wireguard_guest SCENARIO`; one that
fails ends with a traceback. Has no pytest; all that is asserted is asserted here.
"""

from __future__ import annotations

import contextlib
import json
import select
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from edgek.network.links.host import Links
from edgek.network.links.wireguard_netlink import WireGuardNetlink
from tests.support.network import wirecontract
from tests.support.network.nethosts import (
    NODE_PORT,
    VIP,
    NetworkHost,
    fits,
    lan,
    meet,
    member,
    restart,
    routed,
    upgrade,
    web,
)
from tests.support.network.netns import Echo, Namespace, Pod, ask, sh
from tests.support.paths import ROOT

PATIENCE_S = 60.0  # an answer that must come: emulated, and the first handshake may be repeated
SILENCE_S = 8.0  # an answer that must not come: longer than a handshake's repetition (5 s)
AGENTS_S = 600.0  # for what whole agents do in the emulator
MARKER = b"edgek-plaintext-marker"
PORT = 51871
PUBLIC_ENDS = frozenset({"198.51.1.1", "198.51.2.1"})
MODULE = Path("/sys/module/wireguard")


# --- the link ----------------------------------------------------------------------------------


def contract() -> None:
    """The kernel keeps what `WireGuardLink` relies on."""
    for part in wirecontract.CONTRACT:
        with Namespace("wg") as space, space.entered():
            links, kernel = Links(), WireGuardNetlink()
            try:
                part(links, kernel)
            finally:
                kernel.close()
                links.close()
        print("kept:", part.__name__)


def one_capability() -> None:
    """CAP_NET_ADMIN is all that it takes, of a user that is not root; also for the kernel to load
    its module, with the first link. So this is the first scenario of a boot."""
    assert not MODULE.exists(), "the guest has loaded WireGuard by itself: nothing is shown"
    become = (
        "setpriv --reuid=65534 --regid=65534 --clear-groups --inh-caps=-all,+net_admin "
        "--ambient-caps=-all,+net_admin --bounding-set=-all,+net_admin --no-new-privs"
    )
    code = "from tests.machine.wireguard_guest import as_nobody; as_nobody()"
    with Namespace("wg") as space:
        print(sh(f"nsenter --net={space.path} {become} {sys.executable} -c '{code}'"))
    assert MODULE.exists()


def as_nobody() -> None:
    held = next(x for x in Path("/proc/self/status").read_text().split("\n") if "CapEff" in x)
    assert int(held.split()[1], 16) == 1 << 12, held
    wirecontract.peers_come_move_and_go(Links(), WireGuardNetlink())


# --- hosts -------------------------------------------------------------------------------------


def required() -> None:
    """Everything that pods, hosts and strangers send to pods elsewhere is sealed on the wire."""
    with on_a_lan("n1", "n2", "stranger", away=("stranger",), mode="require") as hosts:
        n1, n2, stranger = hosts["n1"], hosts["n2"], hosts["stranger"].space
        a, a_ip = n1.pod(5)
        b, b_ip = n2.pod(5)
        with Echo(b, b_ip, 8080, "b"), Echo(n2.space, "192.0.2.2", 8080, "n2"), heard(n1) as wire:
            assert answer(a, "tcp", b_ip, 8080) == ("b", a_ip)
            assert answer(a, "udp", b_ip, 8080) == ("b", a_ip)
            assert answer(n1.space, "tcp", b_ip, 8080) == ("b", "10.42.1.1")
            with n1.space.socket(socket.SOCK_STREAM) as bound:  # a program that chose its address
                bound.bind(("192.0.2.1", 0))
                bound.settimeout(PATIENCE_S)
                bound.connect((b_ip, 8080))
                assert bound.recv(100).split() == [b"b", b"10.42.1.0"]
            for host in (n1, n2):
                host.tell(put=web((b_ip, "n2")))
            assert answer(a, "tcp", VIP, 80) == ("b", a_ip)
            assert answer(n1.space, "tcp", VIP, 80) == ("b", "10.42.1.1")
            assert answer(n1.space, "tcp", "192.0.2.1", NODE_PORT)[0] == "b"
            say_and_hear(a, b_ip)
            wire.only_sealed()
            assert wire.count > 20
            # and the ear is a good one: what a stranger sends is heard, and then what it asked for
            # goes on sealed
            assert answer(stranger, "tcp", "192.0.2.1", NODE_PORT) == ("b", "10.42.1.0")
            say(stranger, "192.0.2.1", MARKER)
            assert wire.hears(MARKER)
        assert n1.tell()["health"]["encrypted"] == 1
        assert "dev edgek-wg" in n1.space.sh("ip route show 10.42.2.0/24")
        assert "edgek-vx" not in n1.space.sh("ip link")


def sizes() -> None:
    """The MTU of pods is that of the link less 60, and what is too long for the rest is told."""
    with on_a_lan("n1", "n2", mode="wireguard") as hosts:
        a, _ = hosts["n1"].pod(5)
        b, b_ip = hosts["n2"].pod(5)
        with Echo(b, b_ip, 8080, "b"):
            assert answer(a, "udp", b_ip, 8080)[0] == "b"
            assert "mtu 1440" in a.sh("ip link show eth0")
            assert fits(a, b_ip, 1440, whole=True, timeout_s=PATIENCE_S)
            assert not fits(a, b_ip, 1441, whole=True)
            assert fits(a, b_ip, 3000, timeout_s=PATIENCE_S)
            # an old pod's MTU is the wire's: it learns what fits
            a.sh("ip link set eth0 mtu 1500")
            assert not fits(a, b_ip, 1500, whole=True)
            assert fits(a, b_ip, 1440, whole=True, timeout_s=PATIENCE_S)


def moved() -> None:
    """A host that changes its address is followed; a connection that stands goes on."""
    with on_a_lan("n1", "n2", mode="require") as hosts:
        n1, n2 = hosts["n1"], hosts["n2"]
        a, a_ip = n1.pod(5)
        b, b_ip = n2.pod(5)
        with Echo(b, b_ip, 8080, "b"), a.socket(socket.SOCK_STREAM) as stream:
            stream.settimeout(PATIENCE_S)
            stream.connect((b_ip, 8080))
            assert stream.recv(100)
            n2.space.sh("ip addr del 192.0.2.2/24 dev up0")
            n2.space.sh("ip addr add 192.0.2.77/24 dev up0")
            n2.address = "192.0.2.77"
            meet(hosts)
            assert answer(a, "tcp", b_ip, 8080) == ("b", a_ip)
            stream.sendall(b"still there?")
            assert stream.recv(100).split()[0] == b"b"
            with heard(n1) as wire:
                say_and_hear(a, b_ip)
                wire.only_sealed({"192.0.2.1", "192.0.2.77"})
                assert wire.count > 0
            # the shell of n2 starts anew, with another port: the others follow that, too
            n2.stop()
            assert answer(a, "tcp", b_ip, 8080) == ("b", a_ip)
            start(n2, "require", wireguard_port=4242)
            meet(hosts)
            assert answer(a, "tcp", b_ip, 8080) == ("b", a_ip)
            with heard(n1) as wire:
                say_and_hear(a, b_ip)
                wire.only_sealed({"192.0.2.1", "192.0.2.77"}, {PORT, 4242})
                assert wire.count > 0
        n1.tell(remove=["Member", "", "n2"])
        assert "10.42.2.0/24" not in n1.space.sh("ip route")
        with n1.space.entered():
            assert dict(WireGuardNetlink().read("edgek-wg").peers) == {}


def who_cannot() -> None:
    """A peer without encryption: in the clear with `wireguard`, not at all with `require`."""
    with on_a_lan("n1", "n2", "n3", away=("n1", "n2", "n3")) as hosts:
        n1, n2, n3 = hosts.values()
        for host, mode in ((n1, "require"), (n2, "wireguard"), (n3, "off")):
            start(host, mode)
        meet(hosts)
        pods = {name: host.pod(5) for name, host in hosts.items()}
        with contextlib.ExitStack() as stack:
            for name, (pod, ip) in pods.items():
                stack.enter_context(Echo(pod, ip, 8080, name))
            (a, a_ip), (b, b_ip), (c, c_ip) = pods.values()
            assert answer(a, "tcp", b_ip, 8080) == ("n2", a_ip)
            assert answer(b, "tcp", a_ip, 8080) == ("n1", b_ip)
            assert answer(b, "tcp", c_ip, 8080) == ("n3", b_ip)
            assert answer(c, "tcp", b_ip, 8080) == ("n2", c_ip)
            assert ask(a, "tcp", c_ip, 8080, SILENCE_S)[0] == "No route to host"
            assert ask(c, "tcp", a_ip, 8080, SILENCE_S)[0] == "timeout"
            # not even one packet of it comes in
            with a.socket(socket.SOCK_DGRAM) as ear:
                ear.bind((a_ip, 9000))
                ear.settimeout(PATIENCE_S)
                say(c, a_ip, MARKER)
                say(b, a_ip, b"from n2")
                assert ear.recv(100) == b"from n2"
        one, two = n1.tell(), n2.tell()
        assert one["health"]["peers"] == [
            "n3 does not use WireGuard: its pods are unreachable: network_encryption is require"
        ]
        assert one["said"]["reason"] == "PeersNotReached"
        assert two["health"]["plain"] == [
            "n3 does not use WireGuard: its pods are reached without encryption"
        ]
        assert two["said"]["reason"] == "NotEncrypted"
        # n3 turns it on: nobody else is told anything but its offer
        n3.stop()
        start(n3, "wireguard")
        meet(hosts)
        with Echo(c, c_ip, 8080, "n3"):
            assert answer(a, "tcp", c_ip, 8080) == ("n3", a_ip)
        assert n1.tell()["health"]["encrypted"] == n2.tell()["health"]["encrypted"] == 2
        # and n2 off: its device goes, its offer too
        n2.stop()
        start(n2, "off")
        meet(hosts)
        assert "edgek-wg" not in n2.space.sh("ip link")
        with Echo(b, b_ip, 8080, "n2"):
            assert answer(c, "tcp", b_ip, 8080) == ("n2", c_ip)
            assert ask(a, "tcp", b_ip, 8080, SILENCE_S)[0] == "No route to host"


def across_a_router() -> None:
    """Hosts without a common segment: sealed too, and without VXLAN around it."""
    with routed("n1", "n2") as hosts, states(hosts):
        introduce_all(hosts, "require")
        a, a_ip = hosts["n1"].pod(5)
        b, b_ip = hosts["n2"].pod(5)
        with Echo(b, b_ip, 8080, "b"), heard(hosts["n1"]) as wire:
            assert answer(a, "tcp", b_ip, 8080) == ("b", a_ip)
            assert fits(a, b_ip, 1440, whole=True, timeout_s=PATIENCE_S)
            say_and_hear(a, b_ip)
            wire.only_sealed({"198.18.1.1", "198.18.2.1"})


def public_by_default() -> None:
    """Without a setting, new hosts encrypt across a public network."""
    with routed("n1", "n2", public=True) as hosts, states(hosts):
        for name, host in hosts.items():
            host.start(state_dir=STATE[name])
        meet(hosts)
        a, a_ip = hosts["n1"].pod(5)
        b, b_ip = hosts["n2"].pod(5)
        with Echo(b, b_ip, 8080, "b"), heard(hosts["n1"]) as wire:
            assert answer(a, "tcp", b_ip, 8080) == ("b", a_ip)
            assert fits(a, b_ip, 1440, whole=True, timeout_s=PATIENCE_S)
            say_and_hear(a, b_ip)
            wire.only_sealed(PUBLIC_ENDS)
            assert wire.count > 0
        assert "edgek-vx" not in hosts["n1"].space.sh("ip link")


def public_after_an_upgrade() -> None:
    """VXLAN stays while the port is closed. Once it opens, a connection goes on encrypted."""
    with routed("n1", "n2", public=True) as hosts, states(hosts):
        n1, n2 = hosts.values()
        introduce_all(hosts, "off")
        a, a_ip = n1.pod(5)
        b, b_ip = n2.pod(5)
        n2.space.sh("nft add table ip closed")
        n2.space.sh("nft add chain ip closed input '{ type filter hook input priority 0; }'")
        n2.space.sh(f"nft add rule ip closed input udp dport {PORT} drop")
        with Echo(b, b_ip, 8080, "b"), a.socket(socket.SOCK_STREAM) as stream:
            stream.settimeout(PATIENCE_S)
            stream.connect((b_ip, 8080))
            assert stream.recv(100)
            for name, host in hosts.items():
                upgrade(host, hosts, state_dir=STATE[name])
                meet(hosts)
                assert answer(a, "tcp", b_ip, 8080) == ("b", a_ip)
            time.sleep(SILENCE_S)
            meet(hosts)
            assert (n1.facts["clearPeers"], n2.facts["clearPeers"]) == ("n2", "n1")
            with heard(n1) as wire:
                say_and_hear(a, b_ip)
                assert wire.hears(MARKER)

            n2.space.sh("nft delete table ip closed")
            until = time.monotonic() + PATIENCE_S
            while "dev edgek-wg" not in n1.space.sh("ip route show 10.42.2.0/24"):
                assert time.monotonic() < until, n1.tell()
                assert answer(a, "udp", b_ip, 8080) == ("b", a_ip)
                time.sleep(1)
            assert answer(a, "udp", b_ip, 8080) == ("b", a_ip)  # before either has told the other
            meet(hosts)
            # Neither a restart nor the loss of the device brings the tunnel back.
            n1.space.sh("ip link del edgek-wg")
            restart(n1, hosts, state_dir=STATE["n1"])
            meet(hosts)
            with heard(n1) as wire:
                stream.sendall(b"still there?")
                assert stream.recv(100).split()[0] == b"b"
                say_and_hear(a, b_ip)
                wire.only_sealed(PUBLIC_ENDS)
                assert wire.count > 0
        for host in hosts.values():
            assert host.facts.keys() == {"encryption", "publicPeers", "wireguardPort"}
            assert "edgek-vx" not in host.space.sh("ip link")


def a_forged_offer() -> None:
    """Who writes his key under another's name gets no packet of it."""
    with on_a_lan("n1", "n2", "n3", mode="require") as hosts:
        n1, n2, n3 = hosts.values()
        forged = member(n2)
        forged[0]["spec"]["wireguard"] = n3.member["wireguard"]
        health = n1.tell(put=forged)["health"]
        assert health["encrypted"] == 1
        assert health["peers"] == [
            "n2 does not use WireGuard: its pods are unreachable: network_encryption is require"
        ]
        assert "unreachable" in n1.space.sh("ip route show 10.42.2.0/24")


def agents() -> None:
    """Two whole agents, joined: they learn each other's keys by themselves, and what their pods
    say to each other is sealed."""
    with cluster("--nodes=2", "--flag=--network-encryption=require") as nodes:
        first, second = nodes
        first.edgek("apply", "-f", "-", words=HELLO + "".join(map(pod, (first, second))))
        first.edgek("wait", "--settled", f"--timeout={AGENTS_S:.0f}s")
        pods = json.loads(first.edgek("get", "pods", "-o", "json"))["items"]
        address = {p["spec"]["nodeName"]: p["status"]["podIP"] for p in pods}
        assert set(address) == {first.name, second.name}
        service = json.loads(first.edgek("get", "service", "hello", "-o", "json"))
        wire = Ear(first.space, "eth0")
        for node, other in ((first, second), (second, first)):
            node.hears_from(f"{address[other.name]}:8080", {other.name})
            node.hears_from(service["spec"]["clusterIP"], {first.name, second.name})
        wire.no_pods([p["metadata"]["name"].encode() for p in pods])
        wire.close()
        for node in nodes:
            assert "packets to pods on 1 hosts are encrypted" in node.edgek("status", "-v")
            member = json.loads(node.edgek("get", "member", node.name, "-o", "json"))
            key = (node.state / "wireguard.key").read_text().split()
            assert member["spec"]["wireguard"]["publicKey"] == key[1]
            assert key[2] not in node.log.read_text()
            assert (node.state / "wireguard.key").stat().st_mode & 0o777 == 0o600


SCENARIOS: tuple[Callable[[], None], ...] = (
    one_capability, contract, required, sizes, moved, who_cannot, across_a_router, a_forged_offer,
    public_by_default, public_after_an_upgrade, agents,
)  # fmt: skip


# --- below -------------------------------------------------------------------------------------


@contextlib.contextmanager
def on_a_lan(
    *names: str, away: tuple[str, ...] = (), mode: str = "off"
) -> Iterator[dict[str, NetworkHost]]:
    """Hosts on one segment, all but `away` introduced to each other with that mode."""
    with lan(*names) as hosts, states(hosts):
        introduce_all({n: h for n, h in hosts.items() if n not in away}, mode)
        yield hosts


STATE: dict[str, str] = {}


@contextlib.contextmanager
def states(hosts: dict[str, NetworkHost]) -> Iterator[None]:
    with tempfile.TemporaryDirectory() as folder:
        for name in hosts:
            STATE[name] = str(Path(folder) / name)
            Path(STATE[name]).mkdir(mode=0o700)
        yield


def introduce_all(hosts: dict[str, NetworkHost], mode: str) -> None:
    for host in hosts.values():
        start(host, mode)
    meet(hosts)


def start(host: NetworkHost, mode: str, **more: object) -> None:
    host.start(network_encryption=mode, state_dir=STATE[host.name], **more)


def answer(where: Namespace | Pod, kind: str, address: str, port: int) -> tuple[str, str]:
    return ask(where, kind, address, port, PATIENCE_S)


def say(where: Namespace | Pod, address: str, words: bytes) -> None:
    with where.socket(socket.SOCK_DGRAM) as out:
        out.sendto(words, (address, 9000))


def say_and_hear(where: Namespace | Pod, address: str) -> None:
    """The marker, then an answer over the same link: the kernel seals in the background and in
    order, so when the answer is here, the marker has passed the wire."""
    say(where, address, MARKER)
    assert answer(where, "tcp", address, 8080)[0] == "b"


class Ear:
    """Every frame that passes a host's uplink, in both directions."""

    def __init__(self, space: Namespace, uplink: str = "up0") -> None:
        self._socket = space.socket(socket.SOCK_RAW, socket.AF_PACKET)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
        self._socket.bind((uplink, 3))  # ETH_P_ALL
        self.count = 0

    def close(self) -> None:
        self._socket.close()

    def only_sealed(
        self, ends: frozenset[str] | set[str] = frozenset({"192.0.2.1", "192.0.2.2"}),
        ports: frozenset[int] | set[int] = frozenset({PORT}),
    ) -> None:  # fmt: skip
        """All IPv4 that passed was WireGuard between these."""
        for frame in self._frames():
            if frame[12:14] != b"\x08\0":
                assert MARKER not in frame
                continue
            self.count += 1
            packet = frame[14:]
            pair = {socket.inet_ntoa(packet[12:16]), socket.inet_ntoa(packet[16:20])}
            udp = packet[(packet[0] & 15) * 4 :]
            used = {int.from_bytes(udp[0:2], "big"), int.from_bytes(udp[2:4], "big")}
            assert (packet[9], pair) == (socket.IPPROTO_UDP, set(ends)), frame
            assert used <= set(ports), used
            assert udp[8] in (1, 2, 3, 4), "a WireGuard message"
            assert MARKER not in frame

    def no_pods(self, names: list[bytes]) -> None:
        """Nothing that passed had a pod's address or said a pod's name; WireGuard did pass."""
        for frame in self._frames():
            assert not [name for name in names if name in frame], frame
            if frame[12:14] == b"\x08\0":
                packet = frame[14:]
                assert bytes((10, 42)) not in (packet[12:14], packet[16:18]), frame
                port = packet[(packet[0] & 15) * 4 :][2:4]
                self.count += packet[9] == socket.IPPROTO_UDP and port == PORT.to_bytes(2)
        assert self.count > 0

    def hears(self, words: bytes) -> bool:
        until = time.monotonic() + PATIENCE_S
        while time.monotonic() < until:
            select.select([self._socket], [], [], until - time.monotonic())
            if any(words in frame for frame in self._frames()):
                return True
        return False

    def _frames(self) -> Iterator[bytes]:
        while select.select([self._socket], [], [], 0)[0]:
            yield self._socket.recv(1 << 16)


@contextlib.contextmanager
def heard(host: NetworkHost) -> Iterator[Ear]:
    ear = Ear(host.space)
    try:
        yield ear
    finally:
        ear.close()


HELLO = """
apiVersion: v1
kind: Service
metadata: {name: hello}
spec:
  selector: {app: hello}
  ports: [{port: 80, targetPort: 8080}]
"""


def pod(agent: Agent) -> str:
    return f"""---
apiVersion: v1
kind: Pod
metadata: {{name: hello-of-{agent.name}, labels: {{app: hello}}}}
spec:
  nodeSelector: {{kubernetes.io/hostname: {agent.name}}}
  terminationGracePeriodSeconds: 1
  containers:
  - name: web
    image: localhost/edgek-hello:1
    env: [{{name: NODE_NAME, value: {agent.name}}}]
"""


class Known(Namespace):
    """One that somebody else made."""

    def __init__(self, name: str) -> None:
        self.name, self.path = name, f"/run/netns/{name}"


class Agent:
    """One host of `scripts/cluster`, as its operator sees it."""

    def __init__(self, fields: dict) -> None:
        self.name: str = fields["name"]
        self.space = Known(fields["netns"])
        self.state, self.log = Path(fields["state_dir"]), Path(fields["log"])
        self._prefix: list[str] = fields["exec"]

    def edgek(self, *argv: str, words: str = "") -> str:
        return command(*self._prefix, "edgek", *argv, words=words)

    def hears_from(self, where: str, names: set[str]) -> None:
        """Asks until every one of these nodes' pods has answered, and nobody else."""
        until, heard = time.monotonic() + AGENTS_S, set()
        while heard != names:
            assert time.monotonic() < until, f"{where}: {heard}, not {names}"
            heard.add(command(*self._prefix, "curl", "-sS", "-m60", f"http://{where}/").split()[1])


@contextlib.contextmanager
def cluster(*flags: str) -> Iterator[list[Agent]]:
    program = str(ROOT / "scripts" / "cluster")
    made = json.loads(command(program, "up", *flags))
    yield [Agent(fields) for fields in made["nodes"]]
    command(program, "down")


def command(*argv: str, words: str = "") -> str:
    done = subprocess.run(
        argv, input=words, capture_output=True, text=True, check=False, timeout=AGENTS_S
    )
    assert done.returncode == 0, f"{argv}: {done.stdout[-2000:]}{done.stderr[-4000:]}"
    return done.stdout


if __name__ == "__main__":
    {s.__name__: s for s in SCENARIOS}[sys.argv[1]]()
    print("passed:", sys.argv[1])
