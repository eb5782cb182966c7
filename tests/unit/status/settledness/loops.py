"""Writers and an Autoscaler that make a workload oscillate."""

from __future__ import annotations

from tests.support.benches.historykit import written_by

AUTOSCALER = """
apiVersion: edgek.dev/v1
kind: Autoscaler
metadata: {name: web}
spec:
  target: {kind: Deployment, name: web}
  maxReplicas: 20
  sensors: [{openConnections: {service: web, perReplica: 10}}]
"""

ALICE, BOB = "client/alice with edgek scale", "client/bob with kubectl apply"


def scale(bench, steps, pause_s=3):
    for writer, replicas in steps:
        bench.advance(pause_s)
        with written_by(writer):
            bench.scale("web", replicas)
        bench.run_all()


def types(bench):
    return [(key.kind, finding.type) for key, finding in bench.findings()]
