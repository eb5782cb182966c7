"""A cluster is backed up on one real host, restored on an empty one, and joined by an old host."""

from __future__ import annotations

import json
import re
import signal
import subprocess
from functools import partial
from pathlib import Path

import pytest
import trio

from edgek.config import Config
from edgek.host.install.sample import IMAGE, root_tar
from edgek.storage.backup import periodic
from tests.e2e.conftest import NAME, Node, cluster, hosts
from tests.e2e.harness.volumes import TAKE_OVER, inside, manifest
from tests.support.pods import archives
from tests.support.polling import until_equal

pytestmark = pytest.mark.timeout(600)
OWN_IMAGE = "localhost/ledger:1"
JOB = {
    "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "once"},
    "spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [
        {"name": "main", "image": IMAGE, "command": ["/bin/sh", "-c", "true"]},
    ]}}},
}  # fmt: skip
REPLICA = {
    "apiVersion": "edgek.dev/v1", "kind": "VolumeReplica", "metadata": {"name": "spare"},
    "spec": {"claimName": "db", "interval": "2s", "staleAfter": "5m"},
}  # fmt: skip


@pytest.fixture
def apart():
    with hosts(3, f"{NAME}b", "--apart") as nodes:
        yield nodes


def join(host: Node, issuer: Node, *flags: str) -> None:
    host.edgek("join", "-", *flags, input=issuer.json("token", "create")["token"])


def node_settings(host: Node, name: str) -> tuple | None:
    nodes = (n for n in host.json("get", "nodes")["items"] if n["metadata"]["name"] == name)
    found = ((n["metadata"]["labels"].get("disk"), n["spec"].get("taints")) for n in nodes)
    return next(found, None)


@pytest.mark.long
def test_backup_and_restore(apart) -> None:
    first, second, bare = apart
    join(second, first)
    image = first.state_dir / "ledger.tar"
    image.write_bytes(archives.docker(OWN_IMAGE, layer=root_tar()))
    second.edgek("image", "import", str(image))
    claim, pod = map(
        json.loads, manifest("db", TAKE_OVER, image=OWN_IMAGE, runAsUser=999).split("\n---\n")
    )
    pod["spec"]["nodeName"] = second.name
    first.apply("\n---\n".join(map(json.dumps, (claim, pod, JOB))))
    first.edgek("label", "node", second.name, "disk=ssd")
    first.edgek("create", "secret", "generic", "pin", "--from-literal=pin=1234")
    kubeconfig = first.edgek("user", "create", "ada", "--role", "admin")
    first.edgek("wait", "--for=condition=Complete", "job/once", "--timeout=120s")
    first.edgek("wait", "--for=condition=Ready", "pod/db", "--timeout=120s")
    until_equal(lambda: inside(first, "db", "cat /data/rows"), "row\n")
    first.apply(json.dumps(REPLICA))
    until_equal(lambda: bool(first.json("get", "vr", "spare").get("status", {}).get("copy")), True)
    taint = {"key": "lab", "effect": "PreferNoSchedule"}
    first.edgek("patch", "node", second.name, "-p", json.dumps({"spec": {"taints": [taint]}}))

    folder = first.manifests_dir
    (folder / "pass").write_text("correct horse\n")
    config = Config(
        node_name=first.name, run_dir=first.socket.parent, backup_dir=str(folder),
        backup_passphrase_file=str(folder / "pass"),
    )  # fmt: skip
    # This runs `edgek backup --volumes` as the schedule does.
    assert trio.run(periodic.back_up, config, periodic.Folder(config, "c")) == (True, "")
    (made,) = folder.glob("edgek-*Z.age")
    assert made.stat().st_mode & 0o777 == 0o600
    file = (str(made), "--passphrase-file", str(folder / "pass"))
    assert "member of a cluster" in first.run("edgek", "restore", *file, check=False).stderr

    restored = bare.run("edgek", "restore", *file)
    assert "1 image and 1 volume" in restored.stdout
    assert "even if revoked since the backup: ada\n" in restored.stdout
    assert restored.stderr == ""
    bare.edgek("wait", "--for=condition=Ready", "pod/db", "--timeout=120s")
    until_equal(lambda: inside(bare, "db", "cat /data/rows; stat -c %u /data"), "row\nrow\n999\n")
    bare.edgek("wait", "--for=condition=Complete", "job/once", "--timeout=120s")
    bare.edgek("wait", "--settled", "--timeout=60s")
    assert [p["metadata"]["name"] for p in bare.json("get", "pods")["items"]] == ["db"]
    assert bare.json("get", "secret", "pin")["data"] == {"pin": "MTIzNA=="}
    assert [m["name"] for m in bare.json("members")["members"]] == [bare.name]
    assert "already has objects" in bare.run("edgek", "restore", *file, check=False).stderr
    (folder / "ada").write_text(kubeconfig.replace(first.address, bare.address))
    remote = ("edgek", "--kubeconfig", str(folder / "ada"), "get", "secrets", "-o", "name")
    until_equal(lambda: first.run(*remote, check=False).stdout, "secret/pin\n")

    join(second, bare, "--discard")
    until_equal(lambda: node_settings(bare, second.name), ("ssd", [taint]))
    assert "Secret default/pin exists" in second.edgek("restore", *file, "-n", "default")
    assert inside(bare, "db", "cat /data/rows") == "row\nrow\n"
    bare.edgek("delete", "pod,pvc", "db")
    bare.edgek("delete", "vr", "spare")
    until_equal(lambda: second.json("get", "pod,pvc")["items"], [])
    assert "and 1 volume" in second.edgek("restore", *file, "-n", "default")
    second.edgek("wait", "--for=condition=Ready", "pod/db", "--timeout=120s")
    until_equal(lambda: inside(second, "db", "cat /data/rows"), "row\nrow\n")

    def replica_node() -> str | None:
        return bare.json("get", "vr", "spare").get("status", {}).get("copy", {}).get("node")

    # The volume's directory is lost, and then its host, so the next backups read the replica.
    until_equal(replica_node, bare.name)
    volume = second.json("get", "pv", second.json("get", "pvc", "db")["spec"]["volumeName"])
    directory = Path(volume["spec"]["hostPath"]["path"])
    directory.rename(directory.with_name("lost"))
    file = (str(folder / "replica.age"), *file[1:])
    gap = f"the backup has its replica from node {bare.name}, and lacks any writes from 20"
    assert gap in second.run("edgek", "backup", *file, "--volumes").stderr
    cluster("kill", second.name, name=f"{NAME}b")
    until_equal(lambda: "dead" in bare.edgek("members"), True)
    file = (str(folder / "host-down.age"), *file[1:])
    assert gap in bare.run("edgek", "backup", *file, "--volumes").stderr
    removed = bare.edgek("node", "remove", second.name, "--yes")
    assert f"left: the replica spare on node {bare.name}, with the data of 20" in removed
    assert "edgek volume recover default/db" in removed
    bare.edgek("delete", "pvc", "db")  # The removal deletes the pod.
    until_equal(lambda: bare.json("get", "pod,pvc")["items"], [])
    assert gap in bare.run("edgek", "restore", *file, "-n", "default").stderr
    until_equal(lambda: inside(bare, "db", "head -1 /data/rows; stat -c %u /data"), "row\n999\n")


@pytest.mark.long
def test_a_restore_continues_after_a_power_cut() -> None:
    fill = "[ -e /data/sum ] || { head -c 9000000 /dev/urandom | tee /data/a | md5sum >/data/sum; }"
    check = '[ "$(md5sum </data/a)" = "$(cat /data/sum)" ] && cat /data/sum'
    with hosts(2, f"{NAME}r", "--apart") as (old, new):
        (image := old.state_dir / "own.tar").write_bytes(
            archives.docker(OWN_IMAGE, layer=root_tar())
        )
        old.edgek("image", "import", str(image))
        for pod in "ab":
            old.apply(manifest(pod, f"{fill}; exec sleep 1000", image=OWN_IMAGE))
        until_equal(lambda: all(inside(old, pod, check) for pod in "ab"), True)
        (passphrase := old.manifests_dir / "pass").write_text("correct horse\n")
        file = (str(old.manifests_dir / "all.age"), "--passphrase-file", str(passphrase))
        old.edgek("backup", *file, "--volumes")

        def begun() -> int:
            return len([*new.state_dir.glob("volumes/.edgek/.restoring-*/data/a")])

        with subprocess.Popen([*new.prefix, "edgek", "restore", *file, "--bandwidth=2M"]) as first:
            until_equal(begun, 2)
            first.send_signal(signal.SIGSTOP)  # On a busy machine it would finish before the cut.
            try:
                # The cut loses what is not on the disk, and there would be nothing to continue.
                subprocess.run(["sync", "-f", new.state_dir], check=True)
                cluster("kill", new.name, name=f"{NAME}r")
            finally:
                first.send_signal(signal.SIGCONT)
        assert first.returncode
        cluster("restart", new.name, name=f"{NAME}r")
        restored = new.run("edgek", "restore", *file)
        assert re.fullmatch(
            "volume default/. is complete from an earlier attempt\ncontinuing volume default/.\n",
            restored.stderr,
        )
        assert "1 image and 2 volumes" in restored.stdout
        for pod in "ab":
            until_equal(partial(inside, new, pod, check), inside(old, pod, check))
        assert not [*new.state_dir.glob("volumes/.edgek/.restoring-*")]
