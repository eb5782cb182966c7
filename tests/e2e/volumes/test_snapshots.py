"""Snapshots, restores, clones and archives of a volume that a real container is writing to."""

from __future__ import annotations

import json
import tarfile

import pytest

from tests.e2e.conftest import Node
from tests.e2e.harness.volumes import (
    directory,
    inside,
    manifest,
    place,  # noqa: F401
)
from tests.support.polling import until_equal

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
# At any moment, `a` has as many lines as `z`, or one more. Other files are copied in between.
WRITER = (
    "trap exit TERM; cd /data; for n in $(seq 200); do echo > m$n; done; "
    "while :; do echo >> a; usleep 1000; echo >> z; done"
)
CLAIMS = ("ledger", "ledger-clone", "ledger-import")


def lead(node: Node, claim: str) -> int:
    sizes = {e["name"]: e["sizeBytes"] for e in node.json("volume", "ls", claim)["items"]}
    return sizes["a"] - sizes["z"]


def test_a_live_volume_is_snapshotted_cloned_exported_and_restored(node: Node) -> None:
    archive, marker = node.state_dir / "ledger.tar.gz", node.state_dir / "volumes/.edgek"
    node.apply(manifest("ledger", WRITER, runAsUser=999))
    try:
        until_equal(lambda: inside(node, "ledger", "ls /data/z"), "/data/z\n")
        assert "atomic)" in node.edgek("volume", "snapshot", "ledger", "one")
        assert "NOT atomic" in node.edgek("volume", "snapshot", "ledger", "two", "--freeze-limit=0")
        node.edgek("volume", "delete-snapshot", "ledger", "two")
        inside(node, "ledger", "echo later > /data/later")

        node.edgek("volume", "clone", "ledger", "ledger-clone", "--snapshot", "one")
        assert lead(node, "ledger-clone") in (0, 1)
        node.edgek("volume", "export", "ledger", str(archive))
        with tarfile.open(archive) as tar:
            a, z, later = map(tar.getmember, ("./a", "./z", "./later"))
        assert (a.size - z.size in (0, 1), later.uid) == (True, 999)

        whole = archive.read_bytes()
        archive.write_bytes(whole[:-100])
        cut = node.run("edgek", "volume", "import", "ledger-import", str(archive), check=False)
        assert (cut.returncode, "truncated" in cut.stderr) == (1, True)
        assert node.run("edgek", "get", "pvc", "ledger-import", check=False).returncode
        archive.write_bytes(whole)
        used = node.run("edgek", "volume", "import", "ledger", str(archive), check=False)
        assert "pod ledger uses the claim" in used.stderr
        node.edgek("volume", "import", "ledger-import", str(archive))
        assert node.edgek("volume", "cat", "ledger-import:later") == "later\n"

        old = directory(node, "ledger").name
        assert "(atomic)" in node.edgek("volume", "recover", "ledger", "--from", "one", "--yes")
        script = "ls /data/z /data/later; stat -c %u /data/z"
        until_equal(lambda: inside(node, "ledger", script), "/data/z\n999\n")
        (listed,) = node.json("volume", "snapshots", "ledger")["items"]
        assert (listed["name"], listed["atomic"]) == ("one", True)

        former = directory(node, "ledger").name
        assert f"pv/{former}" in node.edgek("volume", "recover", "ledger", "--from", "one", "--yes")
        assert node.edgek("volume", "cat", f"pv/{old}:later") == "later\n"
        node.edgek("dismiss", "pvc/ledger")
        node.edgek("delete", "pv", old, former)
    finally:
        archive.unlink(missing_ok=True)
        node.edgek("delete", "pod,pvc", *CLAIMS, "--ignore-not-found")
    until_equal(lambda: [*marker.glob("copies/snapshot-*"), *marker.glob("import-*")], [])
    own = [e for e in node.json("volume", "trash")["items"] if e["namespace"] == "default"]
    (entry,) = [e for e in own if e["kind"] == "snapshot"]
    assert (entry["claim"], entry["epoch"], entry["time"]) == ("ledger", 1, listed["takenAt"])
    node.edgek("volume", "purge", entry["name"], "--yes")
    assert not (marker / "trash" / entry["name"]).exists()


def test_a_folder_is_restored_in_place_and_its_former_files_are_kept(node: Node, place) -> None:  # noqa: F811
    folder = place
    spec = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "10Mi"}}
    spec |= {
        "hostPath": {"path": str(folder)},
        "claimRef": {"namespace": "default", "name": "wiki"},
    }
    meta = {"name": "wiki-folder"}
    volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": meta, "spec": spec}
    script = "mkdir -p /data/db; chown 999 /data/db; exec sleep 1000"
    node.apply(f"{json.dumps(volume)}\n---\n{manifest('wiki', script)}")
    try:
        until_equal(lambda: inside(node, "wiki", "stat -c %u /data/db"), "999\n")
        inside(node, "wiki", "cd /data; echo old > page; echo A=1 > .env")
        node.edgek("volume", "snapshot", "wiki", "one")
        inside(node, "wiki", "cd /data; echo new > page; echo A=2 > .env; touch db/later")
        inode, taken = folder.stat().st_ino, (folder / "page").stat().st_mtime

        node.edgek("volume", "recover", "wiki", "--from", "one", "--yes")
        assert [(folder / name).read_text() for name in ("page", ".env")] == ["old\n", "A=1\n"]
        until_equal(lambda: inside(node, "wiki", "stat -c %u /data/db; ls /data/db"), "999\n")
        assert folder.stat().st_ino == inode
        assert node.json("get", "pvc", "wiki")["spec"]["volumeName"] == "wiki-folder"

        (entry,) = [e for e in node.json("volume", "trash")["items"] if e["claim"] == "wiki"]
        assert entry["kept"] == "its claim has a loss that is not dismissed"
        node.edgek("volume", "recover", "wiki", "--from", entry["name"], "--yes")
        until_equal(lambda: inside(node, "wiki", "cat /data/page"), "new\n")
        marks = node.json("get", "pvc", "wiki")["metadata"]["annotations"]
        (loss,) = (json.loads(text) for key, text in marks.items() if "/loss-" in key)
        assert loss["since"] >= int(taken)

        assert "is now stale" in node.edgek("volume", "recover", "wiki", "--from", "empty", "-y")
        until_equal(lambda: inside(node, "wiki", "echo new | tee /data/page /data/more"), "new\n")
        node.edgek("volume", "move", "wiki", node.name)
        assert (folder / "more").exists()
    finally:
        node.edgek("delete", "pod,pvc", "wiki", "--ignore-not-found")
        node.edgek("delete", "pv", "wiki-folder")
    assert (folder / "page").read_text() == "new\n"
    for entry in node.json("volume", "trash")["items"]:
        if entry["claim"] == "wiki":
            node.edgek("volume", "purge", entry["name"], "--yes")
