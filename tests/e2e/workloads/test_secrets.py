"""A canary: one Secret's value is used by a pod, and then looked for wherever it must not be."""

from __future__ import annotations

import base64
import json
import os
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.conftest import Node
from tests.support.polling import until

pytestmark = pytest.mark.timeout(180)
PLAIN = "open-canary"
PODMANS = "storage"  # in it each container's own configuration, its environment included

MANIFEST = """
apiVersion: v1
kind: Secret
metadata: {name: canary}
stringData: {token: %s}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: canary}
data: {open: %s}
---
apiVersion: v1
kind: Pod
metadata: {name: canary}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: web
    image: localhost/edgek-hello:1
    env:
    - name: "2FA:Token"
      valueFrom: {secretKeyRef: {name: canary, key: token}}
    volumeMounts: [{name: secret, mountPath: /secret}]
  volumes:
  - name: secret
    secret: {secretName: canary}
"""


def files_with(folder: Path, words: list[bytes]) -> Iterator[str]:
    """Of the state directory, less what is Podman's."""
    for here, folders, names in os.walk(folder):
        if PODMANS in folders:
            folders.remove(PODMANS)
        for name in names:
            path = Path(here) / name
            if not path.is_file() or path.is_symlink():
                continue
            data = path.read_bytes()
            if any(word in data for word in words):
                yield str(path.relative_to(folder))


def argvs_with(words: list[bytes]) -> Iterator[bytes]:
    for entry in filter(str.isdigit, os.listdir("/proc")):
        try:
            argv = Path(f"/proc/{entry}/cmdline").read_bytes()
        except OSError:
            continue  # it ended
        if any(word in argv for word in words):
            yield argv


def test_a_secret_is_where_it_is_used_and_nowhere_else(node: Node) -> None:
    value = f"canary-{uuid.uuid4().hex}"
    words = [value.encode(), base64.b64encode(value.encode())]
    node.apply(MANIFEST % (value, PLAIN))
    node.settled()
    try:
        assert node.edgek("exec", "canary", "--", "cat", "/secret/token") == value
        assert f"2FA:Token={value}" in node.edgek("exec", "canary", "--", "env")
        assert list(files_with(node.state_dir, [PLAIN.encode()]))  # what is not sealed is found
        assert list(files_with(node.state_dir, words)) == []
        assert list(argvs_with(words)) == []
        said = node.edgek("get", "events", "-A", "-o", "json") + node.seen()
        for kind in ("pod", "secret"):
            said += node.edgek("describe", kind, "canary") + node.edgek("why", "-v", kind, "canary")
        assert not any(word.decode() in said for word in words)
        limits = Path(f"/proc/{node.agent_pid}/limits").read_text()
        (core,) = (line.split() for line in limits.splitlines() if "core file size" in line)
        assert core[4] in ("0", "1")  # no dump, neither to a file nor to a program
        document = json.loads(node.edgek("get", "secret", "canary", "-o", "json"))
        assert document["data"]["token"] == words[1].decode()
    finally:
        node.edgek("delete", "pod,secret,configmap", "canary")
        node.settled()


READER = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: reader}
spec:
  selector: {matchLabels: {app: reader}}
  template:
    metadata: {labels: {app: reader}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - {name: web, image: "localhost/edgek-hello:1", envFrom: [{secretRef: {name: reader}}]}
"""
READERS_SECRET = "{apiVersion: v1, kind: Secret, metadata: {name: reader}, stringData: {WORD: %s}}"
RESTARTING = """
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: reader}
spec: {targets: {selector: {matchLabels: {app: reader}}}, restartOnChange: true}
"""


def test_a_changed_secret_is_reported_and_with_a_policy_takes_effect(node: Node) -> None:
    def apply(word: str) -> None:
        text = f"{READERS_SECRET % word}\n---{READER}"
        node.edgek("apply", "--wait", "-f", "-", input=text)

    def word() -> str:
        return node.edgek("exec", "deploy/reader", "--", "sh", "-c", "echo $WORD").strip()

    def says(text: str) -> bool:
        return text in node.run("edgek", "why", "deploy/reader", check=False).stdout

    try:
        apply("one")
        apply("two")
        until(lambda: says("older values of Secret reader"), "why names the Secret", 60)
        assert word() == "one"
        node.apply(RESTARTING)
        until(lambda: says("restart when Secret reader changes"), "the Secret is watched", 60)
        apply("three")
        assert word() == "three"
        assert not says("older values")
        assert node.json("get", "deploy/reader")["metadata"]["generation"] == 1
    finally:
        node.edgek("delete", "deploy/reader", "secret/reader", "wp/reader", "--ignore-not-found")
