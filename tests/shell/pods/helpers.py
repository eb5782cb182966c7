"""Objects and observations that several tests of a pod's worker share."""

from __future__ import annotations

import base64
from pathlib import Path

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Apply
from edgek.host.runtime.model import Phase
from tests.support.pods.podman_rig import Rig


def marked(doc, **marks):
    doc["metadata"]["annotations"] = {
        f"edgek.dev/{key.replace('_', '-')}": value for key, value in marks.items()
    }
    return doc


def waits(rig):
    states = (c.state.waiting for c in rig.status("web").container_statuses)
    return next((s.message for s in states if s and s.reason == "WaitingForDependency"), "")


def put(rig: Rig, kind: str, name: str, **said) -> None:
    """Make or change a ConfigMap or Secret; data is text."""
    data = said.pop("data")
    if kind == "Secret":
        data = {k: base64.b64encode(v.encode()).decode() for k, v in data.items()}
    document = {
        "apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": "default"},
        "data": data, **said,
    }  # fmt: skip
    rig.store.commit_now([Apply(ObjectKey(kind, "default", name), document)])


def volume(source: dict[str, object], *, name: str = "v", **container) -> dict[str, object]:
    """Of a pod with one volume, mounted at /v."""
    mounts = [{"name": name, "mountPath": "/v"}]
    return {
        "volumes": [{"name": name, **source}],
        "container": {"volumeMounts": mounts, **container},
    }


def mounted(rig: Rig, at: str = "/v") -> Path:
    mounts = rig.runtime.payloads[rig.runtime.find("main").id]["mounts"]
    return next(Path(m["source"]) for m in mounts if m["destination"] == at)


WORDS = "The host is shutting down"


def running(rig: Rig) -> set[str]:
    return {
        c.labels["io.edgek.pod"]
        for c in rig.runtime.containers.values()
        if c.phase is Phase.RUNNING and not c.infra
    }
