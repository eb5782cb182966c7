"""A script of requests about single fields: ignored ones, field selectors, and what a write to
`status` changes."""

from __future__ import annotations

from edgek.api.patch.merge import json_merge
from tests.reference.exchanges import MERGE, NAME, OBJECTS, collection, kind_of, sample
from tests.reference.options import Options

_LABEL = {"seLinuxOptions": {"level": "s0:c1,c2"}, "windowsOptions": {"runAsUserName": "guest"}}
_MOUNT = {"name": "scratch", "mountPath": "/tmp", "readOnly": True}
_RESIZE = {"resourceName": "cpu", "restartPolicy": "NotRequired"}
_CONTAINERS = (
    {"securityContext": {**_LABEL, "appArmorProfile": {"type": "Unconfined"}}},
    {"resizePolicy": [_RESIZE], "restartPolicyRules": []},
    {"volumeMounts": [{**_MOUNT, "recursiveReadOnly": "IfPossible"}]},
)
_PODS = (
    *({"containers": [{"name": "web", "image": "nginx", **each}]} for each in _CONTAINERS),
    {"securityContext": {**_LABEL, "seLinuxChangePolicy": "Recursive"}},
    {"hostUsers": True, "resourceClaims": [], "resources": {}},
)
_ZONED = {"addresses": ["192.0.2.7"], "zone": "a", "hints": {"forZones": [{"name": "a"}]}}
IGNORED = (
    *(("Pod", {"spec": spec}) for spec in _PODS),
    ("PersistentVolumeClaim", {"spec": {"dataSource": {}}}),
    ("EndpointSlice", {"endpoints": [_ZONED]}),
    ("RuntimeClass", {"overhead": {}, "scheduling": {}}),
    ("Node", {"spec": {"providerID": "k3s://attic"}}),
)
# What is added to the sample, and the selectors to try.
SELECTORS = {
    "Event": (
        {"source": {"component": "kubelet"}, "reportingComponent": "other"},
        "source=kubelet source=other source!=kubelet reportingComponent=other reason=Started "
        "type=Normal involvedObject.kind=Pod involvedObject.namespace=default involvedObject.uid= "
        "involvedObject.name=web involvedObject.apiVersion=v1 involvedObject.resourceVersion= "
        "involvedObject.fieldPath= reason=Started,,type=Normal,",
    ),
    "Event-events.k8s.io": ({}, "regarding.name=web reportingController=example.org/starter"),
    "Pod": (
        {"spec": {"serviceAccountName": "default"}},
        "spec.nodeName= spec.host= spec.restartPolicy=Always spec.schedulerName=default-scheduler "
        "spec.serviceAccountName=default spec.hostNetwork=false spec.hostNetwork=true "
        "status.phase=Pending status.phase!=Pending status.podIP= status.podIPs= "
        "status.nominatedNodeName= status.nominatedNodeName=n1",
    ),
    "Namespace": ({}, "status.phase=Active status.phase=Terminating"),
    "Node": ({}, "spec.unschedulable=false spec.unschedulable=true"),
    "Secret": ({}, "type=Opaque type!=Opaque"),
    "Service-headless": ({}, "spec.clusterIP=None spec.type=ClusterIP"),
    "Job": ({}, "status.successful=0 status.successful=1"),
    "ReplicationController": ({}, "status.replicas=0 status.replicas=1"),
}
_AMOUNTS = {"cpu": "1", "memory": "1Gi"}


class Fields(Options):
    async def play(self) -> dict[str, dict]:
        await self._ignored()
        await self._selectors()
        await self._qos()
        await self._status()
        path = f"{collection('Service')}/kubernetes"
        await self._ensure_default_namespace()
        await self.brief("the API's Service", "metadata.labels spec.ports.0.port", "GET", path)
        return self.answers

    async def _ensure_default_namespace(self) -> None:
        doc = {"metadata": {"name": "default"}}
        await self.server.ask("POST", collection("Namespace"), doc, {})

    async def _ignored(self) -> None:
        for n, (case, more) in enumerate(IGNORED):
            path, doc = f"{collection(case)}?dryRun=All", json_merge(sample(case), more)
            await self.ask(f"ignored {n}", "POST", path, doc)
            self.answers[f"ignored {n}"] = {"head": self.answers[f"ignored {n}"]["head"]}

    async def _selectors(self) -> None:
        for case, (more, selectors) in SELECTORS.items():
            many, name = collection(case), f"selected-{len(self.answers)}"
            await self._send("POST", many, json_merge(sample(case, name), more))
            for selector in selectors.split():
                query = f"{many}?fieldSelector=metadata.name={name},{selector}"
                code, _, answer = await self.server.ask("GET", query, None, {})
                found = {"head": code, "items": len(answer.get("items") or ())}
                self.answers[f"select {case} by {selector}"] = found
        found = await self._send(
            "GET", f"{collection('Event')}?fieldSelector=source=example.org/starter"
        )
        self.answers["select Event by its controller"] = {"items": len(found["items"])}

    async def _qos(self) -> None:
        for n, resources in enumerate(({}, {"requests": _AMOUNTS}, {"limits": _AMOUNTS})):
            spec = {"containers": [{"name": "web", "image": "nginx", "resources": resources}]}
            path, doc = f"{collection('Pod')}?dryRun=All", {**sample("Pod"), "spec": spec}
            await self.brief(f"class {n}", "status.qosClass", "POST", path, doc)

    async def _status(self) -> None:
        paths = "metadata.labels.note metadata.annotations.note"
        for case in (case for case in OBJECTS if "-" not in case and kind_of(case).status):
            one = f"{collection(case)}/{NAME}"
            await self._send("POST", collection(case), sample(case))
            for step, query, note in (
                ("try", "?dryRun=All", "a"),
                ("add", "", "b"),
                ("drop", "", None),
            ):
                patch = {"metadata": {"labels": {"note": note}, "annotations": {"note": note}}}
                target = f"{one}/status{query}"
                await self.brief(
                    f"{case} status, {step}", paths, "PATCH", target, patch, media=MERGE
                )
                await self.brief(f"{case} after {step}", paths, "GET", one)
        one, paths = f"{collection('ReplicaSet')}/{NAME}", f"{paths} status.replicas spec.replicas"
        read = await self._send("GET", one)
        read = json_merge(read, {"metadata": {"annotations": {"note": "c"}}})
        read = json_merge(read, {"spec": {"replicas": 7}, "status": {"replicas": 3}})
        await self.brief("replace both", paths, "PUT", f"{one}/status", read)
        await self.brief("replace both, outdated", "", "PUT", f"{one}/status", read)
        patch = {"metadata": {"labels": {"note": "not valid"}}, "status": {"replicas": 4}}
        await self.brief("patch both, invalid", "", "PATCH", f"{one}/status", patch, media=MERGE)
        await self.brief("after both", paths, "GET", one)
