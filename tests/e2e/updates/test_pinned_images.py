"""A tag with two architectures moves in Debian's registry, and two real hosts keep their image."""

from __future__ import annotations

import hashlib
import json
import shutil
import subprocess
from pathlib import Path

import pytest

from edgek.api.codec import structure_lenient
from edgek.api.stored import digests
from tests.e2e.conftest import Node, hosts
from tests.support.pods import archives
from tests.support.polling import until

REGISTRY = "10.90.0.1:5000"  # on the first host
IMAGE = f"{REGISTRY}/app:latest"
PROJECT = f"""
name: kept
services:
  app: {{image: "{IMAGE}", pull_policy: always, restart: always, stop_grace_period: 0s}}
"""
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(420),
    pytest.mark.skipif(
        not all(map(shutil.which, ("docker-registry", "skopeo"))),
        reason="needs docker-registry and skopeo",
    ),
]


def publish(node: Node, file: Path, mark: str) -> str:
    """Push an index, and return its digest."""
    files, layer = {"oci-layout": b'{"imageLayoutVersion": "1.0.0"}'}, archives.root_archive()
    entries = [
        archives.image(files, archives.config(layer, mark, each), layer)
        | {"platform": {"os": "linux", "architecture": each}}
        for each in ("amd64", "arm64")
    ]
    kind = "application/vnd.oci.image.index.v1+json"
    index = json.dumps({"schemaVersion": 2, "mediaType": kind, "manifests": entries}).encode()
    file.write_bytes(archives.indexed(files, (), archives.keep(files, index, kind)))
    target = f"docker://{IMAGE}"
    node.run("skopeo", "copy", "--all", "--dest-tls-verify=false", f"oci-archive:{file}", target)
    raw = node.run("skopeo", "inspect", "--raw", "--tls-verify=false", target).stdout
    return f"sha256:{hashlib.sha256(raw.encode()).hexdigest()}"


def pods(node: Node) -> list[dict]:
    return node.json("get", "pods", "-n", "kept")["items"]


def runs(node: Node, mark: str) -> None:
    def has_mark() -> bool:
        argv = ("edgek", "exec", "-n", "kept", "deploy/app", "--", "/bin/sh", "-c", "echo $MARK")
        return len(pods(node)) == 1 and node.run(*argv, check=False).stdout == f"{mark}\n"

    until(has_mark, f"the image {mark} runs", 90)


def recorded(node: Node) -> list[str]:
    workload = structure_lenient(node.json("get", "deploy/app", "-n", "kept"))
    return digests.every(workload).get(IMAGE, [])


def move(node: Node) -> None:
    (pod,) = pods(node)
    node.edgek("cordon", host := pod["spec"]["nodeName"])
    node.edgek("delete", "-n", "kept", "pod", pod["metadata"]["name"])
    until(lambda: any(p["spec"].get("nodeName", host) != host for p in pods(node)), "it moves")
    node.edgek("uncordon", host)


def test_only_an_update_moves_the_tag(tmp_path: Path) -> None:
    storage = {"filesystem": {"rootdirectory": str(tmp_path / "registry")}}
    settings, file = tmp_path / "registry.yaml", tmp_path / "image.tar"
    settings.write_text(
        json.dumps({"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}})
    )
    with hosts(2, "pins", f"--flag=--registries-insecure={REGISTRY}") as (node, _):
        argv, quiet = [*node.prefix, "docker-registry", "serve", str(settings)], subprocess.DEVNULL
        with subprocess.Popen(argv, stdout=quiet, stderr=quiet) as registry:
            try:
                until(lambda: ":5000 " in node.run("ss", "-ltn").stdout, "the registry listens")
                one = publish(node, file, "one")
                node.edgek("apply", "-f", "-", "--wait", input=PROJECT)
                until(lambda: one in recorded(node), "the index is recorded")
                print(f"\nindex {one}\nrecorded {recorded(node)}")
                two = publish(node, file, "two")
                move(node)
                runs(node, "one")

                node.edgek("rollout", "restart", "deploy/app", "-n", "kept")
                runs(node, "two")
                until(lambda: two in recorded(node), "the new index is recorded")
                why = node.run("edgek", "why", "deploy/app", "-n", "kept", check=False).stdout
                assert "on probation" in why
            finally:
                registry.terminate()
        move(node)
        runs(node, "two")
        node.edgek("rollout", "undo", "deploy/app", "-n", "kept", "--yes")
        runs(node, "one")

        # As `edgek adopt` leaves it.
        file.write_bytes(archives.docker(mark="adopted"))
        with file.open("rb") as data:
            name = f"by-digest.invalid/sha256:{'a' * 64}"
            node.edgek("image", "import", "-", "--name", name, stdin=data)
        doc = node.json("get", "deploy/app", "-n", "kept")
        first = {digests.FIRST: f"{IMAGE}=sha256:{'a' * 64}"}
        doc["metadata"] = {"name": "app", "namespace": "kept", "annotations": first}
        node.edgek("delete", "deploy/app", "-n", "kept")
        node.apply(json.dumps(doc))
        runs(node, "adopted")
        move(node)
        runs(node, "adopted")
