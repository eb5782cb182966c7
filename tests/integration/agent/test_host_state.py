"""The manual's commands for a host's state, run against real agents in a network namespace.

The commands are read from the page. Their paths get the test's folder as a prefix, `sudo` runs its
arguments, and `systemctl` stops and starts the test's agent.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest

import edgek
from tests.support.network import netns

pytestmark = pytest.mark.netns

PAGE = (Path(edgek.__file__).parent / "docs" / "host-state.md").read_text()
EDGEK = [sys.executable, "-c", "from edgek.cli.main import main; main()"]
DROPPED = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: dropped}\n"
# The agent holds the lock for as long as it runs.
SYSTEMCTL = """#!/bin/sh
[ "$2" = edgek ] || exit 5
cd "$(dirname "$0")/.."
case $1 in
start) flock lock sh -c 'echo $$ >pid; exec "$@"' - AGENT >>log 2>&1 & ;;
stop) flock -n lock true || kill "$(cat pid)"; flock lock true ;;
*) exit 5 ;;
esac
"""


class StatefulAgent:
    def __init__(self, root, network, number):
        self.root, self.state, self.etc = root, root / "var/lib/edgek", root / "etc/edgek"
        self.socket = root / "run/edgek.sock"
        self.agent = [
            "nsenter", f"--net={network.path}", *EDGEK, "agent", "--network=false",
            f"--node-name=n{number}", f"--node-ip=192.0.2.{number}",
            f"--peer-port={7370 + number}", f"--gossip-port={7940 + number}",
            f"--state-dir={self.state}", f"--run-dir={root / 'run'}", f"--manifests-dir={self.etc}",
            f"--podman-socket={root / 'no-podman'}", "--exec-spawn=false", "--socket-group=root",
        ]  # fmt: skip
        network.sh(f"ip address add 192.0.2.{number}/32 dev lo")
        for folder in (self.state, self.etc, root / "bin"):
            folder.mkdir(parents=True)
        systemctl = SYSTEMCTL.replace("AGENT", shlex.join(self.agent))
        for name, text in {"sudo": '#!/bin/sh\nexec "$@"\n', "systemctl": systemctl}.items():
            (root / "bin" / name).write_text(text)
            (root / "bin" / name).chmod(0o755)

    def sh(self, script, check=True):
        env = {**os.environ, "PATH": f"{self.root / 'bin'}:{os.environ['PATH']}"}
        return subprocess.run(["sh", "-ec", script], env=env, check=check).returncode

    def follow(self, heading, check=True):
        """Runs the first block of commands under a heading of the page."""
        script = re.search(rf"^## {heading}\n.*?```sh\n(.*?)```", PAGE, re.S | re.M)[1]
        return self.sh(re.sub(r"(?<=\s)/", f"{self.root}/", script), check)

    def start(self):
        self.sh("systemctl start edgek")
        self.objects()

    def stop(self):
        self.sh("systemctl stop edgek")

    def refusal(self):
        done = subprocess.run(self.agent, capture_output=True, text=True, timeout=120)
        assert done.returncode != 0
        assert "Traceback" not in done.stderr
        assert "away" not in done.stderr
        return " ".join(done.stderr.split())

    def edgek(self, *arguments, check=True):
        command = [*EDGEK, "--socket", self.socket, *arguments]
        done = subprocess.run(command, capture_output=True, text=True)
        assert not (check and done.returncode), done.stderr
        return done.stdout

    def objects(self, until=lambda _: True):
        """Name -> uid and data of the ConfigMaps and Secrets, once `until` accepts them."""
        deadline = time.monotonic() + 120
        while time.monotonic() < deadline:
            if answer := self.edgek("get", "configmaps,secrets", "-o", "json", check=False):
                items = json.loads(answer)["items"]
                found = {
                    i["metadata"]["name"]: (i["metadata"]["uid"], i.get("data")) for i in items
                }
                if until(found):
                    return found
            time.sleep(0.1)
        pytest.fail((self.root / "log").read_text())

    def fill(self):
        (self.etc / "app.yaml").write_text(DROPPED)
        self.start()
        self.objects(lambda found: "dropped" in found)
        self.edgek("create", "secret", "generic", "login", "--from-literal=password=sesame")
        return self.objects()

    def lose_disk(self):
        """Leaves a fresh installation, which has an identity and a store of its own."""
        self.stop()
        for folder in (self.state, self.etc):
            shutil.rmtree(folder)
            folder.mkdir()
        self.start()
        assert self.objects() == {}


@pytest.fixture
def hosts(tmp_path_factory):
    netns.skip_unless_possible()
    with netns.Namespace("backup") as network:
        made = [StatefulAgent(tmp_path_factory.mktemp("h"), network, number) for number in (1, 2)]
        yield made
        for host in made:
            host.stop()


def test_a_lone_host_is_restored_on_a_new_disk(hosts):
    host = hosts[0]
    before = host.fill()
    rows = host.state / "volumes/pvc-1/rows"
    rows.parent.mkdir(parents=True)
    rows.write_text("old")
    host.follow("Save a host's state")
    assert host.objects() == before
    host.follow("The data in volumes")
    host.lose_disk()
    host.sh(re.sub(r"(?<=\s)/", f"{host.root}/", re.search(r"`(sudo tar -xzf .*?)`", PAGE)[1]))
    assert rows.read_text() == "old"
    rows.write_text("new")
    host.follow("Restore a host's state")
    assert rows.read_text() == "new", "restoring the state leaves the data in volumes alone"
    assert host.objects() == before
    assert (host.etc / "app.yaml").read_text() == DROPPED
    host.edgek("create", "configmap", "later")

    archive = host.root / "var/backups/edgek/state.tar.gz"
    archive.write_bytes(archive.read_bytes()[:-100])
    assert host.follow("Restore a host's state", check=False) != 0
    assert host.objects().keys() == {*before, "later"}, "a cut archive changes nothing"


def test_a_member_is_restored_and_catches_up(hosts):
    first, member = hosts
    before = first.fill()
    member.start()
    joining = [*EDGEK, "--socket", member.socket, "join", "-"]
    with subprocess.Popen(joining, stdin=subprocess.PIPE, text=True) as join:
        join.stdin.write(first.edgek("token", "create"))
        join.stdin.close()
        # The agent ends, and counts on systemd to start it again as a member.
        member.sh(f"flock -w 120 {member.root}/lock true; systemctl start edgek")
    assert join.returncode == 0
    member.objects(lambda found: found == before)
    member.follow("Save a host's state")
    member.objects()
    member.edgek("create", "configmap", "since")
    first.objects(lambda found: "since" in found)
    member.lose_disk()
    first.edgek("delete", "secret", "login")
    member.follow("Restore a host's state")
    now = member.objects(lambda found: found.keys() == {"dropped", "since"})
    assert now == first.objects()
    member.edgek("create", "configmap", "after")
    assert first.objects(lambda found: "after" in found).keys() == {"dropped", "since", "after"}

    member.stop()
    (member.state / "node.key").rename(member.root / "node.key")
    assert "node.key: this node's key is missing" in member.refusal()
    (member.root / "node.key").rename(member.state / "node.key")
    (member.state / "store").rename(member.state / "store.damaged")
    member.start()
    member.objects(lambda found: found.keys() == {"dropped", "since", "after"})


def test_a_copy_of_only_the_store_starts_by_following_the_hints(hosts):
    host = hosts[0]
    before = host.fill()
    host.stop()
    copy = host.state.rename(host.root / "copy")
    host.start()
    host.stop()
    shutil.copytree(copy / "store", host.state / "store", dirs_exist_ok=True)
    assert "it belongs to another cluster" in host.refusal()
    (host.state / "identity.json").unlink()
    said = host.refusal()
    assert "identity.json is missing" in said
    assert not (host.state / "identity.json").exists()
    (host.state / "identity.json").write_text(re.search(r"\{.*\}", said)[0])
    assert "restore secrets.key" in host.refusal()
    shutil.copy(copy / "secrets.key", host.state)
    host.start()
    assert host.objects() == before
    host.edgek("create", "configmap", "later")
