"""A person restores a point whose image is on no host, and later not in the registry either."""

from __future__ import annotations

import http.client
import json
import re
import shlex
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.e2e.conftest import Node, hosts
from tests.support.pods import archives
from tests.support.polling import until

REGISTRY = "10.90.0.1:5000"  # on the first host
IMAGE = f"{REGISTRY}/app:latest"
RETRY = "edgek compose up -d --retry"
COMPOSE = f"""\
services:
  app: {{image: "{IMAGE}", restart: always, stop_grace_period: 0s, volumes: ["db:/db"]}}
volumes: {{db: {{}}}}
"""
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(
        not all(map(shutil.which, ("docker-registry", "skopeo"))),
        reason="needs docker-registry and skopeo",
    ),
]


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    """A host that runs a registry, whose files are in `tmp_path`."""
    storage = {"filesystem": {"rootdirectory": str(tmp_path)}}
    settings = tmp_path / "registry.yaml"
    settings.write_text(
        json.dumps({"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}})
    )
    with hosts(1, "e2egone", f"--flag=--registries-insecure={REGISTRY}") as (host,):
        argv = [*host.prefix, "docker-registry", "serve", str(settings)]
        quiet = subprocess.DEVNULL
        with subprocess.Popen(argv, stdout=quiet, stderr=quiet) as registry:
            try:
                until(lambda: ":5000 " in host.run("ss", "-ltn").stdout, "the registry listens")
                yield host
            finally:
                registry.terminate()


def publish(node: Node, file: Path, mark: str) -> None:
    file.write_bytes(archives.docker("localhost/app:1", mark=mark))
    source = f"docker-archive:{file}"
    node.run("skopeo", "copy", "--dest-tls-verify=false", source, f"docker://{IMAGE}")


def remove_from_podman(node: Node, image_id: str) -> None:
    with closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.connect(str(node.socket.parent / "user/podman/podman.sock"))
        connection.request("DELETE", f"/v4.0.0/libpod/images/{image_id}?force=true")
        assert connection.getresponse().status == 200


def sh(node: Node, script: str) -> list[str]:
    argv = ("exec", "-n", "shop", "deploy/app", "--", "sh", "-c", script)
    return node.edgek(*argv, check=False).split()


def state(node: Node) -> list[str]:
    return sh(node, "echo $MARK; cat /db/row")


def test_a_restore_stops_no_service_whose_image_is_gone(node: Node, tmp_path: Path) -> None:
    def run(command: str, code: int = 0) -> str:
        done = node.run("env", "-C", str(folder), *shlex.split(command), check=False, timeout=300)
        print(f"$ {command}\n{done.stdout}{done.stderr}")
        assert done.returncode == code
        return done.stdout + done.stderr

    def status() -> str:
        causes = json.loads(node.edgek("status", "-o", "json", check=False))["causes"]
        print(said := "\n".join(cause["remedy"] for cause in causes))
        return said

    folder = node.projects_dir / "shop"
    folder.mkdir()
    (folder / "compose.yaml").write_text(COMPOSE)
    publish(node, tmp_path / "image.tar", "one")
    run("edgek compose up -d")
    sh(node, "echo monday >/db/row")
    publish(node, tmp_path / "image.tar", "two")
    run("edgek update -n shop deploy/app")
    until(lambda: sh(node, "echo tuesday >/db/row; echo $MARK") == ["two"], "the update runs", 120)
    (point,) = node.json("get", "restorepoints", "-n", "shop")["items"]
    (image,) = point["spec"]["workloads"][0]["images"]
    restore = "edgek project restore shop --before-update"
    assert "cannot start" not in run(f"{restore} --dry-run")
    remove_from_podman(node, image["ids"][0])
    assert "cannot start" not in run(f"{restore} --dry-run")
    for digest in image["digests"]:
        revisions = tmp_path / "docker/registry/v2/repositories/app/_manifests/revisions"
        shutil.rmtree(revisions / digest.replace(":", "/"))

    assert "would not start again" in run("edgek rollout undo deploy/app -n shop --with-data", 1)
    files, go_on = re.findall(r"(?m)^ +(edgek project restore .*)", run(f"{restore} --yes", 1))
    assert state(node) == ["two", "tuesday"]
    run(files)
    assert (folder / "restored-db/db/row").read_text() == "monday\n"

    (way_out,) = re.findall(r"run: (edgek rollout retry .*)", run(f"{go_on} --yes", 1))
    until(lambda: f"version again: {RETRY}" in status(), "a remedy", 120)
    run(way_out)
    until(lambda: state(node) == ["two", "monday"], "the later version runs", 180)

    run(f"{go_on} --yes", 1)
    until(lambda: f"version again: {RETRY}" in status(), "a remedy", 120)
    run("edgek compose up -d", 1)
    for _ in range(2):  # A retry may only release the image, and then names the update.
        (remedy,) = re.findall(r"earlier image back, or .*: (edgek .*)", status())
        words = ("env", "-C", str(folder), *shlex.split(remedy))
        if node.run(*words, check=False, timeout=300).returncode == 0:
            break
    until(lambda: state(node) == ["two", "monday"], "the later version runs again", 180)
