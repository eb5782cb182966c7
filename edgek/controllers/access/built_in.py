"""The ClusterRoles that every cluster has. They are computed here and never stored."""

from __future__ import annotations

from edgek.api.kinds.rbac import GROUP, AggregationRule, ClusterRole, PolicyRule
from edgek.api.meta import LabelSelector, ObjectMeta

READ = ("get", "list", "watch")
WRITE = ("create", "delete", "deletecollection", "patch", "update")
EVERYTHING = PolicyRule(verbs=("*",), api_groups=("*",), resources=("*",))

# Resources by API group. `view` reads these, and `edit` also writes them.
_APPLICATIONS = {
    "": "configmaps events persistentvolumeclaims pods replicationcontrollers "
    "replicationcontrollers/scale serviceaccounts services",
    "apps": "daemonsets deployments deployments/scale replicasets replicasets/scale statefulsets "
    "statefulsets/scale",
    "autoscaling": "horizontalpodautoscalers",
    "batch": "cronjobs jobs",
    "cert-manager.io": "certificates issuers",
    "edgek.dev": "autoscalers volumereplicas workloadpolicies",
    "events.k8s.io": "events",
    "gateway.networking.k8s.io": "backendtlspolicies gateways httproutes referencegrants",
    "networking.k8s.io": "ingresses networkpolicies",
    "policy": "poddisruptionbudgets",
    "traefik.io": "ingressroutes middlewares",
}
_READ_ONLY = {
    "": "endpoints limitranges namespaces namespaces/status persistentvolumeclaims/status pods/log "
    "pods/status replicationcontrollers/status resourcequotas resourcequotas/status "
    "services/status",
    "apps": "controllerrevisions daemonsets/status deployments/status replicasets/status "
    "statefulsets/status",
    "autoscaling": "horizontalpodautoscalers/status",
    "batch": "cronjobs/status jobs/status",
    "cert-manager.io": "certificates/status issuers/status",
    "discovery.k8s.io": "endpointslices",
    "edgek.dev": "autoscalers/status loops notifiers notifiers/status projecthistories "
    "restorepoints status volumereplicas/status",
    "gateway.networking.k8s.io": "backendtlspolicies/status gateways/status httproutes/status",
    "metallb.io": "ipaddresspools l2advertisements",
    "metrics.k8s.io": "nodes pods",
    "networking.k8s.io": "ingresses/status",
    "policy": "poddisruptionbudgets/status",
}
_EDIT_ONLY = {
    "": "persistentvolumeclaims/files pods/attach pods/ephemeralcontainers pods/eviction pods/exec "
    "pods/portforward pods/proxy secrets serviceaccounts/token services/proxy",
}
_DELETE_ONLY = {"edgek.dev": "restorepoints"}  # for `edit`; only the agent writes them
_ADMIN_ONLY = {GROUP: "rolebindings roles", "authorization.k8s.io": "localsubjectaccessreviews"}


def rules_for(verbs: tuple[str, ...], resources: dict[str, str]) -> tuple[PolicyRule, ...]:
    return tuple(
        PolicyRule(verbs=verbs, api_groups=(group,), resources=tuple(names.split()))
        for group, names in resources.items()
    )


def _role(name: str, rules: tuple[PolicyRule, ...], part_of: str = "") -> ClusterRole:
    labels = {"kubernetes.io/bootstrapping": "rbac-defaults"}
    if part_of:
        labels[f"{GROUP}/aggregate-to-{part_of}"] = "true"
    parts = LabelSelector(match_labels={f"{GROUP}/aggregate-to-{name}": "true"})
    aggregation = None if EVERYTHING in rules else AggregationRule(cluster_role_selectors=(parts,))
    meta = ObjectMeta(name=name, labels=labels)
    return ClusterRole(metadata=meta, rules=rules, aggregation_rule=aggregation)


ROLES = {
    role.metadata.name: role
    for role in (
        _role("admin", rules_for(READ + WRITE, _ADMIN_ONLY)),
        _role("cluster-admin", (EVERYTHING, PolicyRule(verbs=("*",), non_resource_urls=("*",)))),
        _role(
            "edit",
            rules_for(WRITE, _APPLICATIONS)
            + rules_for(READ + WRITE, _EDIT_ONLY)
            + rules_for(("delete", "deletecollection"), _DELETE_ONLY),
            "admin",
        ),
        _role("view", rules_for(READ, _APPLICATIONS) + rules_for(READ, _READ_ONLY), "edit"),
    )
}

# Every client that has proved who it is has these, without a binding.
_REVIEWS = {
    "authentication.k8s.io": "selfsubjectreviews",
    "authorization.k8s.io": "selfsubjectaccessreviews selfsubjectrulesreviews",
}
_PAGES = ("api", "apis", "healthz", "livez", "openapi", "readyz", "version")
EVERYBODY = (
    *rules_for(("create",), _REVIEWS),
    PolicyRule(
        verbs=("get",),
        non_resource_urls=tuple(f"/{page}{rest}" for page in _PAGES for rest in ("", "/*")),
    ),
)
