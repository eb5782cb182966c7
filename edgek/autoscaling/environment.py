"""What an autoscaler's sensors may look up. `sensors/interface.py` describes the methods."""

from __future__ import annotations

import base64
from collections.abc import Callable, Mapping
from typing import Any

from edgek.api.apps import ReplicaSet
from edgek.api.container import SecretKeySelector
from edgek.api.core import Secret, Service
from edgek.api.kinds.endpointslice import SERVICE_NAME_LABEL, EndpointSlice
from edgek.api.kinds.pod_state import is_active, is_ready
from edgek.api.machinery.indexes import label_pair
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.workload import Workload
from edgek.autoscaling.nodes import Nodes
from edgek.autoscaling.sensors.interface import SensorError
from edgek.cluster.cache.snapshot import Snapshot


class ClusterEnvironment:
    def __init__(
        self, snapshot: Snapshot, target: ObjectKey, nodes: Nodes, now: Callable[[], float]
    ) -> None:
        self.snapshot = snapshot
        self.namespace = target.namespace
        self._target = target
        self._nodes = nodes
        self._now = now

    def now(self) -> float:
        return self._now()

    def pods(self) -> tuple[Pod, ...]:
        target, away = self.snapshot.find(self._target), self.snapshot.presence.away
        if not isinstance(target, Workload):
            return ()
        uid = target.metadata.uid or ""
        owners = (uid, *(o.metadata.uid or "" for o in self.snapshot.owned(ReplicaSet, uid)))
        pods = (pod for owner in owners for pod in self.snapshot.owned(Pod, owner))
        return tuple(
            p for p in pods if is_active(p) and is_ready(p) and p.spec.node_name not in away
        )

    def address(self, service: str, port: int) -> tuple[str, int]:
        found = self.snapshot.get(Service, self.namespace, service)
        if found is None:
            raise SensorError(f"Service {service} does not exist").with_facts(service=service)
        names = [p.name or "" for p in found.spec.ports if p.port == port and p.protocol != "UDP"]
        if found.spec.ports and not names:
            raise SensorError(f"Service {service} has no TCP port {port}")
        label = label_pair(self.namespace, SERVICE_NAME_LABEL, service)
        for part in self.snapshot.indexed(EndpointSlice, "label", label):
            # A headless Service may list no ports.
            ports = [p.port for p in part.ports if (p.name or "") in names] if names else [port]
            if part.address_type != "IPv4" or not ports:
                continue
            for endpoint in part.endpoints:
                reachable = endpoint.node_name not in self.snapshot.presence.away
                if reachable and endpoint.conditions.ready is not False and endpoint.addresses:
                    return endpoint.addresses[0], ports[0] or port
        raise SensorError(f"Service {service} has no ready endpoint").with_facts(
            service=service, cause="NoEndpoint"
        )

    def secret(self, key: SecretKeySelector) -> str:
        found = self.snapshot.get(Secret, self.namespace, key.name or "")
        if found is None:
            raise SensorError(f"Secret {key.name} does not exist")
        if key.key not in found.data:
            raise SensorError(f"Secret {key.name} has no key {key.key}")
        try:
            return base64.b64decode(found.data[key.key]).decode()
        except ValueError:
            raise SensorError(f"key {key.key} of Secret {key.name} is not UTF-8 text") from None

    async def ask_nodes(self, topic: str) -> tuple[Mapping[str, Any], tuple[str, ...]]:
        return await self._nodes.ask(topic)
