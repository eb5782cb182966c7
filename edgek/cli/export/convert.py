"""Chooses and orders the objects to export, and lists what needs attention after the move."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from typing import Any

from edgek.api.document import Doc
from edgek.api.kinds import gateway, ingressclass, persistentvolume, storageclass
from edgek.api.podspec.options import FEATURES_FILE, VOLUME_FEATURES
from edgek.api.stored import project_record
from edgek.cli.export import autoscalers
from edgek.cli.export.manifests import (
    annotations_of,
    containers,
    job_spec_of,
    labels_of,
    manifest_of,
    pod_of,
)
from edgek.controllers.admission.reserved import ENSURED, RECORDS_NAMESPACE, RECORDS_PREFIX

NEVER_APPLIED = ("Event", "Node", "Member", "ControllerRevision", "RestorePoint", "ProjectHistory")
# Each kind comes after those that it needs, and kinds that are not listed take the place of "".
# Quotas follow the objects that they count, so that an exceeded one refuses nothing.
_ORDER = (
    "Namespace", "PriorityClass", "RuntimeClass", "StorageClass", "IngressClass", "GatewayClass",
    "PersistentVolume", "ServiceAccount", "ClusterRole", "Role", "ClusterRoleBinding",
    "RoleBinding", "LimitRange", "NetworkPolicy", "Secret", "ConfigMap", "PersistentVolumeClaim",
    "Service", "", "HorizontalPodAutoscaler", "ResourceQuota", "TriggerAuthentication",
    "ScaledObject",
)  # fmt: skip
_REFERENCES = {
    "priorityClassName": "PriorityClass",
    "runtimeClassName": "RuntimeClass",
    "storageClassName": "StorageClass",
    "ingressClassName": "IngressClass",
    "volumeName": "PersistentVolume",
    "gatewayClassName": "GatewayClass",
}
_ADVICE = {
    "WorkloadPolicy": "use tolerationSeconds for the time until failover; there is no fencing",
    "BackupSchedule": "use Velero or K8up in the new cluster",
    "GitSource": "use Flux or Argo CD in the new cluster",
    "Image": "push the image to a registry that the new cluster can reach",
    "Notifier": "use the new cluster's monitoring",
    "ReplicaPolicy": "use replicated storage in the new cluster",
    "VolumeReplica": "use replicated storage in the new cluster",
    "User": "create credentials in the new cluster, with the same name for its role bindings",
}
_OWN_DNS_FIELDS = {"lexicon", "nameservers", "propagationSeconds"}
_MANAGED_BY = "endpointslice.kubernetes.io/managed-by"


def for_kubernetes(docs: Sequence[Doc], imported: Collection[str]) -> tuple[list[Doc], list[str]]:
    """Return the manifests in an order that applies, and the notes.

    Built-in objects and those that are being deleted are left out."""
    ending = {_title(doc) for doc in docs if doc["metadata"].get("deletionTimestamp")}
    docs = [
        d for d in docs if not ending & {_title(d), f"Namespace {d['metadata'].get('namespace')}"}
    ]
    selecting = {_name(d) for d in docs if d["kind"] == "Service" and d["spec"].get("selector")}
    sets = [doc for doc in docs if doc["kind"] == "StatefulSet"]
    out: dict[tuple[str, str], Doc] = {}
    notes: list[str] = []
    for doc in docs:
        if doc["kind"] == "PersistentVolumeClaim" and doc["spec"].get("volumeName"):
            notes.append(f"{_title(doc)}: its data is not exported; copy it with `edgek volume cp`")
        if _is_made(doc, selecting, sets) or doc["kind"] == "Autoscaler":
            continue
        if advice := _without_counterpart(doc):
            notes.append(f"{_title(doc)} has no counterpart: {advice}")
            continue
        manifest = out[doc["kind"], _name(doc)] = manifest_of(doc)
        notes += (f"{_title(doc)}: {note}" for note in _attention(doc, manifest))
    notes += _of_cluster(list(out.values()), imported)
    manifests = list(out.values())
    for doc in docs:
        if doc["kind"] in ("Autoscaler", "HorizontalPodAutoscaler"):
            ref = doc["spec"].get("target") or doc["spec"]["scaleTargetRef"]
            target = out.get((ref["kind"], f"{doc['metadata']['namespace']}/{ref['name']}"))
            made, remarks = autoscalers.convert(doc, target)
            manifests += made
            notes += (f"{_title(doc)}: {note}" for note in remarks)
    if count := sum(kind == "Secret" for kind, _ in out):
        notes.append(f"the output holds the values of Secrets ({count}); --no-secrets omits them")
    return sorted(manifests, key=_rank), list(dict.fromkeys(notes))


def cluster_wide_references(docs: Sequence[Doc]) -> list[tuple[str, str]]:
    """The kind and name of each cluster-wide object that these objects name."""
    found = {reference for doc in docs for reference in _references(doc.get("spec"))}
    roles = (doc["roleRef"] for doc in docs if "roleRef" in doc)
    return sorted(found | {(r["kind"], r["name"]) for r in roles if r["kind"] == "ClusterRole"})


def _references(value: Any) -> Iterator[tuple[str, str]]:
    if isinstance(value, list):
        for item in value:
            yield from _references(item)
    elif isinstance(value, dict):
        for key, item in value.items():
            if key in _REFERENCES and item and isinstance(item, str):
                yield _REFERENCES[key], item
            yield from _references(item)


def _name(doc: Doc) -> str:
    meta = doc["metadata"]
    return f"{meta.get('namespace', '')}/{meta['name']}".removeprefix("/")


def _title(doc: Doc) -> str:
    return f"{doc['kind']} {_name(doc)}"


def _rank(doc: Doc) -> tuple[int, str, str]:
    return _ORDER.index(doc["kind"] if doc["kind"] in _ORDER else ""), doc["kind"], _name(doc)


def _is_made(doc: Doc, selecting: Collection[str], sets: Sequence[Doc]) -> bool:
    """Whether edgek or a controller made the object, as Kubernetes will."""
    meta, name = doc["metadata"], _name(doc)
    if any(owner.get("controller") for owner in meta.get("ownerReferences", ())):
        return True
    match doc["kind"]:
        case "Namespace" | "ServiceAccount":
            manifest = manifest_of(doc)
            is_bare = len(manifest) == 3 and manifest["metadata"].keys() <= {"name", "namespace"}
            return is_bare and meta["name"] in (ENSURED if name == meta["name"] else ("default",))
        case "ConfigMap":
            is_record = name.startswith(f"{RECORDS_NAMESPACE}/{RECORDS_PREFIX}")
            return is_record or meta["name"] == "kube-root-ca.crt"
        case "Secret":
            is_record = project_record.MARK in meta.get("annotations", ())
            return is_record or doc.get("type") == "kubernetes.io/service-account-token"
        case "Service":
            return name == "default/kubernetes"
        case "Endpoints":
            return name == "default/kubernetes" or name in selecting
        case "EndpointSlice":
            is_own = labels_of(doc).get(_MANAGED_BY, "").endswith(".edgek.dev")
            return is_own or name == "default/kubernetes"
        case "ClusterRole" | "ClusterRoleBinding":
            return "kubernetes.io/bootstrapping" in labels_of(doc)
        case "StorageClass":
            return name in storageclass.BUILT_IN and "uid" not in meta
        case "PersistentVolume":
            return persistentvolume.PROVISIONED_BY in annotations_of(doc)
        case "PersistentVolumeClaim":
            return any(_is_claim_of(doc, each) for each in sets)
    return False


def _is_claim_of(claim: Doc, stateful_set: Doc) -> bool:
    namespace, name = _name(stateful_set).split("/")
    templates = stateful_set["spec"].get("volumeClaimTemplates", ())
    stems = {f"{namespace}/{template['metadata']['name']}-{name}" for template in templates}
    selector = stateful_set["spec"]["selector"].get("matchLabels", {})
    is_labelled = selector.items() <= labels_of(claim).items()
    return is_labelled and re.sub(r"-\d+$", "", _name(claim)) in stems


def _without_counterpart(doc: Doc) -> str:
    if doc["apiVersion"].startswith("edgek.dev/"):
        return _ADVICE.get(doc["kind"], "only edgek has this kind")
    if doc.get("provisioner") == storageclass.PROVISIONER:
        return "create a class of this name with one of the new cluster's provisioners"
    if doc["kind"] == "IngressClass" and doc["spec"].get("controller") == ingressclass.CONTROLLER:
        return "create a class of this name for the new cluster's ingress controller"
    if doc["kind"] == "GatewayClass" and doc["spec"]["controllerName"] == gateway.CONTROLLER:
        return "create a class of this name for the new cluster's gateway controller"
    return ""


def _attention(stored: Doc, manifest: Doc) -> Iterator[str]:
    spec = manifest.get("spec") or {}
    match manifest["kind"]:
        case "Service":
            ports = zip(stored["spec"].get("ports", ()), spec.get("ports", ()), strict=True)
            dropped = [str(was["nodePort"]) for was, now in ports if was != now]
            if dropped and spec["type"] == "NodePort":
                yield f"it gets new node ports in place of {', '.join(dropped)}"
            if spec.get("ipFamilyPolicy") != stored["spec"].get("ipFamilyPolicy"):
                yield "RequireDualStack is now PreferDualStack, so that any cluster accepts it"
            if "ipFamilies" in spec:
                yield "the new cluster needs IPv6 addresses for Services"
            if spec.get("type") == "LoadBalancer":
                yield "the new cluster needs a load balancer, which may give it another address"
        case "Ingress":
            yield "the new cluster needs an ingress controller; check the class and annotations"
        case "PersistentVolume":
            yield "check its path or server, and its node affinity, for the new cluster's nodes"
        case "IPAddressPool" | "L2Advertisement":
            yield "the new cluster needs MetalLB; put this into its namespace, metallb-system"
        case "Issuer" | "ClusterIssuer":
            yield "the new cluster needs cert-manager, and routes must name their issuer"
            for solver in (spec.get("acme") or {}).get("solvers", ()):
                for name in sorted(solver.get("dns01", {}).keys() & _OWN_DNS_FIELDS):
                    yield f"cert-manager has no dns01.{name}; replace it"
        case "RuntimeClass":
            yield f"the new cluster's nodes need the handler {manifest['handler']}"
        case "Job" | "Pod":
            status = stored.get("status") or {}
            ended = {c["type"] for c in status.get("conditions", ()) if c["status"] == "True"}
            if {*ended, status.get("phase")} & {"Complete", "Succeeded", "Failed"}:
                yield "it has finished, and will run again unless you remove it from the output"
    if VOLUME_FEATURES in annotations_of(pod_of(stored) or {}):
        yield f"its containers get no {FEATURES_FILE}, so their volumes' features are unknown"
    yield from _of_job(stored)
    pod = (pod_of(manifest) or {}).get("spec", {})
    if pod.keys() & {"nodeName", "nodeSelector"} or "nodeAffinity" in pod.get("affinity", ()):
        yield "it selects nodes, and their names and labels are not exported"
    if any("hostPath" in volume for volume in pod.get("volumes", ())):
        yield "the files in its host paths are not exported"
    resources = (c.get("resources", {}).get("limits", ()) for c in containers(manifest))
    for name in (name for limits in resources for name in limits if "/" in name):
        yield f"the new cluster needs a device plugin that offers {name}"


def _of_job(stored: Doc) -> Iterator[str]:
    """What Kubernetes' Jobs lack."""
    job, pod = job_spec_of(stored), (pod_of(stored) or {}).get("spec", {})
    if "results" in pod:
        yield "Kubernetes has no `results`, so its files are lost unless its pods mount the claim"
    for volume in pod.get("volumes", ()):
        if "inputs" in volume:
            yield (
                f"Kubernetes has no `inputs`, so its volume {volume['name']} is now empty; "
                "put those files into the image or a claim"
            )
    if job.get("each"):
        yield (
            "Kubernetes has no `each`, so its pods get no arguments of their own; "
            "let the program choose them by $JOB_COMPLETION_INDEX"
        )
    if retry := job.get("retry"):
        yield f"Kubernetes has no `retry`, so it runs all indexes, and not only {retry['indexes']}"


def _of_cluster(manifests: Sequence[Doc], imported: Collection[str]) -> Iterator[str]:
    """The images and classes that the manifests use and the new cluster will lack."""
    for image in sorted({c.get("image", "") for doc in manifests for c in containers(doc)}):
        spellings = (
            f"{p}{image}{t}"
            for p in ("", "docker.io/", "docker.io/library/")
            for t in ("", ":latest")
        )
        if image.startswith("localhost/") or any(name in imported for name in spellings):
            yield f"image {image} was imported: push it to a registry, and use its name there"
    exported = {(doc["kind"], _name(doc)) for doc in manifests}
    for kind, name in cluster_wide_references(manifests):
        if (
            kind in ("StorageClass", "IngressClass", "GatewayClass", "RuntimeClass")
            and (kind, name) not in exported
        ):
            yield f"{kind} {name} is used but not exported: create it, or name another class"
