"""ReplicationControllers behave and are shown exactly like ReplicaSets."""

from __future__ import annotations

from attrs import evolve

from edgek.api.kinds.replicationcontroller import ReplicationController
from edgek.controllers.workloads.replicaset import make
from edgek.status.behaviours.replicaset import REPLICA_SET

REPLICATION_CONTROLLER = evolve(
    REPLICA_SET,
    kind=ReplicationController,
    controllers=lambda host: [make(host.config.node_name, ReplicationController, workers=1)],
)
