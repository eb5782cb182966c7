"""Reaches the folders and volumes of a real host, from outside and from its pods."""

from __future__ import annotations

import json
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from edgek.host.install.sample import IMAGE
from tests.e2e.conftest import Node


def shell(node: Node, directory: Path | str, script: str) -> str:
    """Run a script as the node's user, who is root in its containers."""
    owner = node.state_dir.stat()
    return subprocess.check_output(
        ["sh", "-ec", script],
        cwd=directory,
        user=owner.st_uid,
        group=owner.st_gid,
        env={"PATH": "/usr/bin:/bin"},
        text=True,
    )


@pytest.fixture
def place(node: Node) -> Iterator[Path]:
    path = Path(tempfile.mkdtemp(prefix="edgek-host-paths-", dir="/var/tmp"))
    path.chmod(0o777)
    yield path
    node.edgek("delete", "pods,pvc,pv", "-l", "test=host-paths")
    node.edgek("delete", "runtimeclass", "plain", "sandbox", "--ignore-not-found")
    shutil.rmtree(path)


# What a database does with its directory. Only the owner may change the mode.
TAKE_OVER = "chmod 700 /data && echo row >> /data/rows && exec sleep 1000"


def manifest(name: str, script: str, *, image: str = IMAGE, mount=None, **security) -> str:
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}}
    container = {
        "name": "main", "image": image, "command": ["/bin/sh", "-c", script],
        "volumeMounts": [{"name": "data", "mountPath": "/data", **(mount or {})}],
    }  # fmt: skip
    pod = {
        "terminationGracePeriodSeconds": 1, "securityContext": security, "containers": [container],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}],
    }  # fmt: skip
    return "\n---\n".join(
        json.dumps({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
        for kind, spec in (("PersistentVolumeClaim", claim), ("Pod", pod))
    )


def inside(node: Node, pod: str, script: str) -> str:
    return node.run("edgek", "exec", pod, "--", "sh", "-c", script, check=False).stdout


def directory(node: Node, claim: str) -> Path:
    return node.state_dir / "volumes" / node.json("get", "pvc", claim)["spec"]["volumeName"]
