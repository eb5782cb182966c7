"""The two older releases beside this edgek, on three real hosts. The tests run in order.

node1 runs this edgek throughout. node3 starts with the release of feature level 1, and is upgraded,
downgraded and upgraded again. node2 runs the release of level 2, which then stores one of
everything, and is upgraded and downgraded too. In the end node3 is emptied, restored and joined.

A switch changes only the agent. `Node.edgek` stays the command that the host started with.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from edgek.api.levels import LEVEL
from edgek.api.presentation import present
from edgek.host.install.sample import root_tar
from tests.e2e.conftest import NAME as E2E
from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.releases import (
    HELLO,
    IMPORTED,
    TOUR,
    TOUR_OF_LEVEL_2,
    Trio,
    checked_out,
    command,
    copied,
    keys,
    levels,
    served,
    stored,
    together,
    tour,
)
from tests.e2e.harness.volumes import inside, manifest
from tests.support import release
from tests.support.paths import ROOT
from tests.support.pods import archives
from tests.support.polling import until
from tests.support.release import LEVEL_1, LEVEL_2

NAME = f"o{E2E}"[:8]
TUNED = """
apiVersion: v1
kind: Pod
metadata: {name: tuned}
spec:
  nodeName: node3
  securityContext: {sysctls: [{name: net.ipv4.tcp_syncookies, value: "0"}]}
  containers: [{name: main, image: "localhost/edgek-hello:1"}]
"""
CONTROLLER = """
apiVersion: v1
kind: ReplicationController
metadata: {name: legacy}
spec:
  replicas: 0
  template:
    metadata: {labels: {app: legacy}}
    spec: {containers: [{name: main, image: "localhost/edgek-hello:1"}]}
"""
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(300),
    pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git"),
]


@pytest.fixture(scope="module")
def released() -> Iterator[dict[str, Path]]:
    with checked_out(LEVEL_1) as first, checked_out(LEVEL_2) as second:
        yield {LEVEL_1: first, LEVEL_2: second}


@pytest.fixture(scope="module")
def three(released) -> Iterator[Trio]:
    checkouts = f"--checkout=2={released[LEVEL_2]}", f"--checkout=3={released[LEVEL_1]}"
    with hosts(3, NAME, *checkouts) as nodes:
        yield nodes


@pytest.fixture(scope="module")
def backup(released) -> tuple[str, ...]:
    """The arguments that name a backup file and its passphrase."""
    folder = released[LEVEL_2]
    (folder / "pass").write_text("correct horse\n")
    return str(folder / "shelf.age"), f"--passphrase-file={folder / 'pass'}"


def switch(node: Node, checkout: Path) -> None:
    cluster("restart", node.name, f"--checkout={checkout}", name=NAME)


def refusal(node: Node, *argv: str, **kw) -> str:
    done = node.run("edgek", *argv, check=False, **kw)
    assert done.returncode == 1, done.stdout + done.stderr
    return done.stderr


def meet(*nodes: Node) -> None:
    for node in nodes:
        until(lambda n=node: {m["state"] for m in n.json("members")["members"]} == {"alive"}, "met")


def admits(node: Node, kubeconfig: Path) -> None:
    """This edgek's command reads a Secret with the kubeconfig that node2 wrote."""
    argv = command(ROOT), f"--kubeconfig={kubeconfig}", "--context=ada@node2", "get", "secrets"
    until(lambda: "kept" in node.run(*argv, check=False).stdout, "the kubeconfig works")


def test_the_releases_are_full_members(three: Trio):
    first, second, old = three
    old.edgek("apply", "-f", str(HELLO))
    old.edgek("create", "secret", "generic", "kept", "--from-literal=word=plum")
    first.edgek("scale", "deployment/hello", "--replicas=3")
    old.edgek("rollout", "status", "deployment/hello")
    assert {p["spec"]["nodeName"] for p in first.json("get", "pods")["items"]} == {
        "node1", "node2", "node3",
    }  # fmt: skip
    shown = {m["name"]: m["featureLevel"] for m in first.json("members")["members"]}
    assert shown == {"node1": LEVEL, "node2": 2, "node3": 1}
    old.edgek("label", "member", "node1", "touched=yes")
    assert levels(old) == levels(second) == {"node1": str(LEVEL), "node2": "2", "node3": None}
    assert first.json("get", "node", "node1")["status"]["storage"], "a field that it does not know"
    old.edgek("label", "node", "node1", "touched=yes")
    assert "Ready" in old.edgek("get", "node", "node1").split()


def test_the_released_commands_get_from_the_new_agent_all_that_they_got(three: Trio, released):
    first, second, old = three
    checkouts = [released[commit] for commit in (LEVEL_1, LEVEL_1, LEVEL_2, LEVEL_2)]
    found = together(tour, [TOUR] * 4, checkouts, (old, first, second, first))
    assert found[0] - found[1] == set()
    assert found[2] - found[3] == set()


def test_level_1_relays_the_names_of_writers_without_showing_them(three: Trio):
    first, second, old = three
    first.edgek("create", "configmap", "fought", "--from-literal=k=0")
    until(lambda: shown(old), "the release has it")
    before = shown(old)
    for turn, node in enumerate((first, old) * 3):
        node.edgek(
            "patch", "configmap/fought", "-p", json.dumps({"data": {"k": str(turn % 2 + 1)}})
        )
        for other in three:
            until(lambda o=other, t=turn: shown(o).get("data") == {"k": str(t % 2 + 1)}, "it came")
    assert keys(shown(old), "") == keys(before, "")
    assert "fought" not in old.edgek("conflicts")
    for node in (first, second):
        reason = node.edgek("why", "configmap/fought")
        assert "by root with edgek patch on node1 and a client on node3" in reason
    first.edgek("delete", "configmap", "fought")


def shown(node: Node) -> dict:
    return json.loads(node.edgek("get", "configmap/fought", "-o", "json", check=False) or "{}")


def test_routes_and_metrics_are_kept(three: Trio):
    three[0].settled()
    new, *older = together(served, three)
    assert [old - new for old in older] == [set(), set()]


def test_newer_features_wait_for_level_1_even_while_it_is_away(three: Trio):
    first, _, old = three
    for text in (TUNED, CONTROLLER):
        assert "upgrade edgek on node3" in refusal(first, "apply", "-f", "-", input=text)
    assert "upgrade edgek on node3" in refusal(first, "create", "-f", "-", input=CONTROLLER)
    sysctls = {"sysctls": [{"name": "net.ipv4.tcp_syncookies", "value": "0"}]}
    patch = json.dumps({"spec": {"template": {"spec": {"securityContext": sysctls}}}})
    cluster("cut", old.name, name=NAME)
    try:
        cluster("restart", first.name, name=NAME)  # It forgets all that gossip has told it.
        assert "upgrade edgek on node3" in refusal(first, "patch", "deploy/hello", "-p", patch)
    finally:
        cluster("mend", name=NAME)


def test_the_store_of_level_1_opens_whole_and_it_can_go_back(three: Trio, released):
    first, _, old = three
    meet(old)
    old.settled()
    before = stored(old, "pods", present)  # The release's answers lack Kubernetes' defaults.
    cluster("cut", old.name, name=NAME)  # What it shows then comes from its own disk.
    switch(old, ROOT)
    after = stored(old, "pods")
    cluster("mend", name=NAME)
    assert {uid: after.get(uid) for uid in before} == before
    until(lambda: levels(first)["node3"] == str(LEVEL), "the upgrade is recorded")
    first.edgek("apply", "--dry-run", "-f", "-", input=CONTROLLER)
    switch(old, released[LEVEL_1])
    until(lambda: levels(first)["node3"] == "1", "the downgrade is recorded")
    assert "upgrade edgek on node3" in refusal(first, "apply", "-f", "-", input=CONTROLLER)
    assert old.json("get", "secret", "kept")["data"] == {"word": "cGx1bQ=="}


def test_a_refused_file_is_applied_after_the_last_upgrade(three: Trio):
    first, _, old = three
    (first.manifests_dir / "newer.yaml").write_text(f"{TUNED}---{CONTROLLER}")
    until(lambda: "upgrade edgek on node3" in first.edgek("events", "-A"), "the file is refused")
    switch(old, ROOT)
    until(lambda: "tuned" in old.edgek("get", "pods"), "the file is applied")
    assert "legacy" in first.edgek("get", "rc")
    old.edgek("wait", "pod/tuned", "--for=condition=Ready")
    assert old.edgek("exec", "tuned", "--", "cat", "/proc/sys/net/ipv4/tcp_syncookies") == "0\n"


def test_volumes_and_images_travel_to_and_from_level_2(three: Trio, released):
    """Each pod adds a line with its name to its volume whenever it starts."""
    first, second, _ = three
    meet(*three)
    image = second.state_dir / "ledger.tar"
    image.write_bytes(archives.docker(IMPORTED, layer=root_tar()))
    second.edgek("image", "import", str(image))
    docs = []
    for name, node in {"to-old": first, "to-new": second, "deleted": second}.items():
        text = manifest(name, f"echo {name} >> /data/rows; exec sleep 1000", image=IMPORTED)
        claim, pod = map(json.loads, text.split("\n---\n"))
        pod["spec"]["nodeName"] = node.name
        docs += claim, pod
    second.apply("\n---\n".join(map(json.dumps, docs)))

    def travel(name: str, source: Node, target: Node) -> None:
        until(lambda: inside(source, name, "cat /data/rows") == f"{name}\n", "it runs", 120)
        source.run(command(released[LEVEL_2]), "volume", "move", name, target.name)
        until(lambda: inside(target, name, "cat /data/rows") == f"{name}\n" * 2, "it has moved")
        assert target.json("get", "pod", name)["spec"]["nodeName"] == target.name
        replica = {"apiVersion": "edgek.dev/v1", "kind": "VolumeReplica"}
        spec = {"claimName": name, "nodeName": source.name}
        target.apply(json.dumps({**replica, "metadata": {"name": name}, "spec": spec}))
        until(lambda: copied(source, name), "the first pass is complete")

    together(travel, ("to-old", "to-new"), (first, second), (second, first))
    until(lambda: len(first.json("get", "pv")["items"]) == 3, "both sources are discarded")
    assert f"upgrade edgek on {second.name}: until" in first.edgek("status", check=False)


def test_level_2_stores_one_of_everything_and_its_command_is_served(three: Trio, released, backup):
    first, second, _ = three
    until(lambda: inside(second, "deleted", "cat /data/rows"), "it runs")
    second.edgek("delete", "pod,pvc", "deleted")
    second.edgek("volume", "snapshot", "to-old", "kept")
    inside(second, "to-old", "echo later >> /data/rows")
    (second.state_dir / "ada").write_text(second.edgek("user", "create", "ada", "--role=admin"))
    until(lambda: "deleted" in second.edgek("volume", "trash"), "it is in the trash")
    second.edgek("backup", *backup, "--volumes")
    old, new = together(tour, [TOUR_OF_LEVEL_2] * 2, [released[LEVEL_2]] * 2, (second, first))
    assert old - new == set()


def test_all_that_level_2_stored_opens_whole_and_it_can_go_back(three: Trio, released):
    def volume(*argv: str) -> str:
        return second.edgek("volume", *argv, check=False)

    first, second, _ = three
    kinds = "pods,pvc,pv,volumereplicas,images,users,replicationcontrollers"
    before = stored(second, kinds)
    cluster("cut", second.name, name=NAME)  # What it shows then comes from its own disk.
    try:
        switch(second, ROOT)
        after = stored(second, kinds)
        assert {uid: after.get(uid) for uid in before} == before
        admits(second, second.state_dir / "ada")
        assert volume("cat", "to-old:rows") == "to-old\nto-old\nlater\n"
        recover = "recover", "to-new", "--from=replica", "--force"
        until(lambda: "recovered" in volume(*recover), "node1 is unreachable")
        # The new pod also needs the imported image.
        until(lambda: inside(second, "to-new", "cat /data/rows") == "to-new\n" * 3, "it runs")
        assert volume("clone", "to-old", "clone", "--snapshot=kept")
        assert volume("cat", "clone:rows") == "to-old\n" * 2
        assert volume("undelete", "deleted")
        until(lambda: volume("cat", "deleted:rows") == "deleted\n", "it is back")
    finally:
        cluster("mend", name=NAME)
    until(lambda: set(levels(first).values()) == {str(LEVEL)}, "the upgrade is recorded")
    until(lambda: set(levels(second).values()) == {str(LEVEL)}, "every member is upgraded")
    assert [node.json("members")["featureLevelInUse"] for node in three] == [2, 2, 2]
    switch(second, released[LEVEL_2])
    until(lambda: levels(first)["node2"] == "2", "the downgrade is recorded")
    assert volume("cat", "clone:rows") == "to-old\n" * 2


def test_then_level_1_neither_opens_the_store_nor_joins(three: Trio, released):
    first, _, old = three
    cluster("kill", old.name, name=NAME)  # node3 got the objects by replication, and loses power.
    done = old.run(
        "setpriv", "--reuid=edgek", "--regid=edgek", "--clear-groups", command(released[LEVEL_1]),
        "agent", f"--state-dir={old.state_dir}", f"--run-dir={old.socket.parent}",
        check=False, timeout=30,
    )  # fmt: skip
    assert done.returncode == 1
    assert "it was written by a newer edgek" in done.stderr
    first.edgek("node", "remove", old.name, "--force", "--yes")
    shutil.rmtree(old.state_dir / "store")
    shutil.rmtree(old.state_dir / "cluster")
    (old.state_dir / "identity.json").unlink()
    switch(old, released[LEVEL_1])
    token = first.edgek("token", "create").strip()
    said = refusal(old, "join", "-", "--discard", input=token)
    assert "too old for this cluster" in said
    assert "upgrade edgek on node3" in said


def test_the_backup_of_level_2_is_restored_and_level_2_joins(three: Trio, released, backup):
    first, second, bare = three
    switch(bare, ROOT)
    assert "1 image and 2 volumes" in bare.run(command(ROOT), "restore", *backup).stdout
    rows = "to-old\nto-old\nlater\nto-old\n"
    until(lambda: inside(bare, "to-old", "cat /data/rows") == rows, "the pod runs on its data", 120)
    kubeconfig = second.state_dir / "ada"
    kubeconfig.write_text(kubeconfig.read_text().replace(second.address, bare.address))
    admits(bare, kubeconfig)
    switch(bare, released[LEVEL_2])
    assert bare.json("get", "secret", "kept")["data"] == {"word": "cGx1bQ=="}
    token = first.edgek("token", "create").strip()
    bare.run(command(released[LEVEL_2]), "join", "-", "--discard", input=token)
    until(lambda: levels(first).get("node3") == "2", "it is a member")
    claims = command(released[LEVEL_2]), "get", "pvc"
    until(lambda: "clone" in bare.run(*claims, check=False).stdout, "it has the objects")
