"""On two real hosts, Cyclone DDS and Avahi find their group with their default settings."""

import json
import re
import socket
import tempfile
from pathlib import Path

import pytest

from tests.e2e.conftest import cluster, hosts
from tests.installed.harness import cache
from tests.support.network.netns import Namespace, sh
from tests.support.polling import until

NAME, IMAGE = "mcast", "localhost/discovery:1"
GROUP, PORT = "239.255.0.9", 9999
IP_TRANSPARENT = 19
PROGRAMS = f"""
sed -i 's/.*enable-dbus.*/enable-dbus=no/' /etc/avahi/avahi-daemon.conf
avahi-daemon --no-drop-root --no-chroot --no-rlimits 2> /tmp/avahi.log &
socat -u UDP4-RECV:{PORT},ip-add-membership={GROUP}:eth0 - &
exec ddsperf pub 5Hz sub
"""
COMMAND = json.dumps(["sh", "-c", PROGRAMS])
PODS = {
    "talker": ("lab", "node1"),
    "near": ("lab", "node1"),
    "far": ("lab", "node2"),
    "shielded": ("lab", "node2"),
    "outside": ("default", "node1"),
}
LAB = """
apiVersion: v1
kind: Namespace
metadata: {name: lab, labels: {edgek.dev/multicast: "true"}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: shield, namespace: lab}
spec: {podSelector: {matchLabels: {app: shielded}}, policyTypes: [Ingress]}
""" + "".join(
    f"""---
apiVersion: v1
kind: Pod
metadata: {{name: {name}, namespace: {namespace}, labels: {{app: {name}}}}}
spec: {{nodeName: {node}, containers: [{{name: c, image: "{IMAGE}", command: {COMMAND}}}]}}
"""
    for name, (namespace, node) in PODS.items()
)
COMPOSE = "name: robots\nservices:\n" + "".join(
    f'  {name}: {{image: "{IMAGE}", hostname: {name}, command: {COMMAND}}}\n'
    for name in ("arm", "camera")
)
pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]


def test_a_group_finds_itself_and_nobody_else_hears_or_speaks():
    def logs(name):
        return first.edgek("logs", "-n", PODS[name][0], name)

    def inside(name, *argv, **options):
        return first.edgek("exec", "-i", "-n", PODS[name][0], name, "--", *argv, **options)

    def lookup(name):
        return "getent", "-s", "mdns4_minimal", "ahostsv4", f"{name}.local"

    def say(word, *listeners):
        def is_heard():
            inside("talker", "socat", "-u", "-", f"UDP4-DATAGRAM:{GROUP}:{PORT}", input=f"{word}\n")
            return all(word in logs(name) for name in listeners)

        until(is_heard, f"{listeners} hear {word}")

    def forge(sender, word):
        with stranger.socket(socket.SOCK_DGRAM) as sock:
            sock.setsockopt(socket.IPPROTO_IP, IP_TRANSPARENT, 1)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
            sock.bind((addresses[sender], 0))
            sock.sendto(f"{word}\n".encode(), (GROUP, PORT))

    image = str(cache.discovery())
    with tempfile.TemporaryDirectory() as folder, Namespace("stranger") as stranger:
        Path(folder).chmod(0o755)
        (settings := Path(folder, "agent.toml")).touch(0o644)
        with hosts(2, NAME, f"--flag=--config={settings}") as (first, second):
            for node in (first, second):
                node.edgek("image", "import", image)
            first.apply(LAB)
            (file := first.projects_dir / "compose.yaml").write_text(COMPOSE)
            first.edgek("compose", "-f", str(file), "up", "-d", "--wait", timeout=180)
            first.settled("180s")
            pods = first.json("get", "pods", "-n", "lab")["items"]
            addresses = {pod["metadata"]["name"]: pod["status"]["podIP"] for pod in pods}

            for name in ("near", "far"):
                until(lambda n=name: "participant talker" in logs(n), f"{name} finds the talker")
                until(lambda n=name: re.search(r"total [1-9]", logs(n)), f"{name} gets samples")
                until(
                    lambda n=name: addresses["talker"] in inside(n, *lookup("talker"), check=False),
                    f"{name} resolves talker.local",
                )
            in_arm = "compose", "-f", str(file), "exec", "-T", "arm", *lookup("camera")
            until(lambda: first.edgek(*in_arm, check=False), "a Compose service resolves another")
            say("hello", "near", "far")
            for name in ("shielded", "outside"):
                assert not re.search("hello|participant (talker|arm)", logs(name))
                assert not inside(name, *lookup("talker"), check=False)
            why = first.edgek("why", "-n", "lab", "pod/talker")
            assert "multicast and broadcast with the namespace lab" in why
            assert "does not pass both ways with pod shielded" in why

            stranger.sh(f"ip link add eth0 up type veth peer name stranger netns ek-{NAME}-sw")
            sh(f"ip -n ek-{NAME}-sw link set stranger master br0 up")
            until(lambda: forge("far", "plain") or "plain" in logs("near"), "a plain site hears it")

            settings.write_text('network_encryption = "require"\n')
            for node in (first, second):
                cluster("restart", node.name, name=NAME)
            told = "limited on node node1: none passes to or from node2"
            until(lambda: told in first.edgek("why", "-n", "lab", "pod/talker"), "why tells it")
            assert "multicast" not in first.edgek("status")
            for sender in ("far", "talker"):
                forge(sender, "forged")
            say("encrypted", "near")
            assert "forged" not in logs("near")
            assert not re.search("forged|encrypted", second.edgek("logs", "-n", "lab", "far"))
