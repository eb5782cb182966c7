"""What the first two releases have stored, on three real hosts. The tests run in order.

node1 runs 2026.12.0 alone, and is upgraded. node2 and node3 run 2026.12.1 together, and store one
of everything. node3 is switched off, and node2 is upgraded. node3 then returns, and is kept out
until it is upgraded too. In the end node1 is emptied and restored.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from edgek.api.levels import LEVEL, LEVEL_MIN
from edgek.api.presentation import present
from edgek.host.install.sample import root_tar
from tests.e2e.conftest import NAME as E2E
from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.releases import (
    HELLO,
    IMPORTED,
    check_join_is_refused,
    check_store_is_refused,
    checked_out,
    command,
    copied,
    emptied,
    level_in_use,
    levels,
    stored,
    upgraded,
)
from tests.e2e.harness.volumes import inside, manifest
from tests.support import release
from tests.support.paths import ROOT
from tests.support.pods import archives
from tests.support.polling import until
from tests.support.release import LEVEL_1, LEVEL_2

NAME = f"o{E2E}"[:8]
WAIT_S = 120
EXCHANGE_S = 5  # Members that have met need less than a second.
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
def three(released) -> Iterator[list[Node]]:
    """A test that upgrades a host puts it here with its new command."""
    commits = LEVEL_1, LEVEL_2, LEVEL_2
    checkouts = (f"--checkout={n}={released[commit]}" for n, commit in enumerate(commits, 1))
    with hosts(3, NAME, "--apart", *checkouts) as nodes:
        yield list(nodes)


@pytest.fixture(scope="module")
def backup(released) -> tuple[str, ...]:
    """The arguments that name a backup file and its passphrase."""
    folder = released[LEVEL_2]
    (folder / "pass").write_text("correct horse\n")
    return str(folder / "shelf.age"), f"--passphrase-file={folder / 'pass'}"


def admits(node: Node, kubeconfig: Path) -> None:
    """This edgek's command reads a Secret with the kubeconfig that node2 wrote."""
    argv = command(ROOT), f"--kubeconfig={kubeconfig}", "--context=ada@node2", "get", "secrets"
    until(lambda: "kept" in node.run(*argv, check=False).stdout, "the kubeconfig works")


def await_rows(node: Node, pod: str, rows: str) -> None:
    until(lambda: inside(node, pod, "cat /data/rows") == rows, f"{pod} has {rows!r}", WAIT_S)


def containers(node: Node) -> set[tuple[str, int]]:
    pods = node.json("get", "pods")["items"]
    statuses = (status for pod in pods for status in pod["status"]["containerStatuses"])
    return {(status["containerID"], status["restartCount"]) for status in statuses}


def test_the_store_of_level_1_opens_whole_and_no_container_restarts(three):
    old = three[0]
    old.edgek("apply", "-f", str(HELLO))
    old.edgek("create", "secret", "generic", "kept", "--from-literal=word=plum")
    old.edgek("rollout", "status", "deployment/hello")
    before = stored(old, "pods", present)  # The release's answers lack Kubernetes' defaults.
    running = containers(old)
    new = three[0] = upgraded(old, NAME)
    new.settled()
    after = stored(new, "pods")
    assert {uid: after.get(uid) for uid in before} == before
    assert containers(new) == running
    assert level_in_use(new) == LEVEL


def test_level_2_stores_one_of_everything(three, backup):
    """Each pod adds a line with its name to its volume whenever it starts."""
    _, second, third = three
    third.edgek("join", "-", input=second.edgek("token", "create").strip())
    second.edgek("create", "secret", "generic", "kept", "--from-literal=word=plum")
    image = second.state_dir / "ledger.tar"
    image.write_bytes(archives.docker(IMPORTED, layer=root_tar()))
    second.edgek("image", "import", str(image))
    homes = {"here": second, "there": third, "deleted": second}
    for name, node in homes.items():
        text = manifest(name, f"echo {name} >> /data/rows; exec sleep 1000", image=IMPORTED)
        claim, pod = map(json.loads, text.split("\n---\n"))
        pod["spec"]["nodeName"] = node.name
        second.apply("\n---\n".join(map(json.dumps, (claim, pod))))
    for name, node in homes.items():
        await_rows(node, name, f"{name}\n")

    replica = {"apiVersion": "edgek.dev/v1", "kind": "VolumeReplica", "metadata": {"name": "there"}}
    second.apply(json.dumps({**replica, "spec": {"claimName": "there", "nodeName": second.name}}))
    until(lambda: copied(second, "there"), "the first pass is complete", WAIT_S)
    second.edgek("delete", "pod,pvc", "deleted")
    second.edgek("volume", "snapshot", "here", "kept")
    inside(second, "here", "echo later >> /data/rows")
    (second.state_dir / "ada").write_text(second.edgek("user", "create", "ada", "--role=admin"))
    until(lambda: "deleted" in second.edgek("volume", "trash"), "it is in the trash")
    second.edgek("backup", *backup, "--volumes")


def test_all_that_level_2_stored_opens_whole(three):
    def volume(*argv: str) -> str:
        return second.edgek("volume", *argv, check=False)

    _, second, third = three
    kinds = "pods,pvc,pv,volumereplicas,images,users"
    before = stored(second, kinds)
    cluster("kill", third.name, name=NAME)
    second = three[1] = upgraded(second, NAME)
    after = stored(second, kinds)
    assert {uid: after.get(uid) for uid in before} == before
    admits(second, second.state_dir / "ada")
    assert volume("cat", "here:rows") == "here\nlater\n"
    recover = "edgek", "volume", "recover", "there", "--from=replica", "--force", "--yes"
    until(lambda: not second.run(*recover, check=False).returncode, "node3 is away", WAIT_S)
    await_rows(second, "there", "there\n" * 2)  # The new pod also needs the imported image.
    assert volume("clone", "here", "clone", "--snapshot=kept")
    assert volume("cat", "clone:rows") == "here\n"
    assert volume("undelete", "deleted")
    until(lambda: volume("cat", "deleted:rows") == "deleted\n", "it is back")


def test_an_older_member_that_returns_is_kept_out_until_it_is_upgraded(three):
    def names(node: Node) -> set[str]:
        return {item["metadata"]["name"] for item in node.json("get", "configmaps")["items"]}

    def advises_upgrade() -> bool:
        return "upgrade edgek on node3" in second.edgek("status", check=False).lower()

    _, second, third = three
    second.edgek("create", "configmap", "newer")
    cluster("restart", third.name, name=NAME)
    third.edgek("create", "configmap", "older")
    until(advises_upgrade, "the status names it", WAIT_S)
    time.sleep(EXCHANGE_S)
    assert "newer" not in names(third)
    assert level_in_use(second) == LEVEL_MIN

    third = three[2] = upgraded(third, NAME)
    for node in (second, third):
        until(lambda n=node: names(n) >= {"newer", "older"}, "the stores have merged", WAIT_S)
    until(lambda: set(levels(second).values()) == {str(LEVEL)}, "the upgrade is recorded", WAIT_S)
    until(lambda: not advises_upgrade(), "the advice has gone", WAIT_S)


def test_an_older_agent_neither_opens_an_upgraded_store_nor_joins(three, released):
    first, second, _ = three
    cluster("kill", first.name, name=NAME)
    check_store_is_refused(first, released[LEVEL_1])
    emptied(first, released[LEVEL_2], NAME)
    check_join_is_refused(first, released[LEVEL_2], second)


def test_the_backup_of_level_2_is_restored(three, backup):
    bare, second = upgraded(three[0], NAME), three[1]
    assert "1 image and 2 volumes" in bare.edgek("restore", *backup)
    await_rows(bare, "here", "here\nlater\nhere\n")
    kubeconfig = second.state_dir / "ada"
    kubeconfig.write_text(kubeconfig.read_text().replace(second.address, bare.address))
    admits(bare, kubeconfig)
