"""Discovery between hosts on a real switch, and who must not be answered."""

import contextlib
import subprocess
import sys

import pytest

from tests.support.network import netns

pytestmark = pytest.mark.netns
ANSWER = """
import sys, trio
from edgek.config import Config
from edgek.cluster.discovery import task
async def main():
    async with trio.open_nursery() as nursery:
        await nursery.start(task.run, Config(node_name="attic"), "c")
        print("ready", flush=True)
trio.run(main)
"""
ASK = """
from edgek.cluster.discovery import ask
from edgek.host.facts.broadcast import networks
print(networks())
for near in ask.ask(networks(), 7947, 0.5): print(near.name, near.address, near.peer_port)
"""


@contextlib.contextmanager
def answering(space):
    process = subprocess.Popen(
        ["nsenter", f"--net={space.path}", sys.executable, "-c", ANSWER],
        stdout=subprocess.PIPE, text=True,
    )  # fmt: skip
    try:
        assert process.stdout.readline() == "ready\n"
        yield
    finally:
        process.kill()
        process.wait()
        process.stdout.close()


def test_a_host_of_the_lan_is_found_without_a_default_route():
    netns.skip_unless_possible()
    with netns.topology() as (here, there), answering(there):
        told = netns.python_in(here, "", ASK).stdout.splitlines()
        assert told == ["('192.0.2.255',)", "attic 192.0.2.2 7373"]


def test_an_answer_does_not_leave_the_lan():
    """Asked across a router, as nobody who broadcasts can be: the answer's TTL is 1."""
    netns.skip_unless_possible()
    with netns.topology() as (router, there), netns.Namespace("far") as far:
        router.sh(f"ip link add down0 type veth peer name down0 netns {far.name}")
        for space, address in ((router, "198.51.100.1"), (far, "198.51.100.2")):
            space.sh(f"ip addr add {address}/24 dev down0")
            space.sh("ip link set down0 up")
        router.sh("sysctl -qw net.ipv4.ip_forward=1")
        far.sh("ip route add default via 198.51.100.1")
        there.sh("ip route add default via 192.0.2.1")
        ask = ASK.replace("networks()", "['192.0.2.2']")
        with answering(there):
            assert netns.python_in(router, "", ask).stdout.count("attic") == 1
            assert netns.python_in(far, "", ask).stdout == "['192.0.2.2']\n"
