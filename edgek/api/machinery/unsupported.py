"""The Kubernetes kinds and fields that edgek does not implement, each with a reason.

They are refused by name, and not as unknown, so that nobody looks for a spelling mistake.
A class declares its own fields in two attributes, which are not inherited:

    UNSUPPORTED = {"hostIPC hostPID": "the reason"}     wire names, separated by spaces
    IGNORED = {"hostIPC": (False,)}                     values that are dropped instead of refused

A value is ignored when it asks only for what edgek does anyway, or when Kubernetes would ignore it
on a Linux host without SELinux, zones or a cloud. Charts and exported manifests are full of those.
Values of implemented fields that edgek cannot honour are in `decoding/unhonoured.py`.
A type such as `int` stands for all its values. IGNORED_ONLY_WITH maps a field and such a value to
another field, which must then be true.
A test checks that every field and kind in `schema/reference.json` is implemented or has a reason.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import Any

from edgek.api import registry
from edgek.api.machinery.rules import show

# The server answers these kinds as requests. They are not stored, so no manifest can hold them.
REQUESTS: Mapping[str, str] = {
    "Eviction": "use `edgek drain`, or the pod's eviction subresource",
    "TokenReview": "post it to /apis/authentication.k8s.io/v1/tokenreviews",
    "TokenRequest": "use `kubectl create token`",
    "SelfSubjectAccessReview": "use `kubectl auth can-i`",
    "SelfSubjectRulesReview": "use `kubectl auth can-i --list`",
    "SelfSubjectReview": "use `kubectl auth whoami`",
    "SubjectAccessReview": "use `kubectl auth can-i --as USER`",
    "LocalSubjectAccessReview": "use `kubectl auth can-i --as USER`",
}
# The kinds and fields that docs/fields.md marks as planned, until they are implemented.
PLANNED = frozenset(("PodSpec.priority",))

_KINDS = {
    "CertificateSigningRequest ClusterTrustBundle PodCertificateRequest": (
        "edgek signs no certificates on request; `edgek user create` makes one for a user"
    ),
    "MutatingAdmissionPolicy MutatingAdmissionPolicyBinding MutatingWebhookConfiguration "
    "ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding ValidatingWebhookConfiguration "
    "APIService CustomResourceDefinition FlowSchema PriorityLevelConfiguration StorageVersion "
    "StorageVersionMigration": "the API server cannot be extended or reconfigured through objects",
    "VolumeAttachment VolumeAttributesClass CSIDriver CSINode CSIStorageCapacity": (
        "edgek has no cloud or storage drivers; claims get local or NFS volumes"
    ),
    "DeviceClass DeviceTaintRule ResourceClaim ResourceClaimTemplate ResourceSlice "
    "ResourcePoolStatusRequest": "request devices in resources.limits",
    "GRPCRoute": "use an HTTPRoute, and appProtocol kubernetes.io/h2c on the Service's port",
    "TCPRoute TLSRoute UDPRoute": "use a Service of type LoadBalancer",
    "ListenerSet": "put the listeners into the Gateway",
    "IngressRouteTCP IngressRouteUDP": "use a Service of type LoadBalancer",
    "BGPAdvertisement BGPPeer BFDProfile": "addresses are announced on the LAN only, not by BGP",
    "ServiceMonitor PodMonitor ScrapeConfig": (
        "there is no Prometheus Operator; give the Service or pod the annotations "
        "prometheus.io/scrape and prometheus.io/port, and see `edgek help metrics`"
    ),
    "PrometheusRule": "there is no Prometheus Operator; put the rules into Prometheus' rule_files",
    "ScaledObject": "write an Autoscaler; see `edgek help autoscaling`",
    "SealedSecret": "use `edgek create secret`",
    "PodGroup CompositePodGroup Workload": "the scheduler places each pod on its own",
    "IPAddress ServiceCIDR": "Service addresses come from one range, the setting service_cidr",
    "Binding": "set the pod's nodeName to choose a node yourself",
    "ComponentStatus": "use `edgek status`",
    "EvictionRequest": "use `edgek drain`, or the pod's eviction subresource",
    "Lease LeaseCandidate": "the API offers no leader election",
    "PodTemplate": "put the template into its Deployment or ReplicaSet",
}
# A kind drops out of this list as soon as it is registered.
KINDS: Mapping[str, str] = {
    name: reason
    for names, reason in _KINDS.items()
    for name in names.split()
    if registry.KINDS.get(name) is None
}
SHORT: Mapping[str, str] = {  # kubectl's short names
    "crd": "CustomResourceDefinition",
    "cs": "ComponentStatus",
    "csr": "CertificateSigningRequest",
}


def refusal(word: str) -> str:
    """Returns the message for an unsupported kind by any of its names, or "" for other words."""
    low = word.lower().partition(".")[0]
    names = (low, low.removesuffix("s"), low.removesuffix("es"), low.removesuffix("ies") + "y")
    kind = SHORT.get(low) or next((k for k in (*KINDS, *REQUESTS) if k.lower() in names), "")
    return kind_refusal(kind)


def kind_refusal(kind: str) -> str:
    """Like `refusal`, for the exact name of a kind."""
    if kind in REQUESTS:
        return f"{kind} is a request to the API and not a stored object: {REQUESTS[kind]}"
    if kind in KINDS:
        return f"{kind} is a Kubernetes kind that edgek does not implement yet: {KINDS[kind]}"
    return ""


def gitops_refusal(kind: str, api_version: str) -> str:
    """Like `kind_refusal`, for the kinds of Flux and Argo CD, whose names others use too."""
    group = api_version.partition("/")[0]
    is_argo = group == "argoproj.io" and kind in ("Application", "ApplicationSet", "AppProject")
    if not is_argo and not group.endswith(".fluxcd.io"):
        return ""
    way = "leave it out, and make a GitSource for each repository and path; see `edgek help git`"
    if kind.startswith("Helm"):
        way = "leave it out, and install the chart with Helm; see `edgek help helm`"
    elif kind in ("Kustomization", "Application"):
        way = "replace it with a GitSource that has its repository and path; see `edgek help git`"
    owner = "Argo CD" if is_argo else "Flux"
    return f"{show(kind)} is a kind of {owner}, which edgek does not run: {way}"


@cache
def reasons(cls: type) -> Mapping[str, str]:
    """Returns the unsupported fields of a class, each with its reason."""
    declared = vars(cls).get("UNSUPPORTED", {})
    return dict(sorted((name, why) for names, why in declared.items() for name in names.split()))


def field_refusal(cls: type, field: str) -> str:
    """Returns the message for an unsupported field of the class, or "" for other names."""
    why = reasons(cls).get(field)
    return f"{field} is a Kubernetes field that edgek does not implement yet: {why}" if why else ""


def ignored_values(cls: type) -> Mapping[str, tuple[Any, ...]]:
    values: Mapping[str, tuple[Any, ...]] = vars(cls).get("IGNORED", {})
    return values


def is_ignored(cls: type, field: str, value: Any) -> bool:
    """True if the field is unsupported, but this value can be dropped without any effect."""
    allowed = ignored_values(cls).get(field, ())
    same = (v is type(value) or (type(v) is type(value) and v == value) for v in allowed)
    return field in reasons(cls) and (value is None or any(same))


def is_dropped(cls: type, field: str, part: Mapping[str, Any]) -> bool:
    """Like `is_ignored`, for a field of `part`, whose other fields may matter."""
    if not is_ignored(cls, field, part[field]):
        return False
    needs = vars(cls).get("IGNORED_ONLY_WITH", {})
    others = (other for pair, other in needs.items() if pair == (field, part[field]))
    return all(part.get(other) is True for other in others)
