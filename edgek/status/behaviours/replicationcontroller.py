"""ReplicationControllers behave and are shown exactly like ReplicaSets."""

from __future__ import annotations

from attrs import evolve

from edgek.api.kinds.replicationcontroller import ReplicationController
from edgek.status.behaviours.replicaset import REPLICA_SET

REPLICATION_CONTROLLER = evolve(REPLICA_SET, kind=ReplicationController)
