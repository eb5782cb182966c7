"""Converts an Autoscaler into a HorizontalPodAutoscaler, or into a ScaledObject for KEDA."""

from __future__ import annotations

import math
import re

from edgek.api.document import Doc
from edgek.api.duration import Duration
from edgek.api.kinds.autoscaler import pauses
from edgek.api.quantity import Quantity
from edgek.cli.export.manifests import metadata_of

KEDA = "keda.sh/v1alpha1"
WINDOW_MAX_S = 3600  # of a HorizontalPodAutoscaler
_RESOURCES = ("cpu", "memory")
_PORTS = {"redis": 6379, "rabbitmq": 5672, "http": 80, "nats": 4222}
_NATS_MONITORING_PORT = 8222


def convert(doc: Doc, target: Doc | None) -> tuple[list[Doc], list[str]]:
    """Return the new objects and notes, and adjust the replicas in the `target` manifest."""
    spec, workload = doc["spec"], target["spec"] if target else {}
    if spec.get("dryRun"):
        return [], ["it is left out, because it is a dry run"]
    made = _Conversion(doc)
    if doc["kind"] == "Autoscaler" and not made.run():
        workload["replicas"] = max(workload.get("replicas", 0), spec.get("minReplicas", 1), 1)
        made.notes.append(f"it is left out, and its target has replicas: {workload['replicas']}")
    elif pauses(doc["metadata"].get("annotations")):  # Its target keeps the present replicas.
        made.notes.append("it is paused, which KEDA honours but a HorizontalPodAutoscaler does not")
    else:
        workload.pop("replicas", None)  # Every later apply would reset them.
    return made.objects, made.notes


class _Conversion:
    def __init__(self, autoscaler: Doc) -> None:
        self.spec, self.meta = autoscaler["spec"], metadata_of(autoscaler)
        self.objects: list[Doc] = []
        self.notes: list[str] = []

    def run(self) -> bool:
        """Return False if none of the sensors has a counterpart.

        A minimum of 0 stays only if every sensor has one, and one is a queue or a schedule."""
        sensors = [next(iter(sensor.items())) for sensor in self.spec["sensors"]]
        triggers = []
        for number, (name, sensor) in enumerate(sensors):
            if trigger := self._trigger(number, name, sensor):
                triggers.append(trigger)
            else:
                self.notes.append(
                    f"the sensor {name} has no counterpart; KEDA's prometheus scaler can replace it"
                )
        if not triggers:
            return False
        needs_keda = any(trigger["type"] not in _RESOURCES for trigger in triggers)
        least, most = self.spec.get("minReplicas", 1), self.spec["maxReplicas"]
        if least == 0 and needs_keda and len(triggers) == len(sensors):
            self.notes.append("at zero replicas, a connection no longer wakes the workload")
        elif least == 0:
            least = 1
            self.notes.append("its minimum is now 1, because a connection cannot wake the workload")
        window = self.spec.get("scaleDown", {}).get("stabilization", "60s")
        window_s = math.ceil(Duration.parse(window).seconds)
        if window_s > WINDOW_MAX_S:
            self.notes.append(f"its stabilization of {window} is cut to Kubernetes' maximum of 1h")
        behavior = {"scaleDown": {"stabilizationWindowSeconds": min(window_s, WINDOW_MAX_S)}}
        target = self.spec["target"]
        version = "v1" if target["kind"] == "ReplicationController" else "apps/v1"
        spec: Doc = {"scaleTargetRef": {"apiVersion": version, **target}}
        if needs_keda:
            spec |= {"minReplicaCount": least, "maxReplicaCount": most, "triggers": triggers}
            spec |= {"cooldownPeriod": window_s} if least == 0 else {}
            spec["advanced"] = {"horizontalPodAutoscalerConfig": {"behavior": behavior}}
            self._add(KEDA, "ScaledObject", self.meta, spec=spec)
            self.notes.append("it is now a ScaledObject, so the new cluster needs KEDA")
        else:
            metrics = [_metric(name, sensor) for name, sensor in sensors if name in _RESOURCES]
            spec |= {"minReplicas": least, "maxReplicas": most, "metrics": metrics}
            spec["behavior"] = behavior
            self._add("autoscaling/v2", "HorizontalPodAutoscaler", self.meta, spec=spec)
            self.notes.append("it is now a HorizontalPodAutoscaler, which needs metrics-server")
        return True

    def _add(self, version: str, kind: str, meta: Doc, **fields: object) -> None:
        self.objects.append({"apiVersion": version, "kind": kind, "metadata": meta, **fields})

    def _trigger(self, number: int, name: str, sensor: Doc) -> Doc | None:
        if name in _RESOURCES:
            type_, value = _metric(name, sensor)["resource"]["target"].values()
            return {"type": name, "metricType": type_, "metadata": {"value": str(value)}}
        if name == "schedule":
            times = {"timezone": sensor.get("timeZone", "UTC")}
            times |= {"start": sensor["start"], "end": sensor["end"]}
            return {
                "type": "cron",
                "metadata": times | {"desiredReplicas": str(sensor["replicas"])},
            }
        if name != "queueDepth":
            return None
        broker = next(broker for broker in _PORTS if broker in sensor)
        queue = sensor[broker]
        found = self._queue(broker, queue, Quantity.parse(str(sensor["perReplica"])))
        if found is None:
            return None
        metadata = {key: str(value) for key, value in found[1].items() if value is not None}
        trigger: Doc = {"type": found[0], "metadata": metadata}
        if broker != "nats" and (credentials := self._authentication(number, broker, queue)):
            trigger["authenticationRef"] = {"name": credentials}
        return trigger

    def _queue(self, broker: str, queue: Doc, each: Quantity) -> tuple[str, Doc] | None:
        """KEDA's scaler and its settings. KEDA runs in another namespace, so names are in full."""
        host = f"{queue['service']}.{self.meta['namespace']}.svc"
        address = f"{host}:{queue.get('port', _PORTS[broker])}"
        if broker == "http":
            if not queue["field"]:
                return None
            return "metrics-api", {
                "url": f"http://{address}{queue['path']}",
                "valueLocation": _gjson_path(queue["field"]),
                "targetValue": f"{each.value:f}",
                "authMode": "bearer" if "bearerToken" in queue else None,
            }
        if broker == "rabbitmq":
            return "rabbitmq", {
                "host": f"amqp://{address}/",
                "vhostName": queue.get("vhost", "/"),
                "queueName": queue["queue"],
                "mode": "QueueLength",
                "value": int(each),
            }
        if broker == "nats":
            if "consumer" not in queue:
                return None
            self.notes.append(f"KEDA needs the monitoring port {_NATS_MONITORING_PORT} of {host}")
            return "nats-jetstream", {
                "natsServerMonitoringEndpoint": f"{host}:{_NATS_MONITORING_PORT}",
                "account": "$G",  # The stream is assumed to be in the default account.
                "stream": queue["stream"],
                "consumer": queue["consumer"],
                "lagThreshold": int(each),
            }
        server = {"address": address, "databaseIndex": queue.get("database")}
        if "list" in queue:
            return "redis", server | {"listName": queue["list"], "listLength": int(each)}
        server["stream"] = queue["stream"]
        if "group" not in queue:
            if self.spec.get("minReplicas") == 0:
                self.notes.append("KEDA supports scaling to zero only for a stream with a group")
            return "redis-streams", server | {"streamLength": int(each)}
        self.notes.append("KEDA counts only the entries that the group has not read; use Redis 7")
        lag = {"consumerGroup": queue["group"], "lagCount": int(each), "activationLagCount": 0}
        return "redis-streams", server | lag

    def _authentication(self, number: int, broker: str, queue: Doc) -> str:
        """Add a TriggerAuthentication if the queue needs one, and return its name.

        It refers to the password or token. A user name goes into a new Secret."""
        meta = {"name": f"{self.meta['name']}-keda-{number}", "namespace": self.meta["namespace"]}
        references = [
            {"parameter": parameter, "name": queue[field]["name"], "key": queue[field]["key"]}
            for field, parameter in (("password", "password"), ("bearerToken", "token"))
            if field in queue
        ]
        if not references:
            return ""
        if username := queue.get("username", "guest" if broker == "rabbitmq" else ""):
            self._add("v1", "Secret", meta, stringData={"username": username})
            references.append({"parameter": "username", "name": meta["name"], "key": "username"})
        self._add(KEDA, "TriggerAuthentication", meta, spec={"secretTargetRef": references})
        return str(meta["name"])


def _metric(name: str, sensor: Doc) -> Doc:
    if "utilization" in sensor:
        target = {"type": "Utilization", "averageUtilization": sensor["utilization"]}
    else:
        target = {"type": "AverageValue", "averageValue": sensor["perReplica"]}
    return {"type": "Resource", "resource": {"name": name, "target": target}}


def _gjson_path(pointer: str) -> str:
    steps = (step.replace("~1", "/").replace("~0", "~") for step in pointer.split("/")[1:])
    return ".".join(re.sub(r"[\\.*?|#@!]", r"\\\g<0>", step) for step in steps)
