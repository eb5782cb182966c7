"""A claim with a replica on real hosts, and an S3 server for its backups."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path

from tests.e2e.conftest import Node
from tests.support import clients
from tests.support.polling import until

CLAIM = "data-postgres-0"
SLOW_S = 150
NOTES = """\
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: notes}
spec: {targets: {selector: {matchLabels: {app: notes}}}, onPartition: witness}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: notes}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: notes}
spec:
  selector: {matchLabels: {app: notes}}
  template:
    metadata: {labels: {app: notes}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: data, persistentVolumeClaim: {claimName: notes}}]
      containers:
        - name: main
          image: localhost/edgek-hello:1
          command: [sh, -c, "echo $NODE >> /data/nodes; exec sleep 9999"]
          env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          volumeMounts: [{name: data, mountPath: /data}]
"""
KEYS = {"RESTIC_PASSWORD": "horse", "AWS_ACCESS_KEY_ID": "site", "AWS_SECRET_ACCESS_KEY": "staple"}


@contextmanager
def s3_server(node: Node, folder: Path) -> Iterator[str]:
    """Serve the folder in the host's network namespace, and yield the repository's address."""
    folder.mkdir(exist_ok=True)
    key = f"--auth-key={KEYS['AWS_ACCESS_KEY_ID']},{KEYS['AWS_SECRET_ACCESS_KEY']}"
    serve = clients.RCLONE, "serve", "s3", "-q", "--config=", f"--addr={node.address}:9000", key
    argv = ["ip", "netns", "exec", node.netns, *serve, "--no-cleanup", folder]
    with subprocess.Popen(argv) as server:
        try:
            until(lambda: node.run("ss", "-Hltn", "sport = :9000").stdout, "the server listens")
            yield f"s3:http://{node.address}:9000/site"
        finally:
            server.kill()


@contextmanager
def explained(nodes: tuple[Node, ...]) -> Iterator[None]:
    """Print the hosts' views of a failure while they still exist."""
    try:
        yield
    except Exception:
        print(*(node.seen() for node in nodes), sep="\n")
        raise


def backup_arguments(node: Node) -> tuple[str, str, str]:
    passphrase = node.manifests_dir / "passphrase"
    passphrase.write_text("correct horse\n")
    return str(node.manifests_dir / "shelf.age"), "--passphrase-file", str(passphrase)


def copy_of(node: Node, replica: str) -> dict:
    every = node.json("get", "volumereplicas")["items"]
    found = (each.get("status", {}) for each in every if each["metadata"]["name"] == replica)
    return next(found, {}).get("copy", {})


def copy_time(node: Node, replica: str) -> float:
    taken = copy_of(node, replica).get("time")
    return datetime.fromisoformat(taken).timestamp() if taken else 0.0
