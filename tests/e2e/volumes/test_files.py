"""`edgek volume` on a real host, with Podman's user namespace."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.conftest import Node
from tests.support.polling import until_equal

pytestmark = pytest.mark.timeout(300)

CLAIM = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: files, labels: {app: files}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
"""
POD = """
apiVersion: v1
kind: Pod
metadata: {name: files}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 1000, runAsGroup: 1000}
  containers:
    - name: main
      image: localhost/edgek-hello:1
      command: [sleep, "600"]
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, SOURCE}]
"""


@pytest.fixture
def place(node: Node) -> Iterator[Path]:
    """A directory that the host's operator and its agent can both use."""
    path = Path(tempfile.mkdtemp(prefix="edgek-files-", dir="/srv"))  # No grant is for /var.
    path.chmod(0o777)
    yield path
    node.edgek("delete", "pod/files", "pvc/files", "--ignore-not-found")
    shutil.rmtree(path)


def start(node: Node, source: str) -> None:
    node.apply(POD.replace("SOURCE", source))
    node.edgek("wait", "pod/files", "--for=condition=Ready", "--timeout=60s")


def shell(node: Node, script: str) -> str:
    return node.edgek("exec", "files", "--", "sh", "-c", script)


@pytest.mark.long
def test_files_are_copied_deleted_and_restored(node: Node, place: Path) -> None:
    def trashed() -> list[str]:
        return [e["claim"] for e in node.json("volume", "trash")["items"] if not e["orphaned"]]

    node.apply(CLAIM)
    start(node, "persistentVolumeClaim: {claimName: files}")
    shell(node, "umask 077; mkdir /data/own; echo pod > /data/own/file")
    (entry,) = node.json("volume", "ls", "files:own")["items"]
    assert (entry["name"], entry["uid"], entry["gid"]) == ("file", 1000, 1000)
    (place / "upload").write_text("person\n")
    node.edgek("volume", "cp", str(place / "upload"), "files:own")
    assert shell(node, "echo pod >> /data/own/upload; cat /data/own/upload") == "person\npod\n"

    node.edgek("delete", "pod/files", "pvc/files")
    until_equal(lambda: "files" in trashed(), True)
    node.edgek("volume", "undelete", "files")
    claim = node.json("get", "pvc", "files")
    assert (claim["status"]["phase"], claim["metadata"]["labels"]) == ("Bound", {"app": "files"})
    node.edgek("volume", "cp", "files:own", str(place))
    assert (place / "own/upload").read_text() == "person\npod\n"

    volume = claim["spec"]["volumeName"]
    node.edgek("patch", "pv", volume, "-p", '{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}')
    node.edgek("delete", "pvc/files", f"pv/{volume}")
    node.apply(CLAIM)
    node.edgek("volume", "adopt", volume)
    start(node, "persistentVolumeClaim: {claimName: files}")
    assert shell(node, "cat /data/own/file") == "pod\n"


@pytest.mark.long
def test_only_root_can_give_a_host_path_away_and_nobody_is_told_to(node: Node, place: Path) -> None:
    data = place / "data"
    data.mkdir(0o755)
    start(node, f"hostPath: {{path: {data}}}")
    command = f"edgek volume chown pod/files:{data} 1000:1000"
    share = f"sudo edgek host folder {data} --uid 1000"
    until_equal(lambda: f"`{share}`" in node.edgek("why", "pod/files"), True)
    agent = node.socket.stat()
    unprivileged = (
        "setpriv",
        f"--reuid={agent.st_uid}",
        f"--regid={agent.st_gid}",
        "--clear-groups",
    )
    refused = node.run(*unprivileged, *command.split(), check=False)
    assert f"on node {node.name}, run: {share}" in refused.stderr
    assert data.stat().st_uid == 0

    node.run(*command.split())
    shell(node, "touch /data/file")
    for uid in ("65534", "7"):  # It needs no sudo any more.
        node.run(*unprivileged, "edgek", "volume", "chown", f"pod/files:{data}", uid)
    assert shell(node, "stat -c %u:%g /data/file") == "7:1000\n"
    other = node.run("edgek", "volume", "chown", f"pod/files:{place}", "7", check=False)
    assert "is not in a hostPath of this pod" in other.stderr
