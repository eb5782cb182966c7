"""Persistent volumes under real containers: ownership, subPath, a missing directory, the trash."""

from __future__ import annotations

import io
import json
import tarfile

import pytest

from edgek.host.install.sample import root_tar
from tests.e2e.conftest import Node
from tests.e2e.harness.volumes import TAKE_OVER, directory, inside, manifest
from tests.support.pods import archives
from tests.support.polling import until_equal

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]


def image_of_nobody(name: str) -> bytes:
    """An image whose user has a name, so that only its /etc/passwd knows the id."""
    with tarfile.open(fileobj=io.BytesIO(archives.docker(name, layer=root_tar()))) as tar:
        files = {member.name: tar.extractfile(member).read() for member in tar}
    (entry,) = json.loads(files["manifest.json"])
    config = json.loads(files.pop(entry["Config"]))
    config["config"]["User"] = "nobody"
    about = json.dumps(config).encode()
    entry["Config"] = f"{archives.digest(about)}.json"
    changed = {entry["Config"]: about, "manifest.json": json.dumps([entry]).encode()}
    return archives.tar(files | changed)


def test_every_kind_of_user_can_take_over_a_fresh_claim(node: Node) -> None:
    archive = node.state_dir / "nobody.tar"
    archive.write_bytes(image_of_nobody("localhost/nobody:1"))
    node.edgek("image", "import", str(archive))
    archive.unlink()
    cases = {
        "as-root": manifest("as-root", f"chown 999:999 /data && {TAKE_OVER}"),
        "as-number": manifest("as-number", TAKE_OVER, runAsUser=999),
        "as-name": manifest("as-name", TAKE_OVER, image="localhost/nobody:1"),
        "as-group": manifest(
            "as-group", TAKE_OVER, mount={"subPath": "db"}, runAsUser=999, fsGroup=50
        ),
    }
    node.apply("\n---\n".join(cases.values()))
    try:
        node.edgek(
            "wait", "--for=condition=Ready", "--timeout=40s", *(f"pod/{name}" for name in cases)
        )
        for name, owner in zip(cases, ("999:999", "999:0", "65534:0", "999:50"), strict=True):
            script = "cat /data/rows; stat -c %u:%g /data"
            until_equal(
                lambda name=name, script=script: inside(node, name, script), f"row\n{owner}\n"
            )
        node.edgek("delete", "pod", *cases)
        assert (directory(node, "as-group") / "db" / "rows").read_text() == "row\n"
    finally:
        node.edgek("delete", "pod,pvc", *cases, "--ignore-not-found")
        node.edgek("image", "rm", "localhost/nobody:1")


def test_data_outlives_its_pod_and_its_claim(node: Node) -> None:
    text = manifest("keeper", TAKE_OVER, runAsUser=999)
    node.apply(text)
    try:
        until_equal(lambda: inside(node, "keeper", "cat /data/rows"), "row\n")
        node.edgek("delete", "pod", "keeper")
        path = directory(node, "keeper")
        away = path.rename(path.with_name("away"))
        node.apply(text)
        until_equal(
            lambda: f"{path} is missing" in node.edgek("get", "pod", "keeper", "-o", "json"), True
        )
        away.rename(path)
        until_equal(lambda: inside(node, "keeper", "cat /data/rows"), "row\nrow\n")
    finally:
        node.edgek("delete", "pod,pvc", "keeper")
    until_equal(path.exists, False)
    assert (path.parent / ".edgek" / "trash" / path.name / "rows").read_text() == "row\nrow\n"


def test_a_container_reads_what_its_volumes_support_at_its_first_start(node: Node) -> None:
    script = (
        "cp /.edgek-volumes.json /scratch/first; for d in /data /scratch /memory; do"
        " touch $d/a; ln $d/a $d/b; done; exec sleep 1000"
    )
    claim, pod = map(json.loads, manifest("asker", script, runAsUser=999).split("\n---\n"))
    pod["metadata"]["annotations"] = {"edgek.dev/volume-features": "main"}
    (container,) = pod["spec"]["containers"]
    container["securityContext"] = {"readOnlyRootFilesystem": True}
    for name, source in (("scratch", {}), ("memory", {"medium": "Memory"})):
        pod["spec"]["volumes"].append({"name": name, "emptyDir": source})
        container["volumeMounts"].append({"name": name, "mountPath": f"/{name}"})
    node.apply(f"{json.dumps(claim)}\n---\n{json.dumps(pod)}")
    try:
        links = "stat -c %h /data/b /scratch/b /memory/b"
        until_equal(lambda: inside(node, "asker", links).split(), ["2", "2", "2"])
        told = json.loads(inside(node, "asker", "cat /scratch/first"))
        assert list(told) == ["/data", "/scratch", "/memory"]
        for path, features in told.items():
            assert features["hardLinks"] is features["locks"] is features["atomicRename"] is True
            assert (features["sizeEnforced"], features["shared"]) == (path == "/memory", False)
        assert inside(node, "asker", "ls -A /data").split() == ["a", "b"]

        name = directory(node, "asker").name
        words = {key: str(has) for key, has in told["/data"].items()}
        until_equal(lambda: node.json("get", "pv", name)["status"].get("features"), words)
        (item,) = node.json("volume", "status", "asker")["items"]
        assert told["/data"].items() <= item.items()
    finally:
        node.edgek("delete", "pod,pvc", "asker")
