"""Makes a light host's link slow or lossy at its switch, and runs work that could suffer."""

import json
import subprocess
import sys
import time
from contextlib import contextmanager

from tests.e2e.harness.three_hosts import APP, ready
from tests.support.paths import ROOT
from tests.support.polling import until

BLACKOUTS_S = (4, 8, 3, 6, 5, 7)
JOB = """\
apiVersion: batch/v1
kind: Job
metadata: {name: long}
spec:
  template:
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 0
      containers: [{name: work, image: "localhost/edgek-hello:1", command: [sleep, "86400"]}]
"""


class Cable:
    def __init__(self, node):
        self.switch = f"ek-{node.state_dir.parent.name}-sw"
        self.port = node.name.replace("node", "port")

    def run(self, *argv, script=None):
        argv = ["ip", "netns", "exec", self.switch, *argv]
        return subprocess.check_output(argv, input=script, text=True)

    def carried_bytes(self):
        """Both directions, with Ethernet's headers."""
        counts = json.loads(self.run("ip", "-j", "-s", "link", "show", self.port))[0]["stats64"]
        return counts["rx"]["bytes"] + counts["tx"]["bytes"]

    @contextmanager
    def losing(self, percent):
        """Drops that share of the frames in each direction."""
        table = f"table bridge loss{percent}"
        drop = "drop" if percent == 100 else f"numgen random mod 100 < {percent} drop"
        rules = f"iifname {self.port} {drop}; oifname {self.port} {drop};"
        hook = "type filter hook forward priority -5;"
        self.run("nft", "-f-", script=f"{table} {{ chain lose {{ {hook} {rules} }}; }}\n")
        try:
            yield
        finally:
            self.run("nft", f"delete {table}")

    def blackout(self, seconds):
        with self.losing(100):
            time.sleep(seconds)

    @contextmanager
    def delayed(self, round_trip_s):
        detour = """link add br1 up type bridge
            tuntap add near mode tap
            tuntap add far mode tap
            link set near master br0 up
            link set far master br1 up\n"""
        self.run("ip", "-batch", "-", script=detour)
        ends = [self.switch, "near", self.switch, "far", str(round_trip_s)]
        with subprocess.Popen([sys.executable, "-m", "tests.site.link", *ends], cwd=ROOT) as relay:
            try:
                until(lambda: "state UP" in self.run("ip", "link", "show", "far"), "the relay")
                self.run("ip", "link", "set", self.port, "master", "br1")
                yield
            finally:
                relay.terminate()
                self.run("ip", "link", "set", self.port, "master", "br0")
                for device in ("near", "far", "br1"):
                    self.run("ip", "link", "delete", device)


def start_work(nodes):
    """Runs a Job on the last host, from where it may move, and a stateless pod for each host."""
    first = nodes[0]
    for node in nodes[:-1]:
        first.edgek("cordon", node.name)
    first.apply(JOB)
    first.settled()
    for node in nodes[:-1]:
        first.edgek("uncordon", node.name)
    first.apply(APP.replace("replicas: 3", f"replicas: {len(nodes)}"))
    first.settled()
    assert nodes[-1].name in ready(first).values()


@contextmanager
def watching_pods(node):
    """Yields a function that returns the names of all pods so far that begin with a prefix."""
    path = node.projects_dir / "pods-seen"
    argv = [*node.prefix, "edgek", "get", "pods", "--watch"]
    with path.open("w") as out, subprocess.Popen(argv, stdout=out) as watch:

        def seen(prefix):
            assert watch.poll() is None, "the watch has ended"
            return {word for word in path.read_text().split() if word.startswith(prefix)}

        try:
            until(lambda: seen("long-"), "the watch lists the pods")
            yield seen
        finally:
            watch.terminate()
