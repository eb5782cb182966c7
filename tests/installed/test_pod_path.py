"""Each fault of the pods' path is told, and the printed steps mend it.

`cellar` joins anew through each fault, mostly at `attic`, and `shed` has the last release.
It is one story, in which pods' own packets show what is true.
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.installed.harness import pod_paths
from tests.installed.harness.host import PATIENCE_S, Host
from tests.installed.harness.pod_paths import (
    NOTHING,
    ONLY_SMALL,
    RunningPod,
    assert_pods_talk,
    name_of,
    pod_paths_of,
    said,
)
from tests.support import release
from tests.support.network.netns import sh
from tests.support.network.routers import Router, filtering_switch, ip
from tests.support.polling import until, until_equal

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not release.is_available(), reason="needs the history of the repository"),
]

needs_vpn = pytest.mark.skipif(not shutil.which("wireguard-go"), reason="needs wireguard-go")

HOME, PUBLIC, FAR = "192.168.50.10", "203.0.113.2", "198.51.100.7"
NO_PATH = "Pods on {} cannot reach pods on {}, although the hosts hear each other."
LOSES = "Pods on {} lose large packets to pods on {}"
REACHES = "Pods on {} reach pods on {}."
Site = tuple[Host, Host, Host]


@pytest.fixture(scope="module")
def site(boot) -> Site:
    def installed(name: str) -> Host:
        host = boot(name)
        pod_paths.install(host, is_released=name == "shed")
        return host

    with ThreadPoolExecutor() as pool:
        attic, cellar, shed = pool.map(installed, ("attic", "cellar", "shed"))
    attic.run("edgek apply -f -", pod_paths.WEB)
    return attic, cellar, shed


@pytest.fixture
def internet(site: Site) -> Iterator[Router]:
    with Router() as router:
        yield router


@contextmanager
def visiting(issuer: Host, guest: Host) -> Iterator[None]:
    """Restart a host that was moved, and remove it afterwards if it has joined."""
    guest.run("systemctl restart edgek")
    try:
        yield
    finally:
        if name_of(guest) in issuer.members():
            issuer.run(f"edgek node remove {name_of(guest)} --yes --force")
            # A DaemonSet is Unsettled once it has lost three pods on a host, so make a new one.
            issuer.run("edgek delete daemonset web")
            until(lambda: not issuer.get("pods")["items"], "its pods are gone", PATIENCE_S)
            issuer.run("edgek apply -f -", pod_paths.WEB)


def join(host: Host, issuer: Host, exit_code: int = 0) -> str:
    done = host.attempt("edgek join - --discard", issuer.run("edgek token create"))
    assert done.returncode == exit_code, done.stdout + done.stderr
    return " ".join(f"{done.stdout} {done.stderr}".split())


@contextmanager
def vpn(server: Host, home: Host, keys: Path) -> Iterator[None]:
    """A WireGuard link of the owner's, which the host at home keeps open through its router."""
    for number in (1, 2):
        sh(f"wg genkey | tee {keys}/{number} | wg pubkey > {keys}/{number}.pub")
    ways = "", f"endpoint {server.address}:51820 persistent-keepalive 5"
    with ExitStack() as stack:
        for number, host, way in zip((1, 2), (server, home), ways, strict=True):
            device, other = f"{host.name.partition('-')[0]}v{number}", 3 - number
            argv = ["nsenter", f"--net=/run/netns/{host.netns}", "wireguard-go", "-f", device]
            quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
            stack.callback(stack.enter_context(subprocess.Popen(argv, **quiet)).terminate)
            until(Path(f"/run/wireguard/{device}.sock").exists, "wireguard-go listens")
            peer = f"peer $(cat {keys}/{other}.pub) allowed-ips 100.64.0.{other}/32 {way}"
            sh(f"wg set {device} private-key {keys}/{number} listen-port 51820 {peer}")
            ip(host.netns, f"address add 100.64.0.{number}/24 dev {device}")
            ip(host.netns, f"link set {device} mtu 1280 up")
        yield


def assert_is_told(host: Host, peer: Host, state: str, headline: str, *facts: str) -> None:
    """`members` and `status` tell it unasked, and so do `why` and `doctor`."""
    here, there = name_of(host), name_of(peer)
    until_equal(lambda: pod_paths_of(host).get(there, {}).get("state"), state, PATIENCE_S)
    assert re.search(rf"^{there} .*{state}", host.run("edgek members"), re.M)
    either = headline.format(here, there), headline.format(there, here)
    until(
        lambda: re.search(
            "|".join(it.rstrip(".") for it in either), said(host, "edgek status"), re.I
        ),
        lambda: said(host, "edgek status"),
        PATIENCE_S,
    )
    for command in (f"edgek why node/{there}", "edgek doctor"):
        text = said(host, command)
        assert all(it in text for it in (either[0], *facts)), text
    status = said(host, "edgek status -v")
    assert all(it in status for it in ("Unsettled", *facts)), status
    assert "all checks pass" not in status


def assert_is_mended(attic: Host, cellar: Host, shed: Host) -> None:
    """The pods talk, and the verdict goes without a question that starts a probe."""
    assert_pods_talk(attic, cellar, shed)
    for host in (attic, cellar):
        until_equal(
            lambda host=host: [it["state"] for it in pod_paths_of(host).values()],
            ["ok", "ok"],
            PATIENCE_S,
        )
    for host in (attic, cellar, shed):
        host.settle()
        until(lambda host=host: "pods on" not in said(host, "edgek status"), "no warning is left")
    assert REACHES.format("cellar", "shed") in said(cellar, "edgek why node/shed")


@contextmanager
def node_ip(host: Host, address: str) -> Iterator[None]:
    settings = host.path("/etc/edgek/agent.toml")
    before = settings.read_text() if settings.exists() else ""
    settings.write_text(f'node_ip = "{address}"\n{before}')
    try:
        host.run("systemctl restart edgek")
        yield
    finally:
        settings.write_text(before)


@needs_vpn
def test_nat_is_refused_and_a_vpn_is_then_chosen(site, internet, tmp_path):
    attic, cellar, _ = site
    internet.serve_switch(attic)
    internet.add_home(cellar, HOME, PUBLIC)
    with ExitStack() as later, visiting(attic, cellar):
        refusal = join(cellar, attic, exit_code=1)
        assert "behind NAT" in refusal
        assert "connect both hosts to a VPN" in refusal
        assert f'node_ip = "{PUBLIC}"' not in refusal
        assert list(attic.members()) == ["attic"]

        later.enter_context(vpn(attic, cellar, tmp_path))
        assert REACHES.format("cellar", "attic") in join(cellar, attic)
        assert_pods_talk(attic, cellar)
        rows = json.loads(attic.run("edgek members -o json"))["members"]
        assert [row["address"] for row in rows] == ["100.64.0.1", "100.64.0.2"]
        attic.settle()


@pytest.fixture(scope="module")
def pair(site: Site) -> Site:
    """The same hosts, of which `attic` and `shed` are members and share a switch. A cluster admits
    the release only while a member has it, so `shed` is the founder."""
    attic, cellar, shed = site
    # It may not have heard of its removal from attic's first cluster, which ends here.
    cellar.run("edgek uninstall --purge --yes")
    pod_paths.install(cellar)
    shed.run("edgek apply -f -", pod_paths.WEB)
    join(attic, shed)
    assert_pods_talk(attic, shed)
    return site


def test_the_release_is_refused_behind_nat_until_the_named_ports_are_forwarded(
    boot, pair, internet
):
    attic, _, shed = pair
    barn = boot("barn")
    pod_paths.install(barn, is_released=True)
    internet.serve_switch(attic, shed)
    home = internet.add_home(barn, HOME, PUBLIC)
    with visiting(attic, barn):
        refusal = join(barn, attic, exit_code=1)
        assert "behind NAT" in refusal
        assert sorted(attic.members()) == ["attic", "shed"]

        ports = re.search(f"forward (.*) from {PUBLIC} to barn", refusal)[1]
        for protocols, port in re.findall(r"((?:TCP|UDP)(?: and UDP)?) (\d+)", ports):
            for protocol in protocols.lower().split(" and "):
                home.forward_port(protocol, int(port), HOME)
        join(barn, attic)
        assert_pods_talk(attic, barn)
        assert REACHES.format("attic", "barn") in said(attic, "edgek why node/barn")
        attic.settle()


def test_a_closed_tunnel_port(pair, internet):
    attic, cellar, shed = pair
    internet.serve_switch(attic, shed)
    internet.take(cellar, FAR)
    with visiting(attic, cellar):
        with internet.closed_port("udp", 4789):
            joined = join(cellar, attic)
            assert NO_PATH.format("cellar", "attic") in joined
            assert f"open UDP 4789 in the firewall between {FAR} and {attic.address}" in joined
            assert RunningPod(cellar).reaches(RunningPod(attic)) == NOTHING
            assert RunningPod(shed).reaches(RunningPod(cellar)) == NOTHING
            facts = "open UDP 4789 in the firewall between", FAR, "the Service web."
            assert_is_told(cellar, shed, "no-path", NO_PATH, shed.address, *facts)
            assert_is_told(attic, cellar, "no-path", NO_PATH, attic.address, *facts)
            assert REACHES.format("attic", "shed") in said(attic, "edgek why node/shed")
        assert_is_mended(*pair)


def test_a_switch_that_drops_foreign_addresses(pair):
    attic, cellar, shed = pair
    with visiting(attic, cellar):
        with filtering_switch(cellar):
            joined = join(cellar, attic)
            assert NO_PATH.format("cellar", "attic") in joined
            assert RunningPod(cellar).reaches(RunningPod(attic)) == NOTHING
            assert RunningPod(shed).reaches(RunningPod(cellar)) == NOTHING
            facts = "the pods' addresses", 'network_encryption = "wireguard"'
            assert all(it in joined for it in facts), joined
            assert "4789" not in joined
            assert_is_told(cellar, shed, "no-path", NO_PATH, *facts)
            assert_is_told(attic, cellar, "no-path", NO_PATH, *facts)
            # The test takes this step, because the first needs a kernel with WireGuard.
            assert "turn off the check of source addresses" in json.dumps(attic.status())
        assert_is_mended(*pair)


def test_a_black_hole_for_large_packets(pair, internet):
    attic, cellar, shed = pair
    hosts = {name_of(host): host for host in pair}
    internet.serve_switch(attic, shed)
    internet.take(cellar, FAR)
    with internet.black_hole(*pair), visiting(attic, cellar):
        assert LOSES.format("cellar", "attic") in join(cellar, attic)
        assert RunningPod(cellar).reaches(RunningPod(attic)) == ONLY_SMALL
        assert RunningPod(shed).reaches(RunningPod(cellar)) == ONLY_SMALL
        assert_is_told(attic, cellar, "loses-large-packets", LOSES)
        assert_is_told(cellar, shed, "loses-large-packets", LOSES)

        steps = re.findall(r"on host (\w+), [^`]*`sudo ([^`]*)`", said(cellar, "edgek doctor"))
        assert {name for name, _ in steps} == set(hosts)
        for name, command in steps:
            hosts[name].run(command)
        assert_is_mended(*pair)


@needs_vpn
def test_nat_is_told_after_a_member_has_moved_behind_it(pair, internet, tmp_path):
    attic, cellar, shed = pair
    shed.run("edgek node remove attic --yes --force")  # The VPN has two ends.
    attic.shut_down()
    with ExitStack() as later, visiting(shed, cellar):
        join(cellar, shed)
        assert_pods_talk(shed, cellar)
        internet.serve_switch(shed)
        internet.add_home(cellar, HOME, PUBLIC)
        cellar.run("systemctl restart edgek")
        facts = "behind NAT", "connect the hosts by a VPN, set node_ip"
        assert RunningPod(cellar).reaches(RunningPod(shed)) == NOTHING
        assert_is_told(cellar, shed, "no-path", NO_PATH, *facts)

        later.enter_context(vpn(shed, cellar, tmp_path))
        later.enter_context(node_ip(shed, "100.64.0.1"))
        later.enter_context(node_ip(cellar, "100.64.0.2"))
        assert_pods_talk(shed, cellar)
        until_equal(lambda: pod_paths_of(cellar).get("shed", {}).get("state"), "ok", PATIENCE_S)
        cellar.settle()
