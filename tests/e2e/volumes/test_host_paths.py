"""What pods see of a real host through hostPath volumes, and which runtime they get."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.e2e.conftest import Node
from tests.e2e.harness.volumes import place
from tests.support.polling import until_equal

__all__ = ["place"]

pytestmark = pytest.mark.timeout(300)

STATIC = """
apiVersion: v1
kind: PersistentVolume
metadata: {name: host-paths, labels: {test: host-paths}}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Mi}, hostPath: {path: PATH}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: host-paths, labels: {test: host-paths}}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Mi}}
  storageClassName: ""
  volumeName: host-paths
"""


def pod(name: str, volumes: dict[str, dict], sub_paths: dict | None = None, **spec) -> str:
    mounts = [
        {"name": v, "mountPath": f"/{v}", "subPath": (sub_paths or {}).get(v, "")} for v in volumes
    ]
    main = {
        "name": "main",
        "image": "localhost/edgek-hello:1",
        "command": ["sh", "-c", f"echo log of {name}; exec sleep 600"],
        "volumeMounts": mounts,
    }
    spec |= {"containers": [main], "volumes": [{"name": v, **of} for v, of in volumes.items()]}
    spec["terminationGracePeriodSeconds"] = 1
    meta = {"name": name, "labels": {"test": "host-paths"}}
    return json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec})


def host(path: Path | str) -> dict:
    return {"hostPath": {"path": str(path)}}


def ready(node: Node, name: str) -> None:
    node.edgek("wait", f"pod/{name}", "--for=condition=Ready", "--timeout=90s")


def waits(node: Node, name: str, words: str) -> None:
    until_equal(lambda: words in node.run("edgek", "why", f"pod/{name}", check=False).stdout, True)
    assert node.json("get", "pod", name)["status"]["phase"] == "Pending"


def test_parents_are_masked_and_the_rest_is_refused(node: Node, place: Path) -> None:
    def shell(script: str) -> str:
        return node.edgek("exec", "monitor", "--", "sh", "-c", script)

    state, run = node.state_dir, node.socket.parent
    (place / "link").symlink_to(state / "store")
    (place / "file").write_text("mine\n")
    volumes = {"host": host("/"), "hproc": host("/proc"), "logs": host(state / "pods")}
    volumes |= {"data": host(place), "one": host(place / "file"), "part": host("/")}
    node.apply(pod("monitor", volumes, {"part": str(state.parent)[1:]}))
    node.apply(pod("link", {"v": host(place / "link")}))
    node.apply(pod("part", {"v": host("/")}, {"v": str(run)[1:]}))
    node.apply(STATIC.replace("PATH", str(state / "store")))
    node.apply(pod("static", {"v": {"persistentVolumeClaim": {"claimName": "host-paths"}}}))
    ready(node, "monitor")
    node.apply(pod("later", {"scratch": {"emptyDir": {}}}))
    ready(node, "later")
    node.edgek("exec", "later", "--", "touch", "/scratch/private")

    assert shell(f"ls -A /host{state} /part/{state.name} | grep -v :").split() == ["pods"] * 2
    assert shell(f"ls -A /host{run}") == ""
    for path in (f"/host{state}/new", f"/host{run}/new", "/logs/new", f"/host{state}/pods/new"):
        assert "Read-only" in shell(f"touch {path} 2>&1; true")
    for logs in ("/logs", f"/host{state}/pods"):
        until_equal(lambda at=logs: "log of later" in shell(f"cat {at}/*/logs/main/0.log"), True)
        assert shell(f"find -L {logs} -name private 2>/dev/null; true") == ""
    for proc in ("/hproc", "/host/proc"):
        assert shell(f"cat {proc}/1/comm; head -c9 {proc}/meminfo") == "sleep\nMemTotal:"
    assert shell("cat /one; echo new > /data/new") == "mine\n"
    assert (place / "new").read_text() == "new\n"
    waits(node, "link", f"add {state}/store to host_paths_exposed")
    waits(node, "static", f"add {state}/store to host_paths_exposed")
    waits(node, "part", f"add {run} to host_paths_exposed")


def test_a_pod_runs_only_with_the_runtime_that_it_asks_for(node: Node, place: Path) -> None:
    for name, handler in (("plain", "runc"), ("sandbox", "runsc")):
        node.apply(
            "{apiVersion: node.k8s.io/v1, kind: RuntimeClass, "
            f"metadata: {{name: {name}}}, handler: {handler}}}"
        )
        node.apply(pod(name, {}, runtimeClassName=name))
    ready(node, "plain")
    waits(node, "sandbox", "needs the handler runsc")
