"""The public import path for the classes of apps/v1 and discovery.k8s.io/v1."""

from edgek.api.kinds.deployment import (
    Deployment,
    DeploymentSpec,
    DeploymentStatus,
    DeploymentStrategy,
    RollingUpdateDeployment,
)
from edgek.api.kinds.endpointslice import Endpoint, EndpointConditions, EndpointPort, EndpointSlice
from edgek.api.kinds.replicaset import TEMPLATE_HASH, ReplicaSet, ReplicaSetSpec, ReplicaSetStatus

__all__ = [
    "TEMPLATE_HASH",
    "Deployment",
    "DeploymentSpec",
    "DeploymentStatus",
    "DeploymentStrategy",
    "Endpoint",
    "EndpointConditions",
    "EndpointPort",
    "EndpointSlice",
    "ReplicaSet",
    "ReplicaSetSpec",
    "ReplicaSetStatus",
    "RollingUpdateDeployment",
]
