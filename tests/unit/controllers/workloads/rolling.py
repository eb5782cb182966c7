"""Manifests and steps for the rollouts of Deployments and DaemonSets."""

from __future__ import annotations

from edgek.api.core import Node
from edgek.api.kinds.controllerrevision import ControllerRevision
from edgek.api.kinds.daemonset import DaemonSet
from edgek.cluster.cache.node_liveness import NodeLiveness
from edgek.controllers.workloads import history
from edgek.controllers.workloads.daemon_nodes import node_of
from edgek.status.behaviours.registry import settled
from tests.support.benches.controllerkit import Bench
from tests.support.objects.memberkit import member, node


def rolling(surge, away, more=""):
    return (
        f"  strategy: {{type: RollingUpdate, rollingUpdate: "
        f"{{maxSurge: {surge}, maxUnavailable: {away}}}}}\n{more}"
    )


SURGE = "updateStrategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}"


def manifest(version=1, spec="", pod="", meta=""):
    return f"""
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: agent, namespace: default, {meta}}}
spec:
  {spec}
  selector: {{matchLabels: {{app: agent}}}}
  template:
    metadata: {{labels: {{app: agent}}}}
    spec:
      {pod}
      containers: [{{name: c, image: "img:{version}"}}]
"""


class Cluster(Bench):
    def __init__(self, **parts):
        super().__init__()
        self.commit(member("n1"), *(w for n in ("n2", "n3") for w in (member(n), node(n))))
        self.apply(manifest(**parts))
        self.run_all()

    @property
    def ds(self):
        return self.snapshot.get(DaemonSet, "default", "agent")

    def versions(self):
        """node -> the image tags of its pods that are not being deleted."""
        self.settle()
        found = {}
        for pod in self.live():
            found.setdefault(node_of(pod), []).append(pod.spec.containers[0].image[4:])
        return {name: sorted(tags) for name, tags in found.items()}

    def on(self, name, version=None):
        pods = (p for p in self.live() if node_of(p) == name)
        (pod,) = (p for p in pods if version is None or p.spec.containers[0].image[4:] == version)
        return pod

    def change_node(self, name, labels=None, **spec):
        def change(doc):
            doc.setdefault("spec", {}).update(spec)
            doc["metadata"].setdefault("labels", {}).update(labels or {})

        self.edit(Node, name, change, namespace="")

    def state(self):
        self.settle()
        answer = settled(self.ds, self.snapshot, self.now)
        return f"{answer.state}: {answer.reason}"

    def presence(self, **how):
        self.cache.present(NodeLiveness(**how))

    def revisions(self):
        found = history.in_order(self.snapshot.list(ControllerRevision))
        return {r.revision: history.template_of(r).spec.containers[0].image[4:] for r in found}
