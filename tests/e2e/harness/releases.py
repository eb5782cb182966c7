"""Three real hosts that run a release or this checkout, and what they are given."""

from __future__ import annotations

import json
import re
import shutil
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from edgek.api.levels import ANNOTATION
from tests.e2e.conftest import Node, cluster
from tests.support import release
from tests.support.paths import ROOT

HELLO = ROOT / "fixtures" / "hello" / "hello.yaml"
IMPORTED = "localhost/ledger:1"
SCHEDULE = """
apiVersion: v1
kind: Secret
metadata: {name: offsite, namespace: kube-system}
stringData: {RESTIC_PASSWORD: horse}
---
apiVersion: edgek.dev/v1
kind: BackupSchedule
metadata: {name: offsite}
spec: {repository: FOLDER, secretRef: {name: offsite}, schedule: "0 0 29 2 *"}
"""
# Each line is an exit code and a command. The tour ends with what it began with.
TOUR = """
0 create namespace NS
0 create configmap c -n NS --from-literal=a=b -o json
1 create configmap c -n NS --from-literal=a=b
0 create secret generic s -n NS --from-literal=a=b
0 apply -n NS -f HELLO --dry-run
1 diff -n NS -f HELLO
0 apply -n NS -f HELLO
0 rollout status -n NS deployment/hello
0 plan -n NS -f HELLO
0 label -n NS configmap c x=y
0 annotate -n NS configmap c x=y
0 patch -n NS configmap c -p {"data":{"a":"c"}}
0 get -n NS deployment/hello service/hello configmap/c secret/s -o json
0 get -n NS all -o wide
1 get -n NS configmap missing
2 get --no-such-flag
0 describe -n NS deployment hello
0 why -n NS deployment/hello
0 logs -n NS deployment/hello
0 exec -n NS deployment/hello -- true
0 scale -n NS deployment/hello --replicas=0
0 rollout history -n NS deployment/hello
0 events -n NS
0 explain pod.spec
0 top nodes
0 conflicts -o json
0 members -o json
0 voters list -o json
0 init -o json
0 token create -o json
0 keys list -o json
0 version
0 get node NODE -o json
0 cordon NODE
0 drain NODE --pod-selector=app=none
0 uncordon NODE
0 delete namespace NS
"""
ROUTES = """
version healthz readyz api apis api/v1 apis/apps/v1 apis/edgek.dev/v1 openapi/v3 api/v1/namespaces
apis/edgek.dev/v1/status apis/edgek.dev/v1/membership apis/metrics.k8s.io/v1beta1/nodes
apis/apps/v1/namespaces/default/deployments/hello/scale api/v1/namespaces/default/pods/missing
"""

Trio = tuple[Node, Node, Node]


@contextmanager
def checked_out(commit: str) -> Iterator[Path]:
    """A release's checkout, where the user edgek can read it."""
    with tempfile.TemporaryDirectory(prefix="edgek-release-", dir="/var/tmp") as parent:
        Path(parent).chmod(0o755)
        (folder := Path(parent, commit)).mkdir()
        release.check_out(commit, folder)
        yield folder


def command(checkout: Path) -> str:
    return str(checkout / ".venv/bin/edgek")


def upgraded(node: Node, name: str) -> Node:
    """Restart a host of the named cluster with this checkout, and return it with that command."""
    cluster("restart", node.name, f"--checkout={ROOT}", name=name)
    shown = json.loads(cluster("show", name=name))["nodes"]
    return next(Node(fields) for fields in shown if fields["name"] == node.name)


def emptied(node: Node, checkout: Path, name: str) -> None:
    """Boot a host of the named cluster with a checkout, as a new cluster of its own."""
    cluster("kill", node.name, name=name)
    shutil.rmtree(node.state_dir / "store")
    shutil.rmtree(node.state_dir / "cluster")
    (node.state_dir / "identity.json").unlink()
    cluster("restart", node.name, f"--checkout={checkout}", name=name)


def check_store_is_refused(node: Node, checkout: Path) -> None:
    """The checkout's agent does not start on the state of a host whose own agent has ended."""
    done = node.run(
        "setpriv", "--reuid=edgek", "--regid=edgek", "--clear-groups", command(checkout),
        "agent", f"--state-dir={node.state_dir}", f"--run-dir={node.socket.parent}",
        check=False, timeout=30,
    )  # fmt: skip
    assert done.returncode == 1
    assert "it was written by a newer edgek" in done.stderr


def check_join_is_refused(node: Node, checkout: Path, issuer: Node) -> None:
    token = issuer.edgek("token", "create").strip()
    done = node.run(command(checkout), "join", "-", input=token, check=False)
    assert done.returncode == 1
    assert "too old for this cluster" in done.stderr
    assert f"upgrade edgek on {node.name}" in done.stderr


def level_in_use(node: Node) -> int:
    return node.json("members")["featureLevelInUse"]


def together(function, *arguments) -> list:
    with ThreadPoolExecutor() as pool:
        return list(pool.map(function, *arguments))


def levels(node: Node) -> dict[str, str | None]:
    return {
        m["metadata"]["name"]: m["metadata"].get("annotations", {}).get(ANNOTATION)
        for m in node.json("get", "members")["items"]
    }


def keys(value: object, path: str = "") -> set[str]:
    """The path and JSON type of every value. Entries of a list share one path."""
    if isinstance(value, dict):
        return {key for name, inner in value.items() for key in keys(inner, f"{path}.{name}")}
    if isinstance(value, list):
        return {key for inner in value for key in keys(inner, f"{path}[]")}
    kind = "number" if type(value) in (int, float) else type(value).__name__
    return set() if value is None else {f"{path}: {kind}"}


def tour(lines: str, checkout: Path, node: Node) -> set[str]:
    """Run a release's command on a host, check the exit codes, and return the JSON keys."""
    found = set()
    for line in lines.strip().splitlines():
        text = line.replace("NS", f"tour-{checkout.name}-{node.name}").replace("NODE", node.name)
        code, *argv = text.replace("HELLO", str(HELLO)).split()
        done = node.run(command(checkout), *argv, check=False)
        assert done.returncode == int(code), f"{node.name}: {text}\n{done.stdout}{done.stderr}"
        if line.endswith("-o json"):
            found |= keys(json.loads(done.stdout), line)
    return found


def stored(node: Node, kinds: str, shown=lambda item: item) -> dict[str, object]:
    kinds = f"namespaces,deployments,replicasets,services,secrets,{kinds}"
    return {
        item["metadata"]["uid"]: (item.get("spec"), item.get("data"))
        for item in map(shown, node.json("get", kinds, "-A")["items"])
    }


def served(node: Node, routes: str = ROUTES) -> set[str]:
    """The metrics of a host, and the status and the JSON keys of its routes."""

    def get(path: str) -> tuple[str, str]:
        curl = ("curl", "-s", "-w", "%{http_code}", "--unix-socket", str(node.socket))
        answer = node.run(*curl, f"http://localhost/{path}").stdout
        return answer[-3:], answer[:-3]

    found = set(re.findall(r"^# TYPE .*", get("metrics")[1], re.MULTILINE))
    assert found
    for path in routes.split():
        code, body = get(path)
        found |= {f"{path} {code}"} | (keys(json.loads(body), path) if "{" in body else set())
    return {key for key in found if "counts.late" not in key}  # Only a starved host has it.


def copied(node: Node, replica: str) -> bool:
    """The replica may have been applied on another host, and not have arrived yet."""
    listed = node.json("get", "volumereplicas")["items"]
    return any(r["metadata"]["name"] == replica and r.get("status", {}).get("copy") for r in listed)


def has_run(node: Node, request: str | None) -> bool:
    status = node.json("get", "backupschedule/offsite").get("status", {})
    return (status.get("request"), status.get("phase")) == (request, "Succeeded")
