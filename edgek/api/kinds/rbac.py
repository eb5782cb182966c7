"""Role, ClusterRole, RoleBinding and ClusterRoleBinding (rbac.authorization.k8s.io/v1)."""

from __future__ import annotations

from functools import partial

from edgek.api.kind import Kind, fill
from edgek.api.machinery.rules import Findings, selector, subdomain_problem
from edgek.api.meta import LabelSelector, Object, wire
from edgek.util.classes import evolve, field, frozen

GROUP = "rbac.authorization.k8s.io"


@frozen(kw_only=True)
class PolicyRule:
    verbs: tuple[str, ...]
    api_groups: tuple[str, ...] = ()
    resources: tuple[str, ...] = ()
    resource_names: tuple[str, ...] = ()
    non_resource_urls: tuple[str, ...] = wire("nonResourceURLs", ())


@frozen(kw_only=True)
class AggregationRule:
    cluster_role_selectors: tuple[LabelSelector, ...] = ()


@frozen(kw_only=True)
class RoleRef:
    api_group: str | None = None
    kind: str
    name: str


@frozen(kw_only=True)
class Subject:
    kind: str  # User, Group, ServiceAccount
    api_group: str | None = None
    name: str
    namespace: str | None = None


@frozen(kw_only=True)
class Role(Object):
    API_VERSION = f"{GROUP}/v1"
    KIND = "Role"
    rules: tuple[PolicyRule, ...] = ()


@frozen(kw_only=True)
class ClusterRole(Object):
    API_VERSION = f"{GROUP}/v1"
    KIND = "ClusterRole"
    rules: tuple[PolicyRule, ...] = ()
    aggregation_rule: AggregationRule | None = None


@frozen(kw_only=True)
class RoleBinding(Object):
    API_VERSION = f"{GROUP}/v1"
    KIND = "RoleBinding"
    subjects: tuple[Subject, ...] = ()
    role_ref: RoleRef = field(factory=lambda: RoleRef(kind="", name=""))


@frozen(kw_only=True)
class ClusterRoleBinding(Object):
    API_VERSION = f"{GROUP}/v1"
    KIND = "ClusterRoleBinding"
    subjects: tuple[Subject, ...] = ()
    role_ref: RoleRef = field(factory=lambda: RoleRef(kind="", name=""))


Binding = RoleBinding | ClusterRoleBinding
BUILT_IN = ("cluster-admin", "admin", "edit", "view")  # `access/built_in.py` has their rules.


def _name_problem(text: str) -> str | None:
    """These names may have colons and capitals, as in system:Reader."""
    usable = text.isprintable() and 0 < len(text.encode()) <= 253 and text not in (".", "..")
    if not usable or "/" in text or "%" in text:
        return "expected 1 to 253 printable characters without '/' and '%', and not '.' or '..'"
    return None


def _validate_role(found: Findings, role: Role | ClusterRole) -> None:
    for index, rule in enumerate(role.rules):
        at = f"rules[{index}]"
        if not rule.verbs:
            found.missing(f"{at}.verbs", "a rule needs at least one verb")
        if not rule.non_resource_urls:
            if not rule.api_groups:
                found.missing(f"{at}.apiGroups", 'a rule needs an API group; the core group is ""')
            if not rule.resources:
                found.missing(f"{at}.resources", "a rule needs at least one resource")
        elif isinstance(role, Role):
            found.bad(f"{at}.nonResourceURLs", "only a ClusterRole can have nonResourceURLs")
        elif rule.api_groups or rule.resources or rule.resource_names:
            found.bad(f"{at}.nonResourceURLs", "a rule is about resources or URLs, but not both")
    if isinstance(role, Role):
        return
    if role.metadata.name in BUILT_IN:
        hint = "to add rules, label a ClusterRole rbac.authorization.k8s.io/aggregate-to-NAME=true"
        found.forbidden(
            "metadata.name",
            "this ClusterRole is built in and cannot be changed",
            hint,
            code="Immutable",
        )
    if role.aggregation_rule is not None:
        at = "aggregationRule.clusterRoleSelectors"
        if not role.aggregation_rule.cluster_role_selectors:
            found.missing(at, "an aggregationRule needs at least one selector")
        for index, given in enumerate(role.aggregation_rule.cluster_role_selectors):
            selector(found, f"{at}[{index}]", given)


def _default_binding(binding: Binding) -> Binding:
    subjects = tuple(
        subject if subject.kind == "ServiceAccount" else fill(subject, api_group=GROUP)
        for subject in binding.subjects
    )
    ref = evolve(binding.role_ref, api_group=binding.role_ref.api_group or GROUP)  # Go sends "".
    return evolve(binding, subjects=subjects, role_ref=ref)


def _validate_binding(found: Findings, binding: Binding) -> None:
    ref, namespaced = binding.role_ref, isinstance(binding, RoleBinding)
    found.one_of("roleRef.apiGroup", ref.api_group, (GROUP,))
    found.one_of("roleRef.kind", ref.kind, ("Role", "ClusterRole")[not namespaced :])
    found.valid("roleRef.name", ref.name, _name_problem)
    for index, subject in enumerate(binding.subjects):
        at, account = f"subjects[{index}]", subject.kind == "ServiceAccount"
        found.one_of(f"{at}.kind", subject.kind, ("ServiceAccount", "User", "Group"))
        found.one_of(f"{at}.apiGroup", subject.api_group, ("" if account else GROUP,))
        if not subject.name:
            found.missing(f"{at}.name")
        elif account:
            found.valid(f"{at}.name", subject.name, subdomain_problem)
        if account and not namespaced and not subject.namespace:
            found.missing(f"{at}.namespace")


def _keep_role(found: Findings, old: Binding, new: Binding) -> None:
    found.unchanged("roleRef", old.role_ref, new.role_ref, "delete the binding and create it again")


_kind = partial(Kind, name_problem=_name_problem)
_binding_kind = partial(
    _kind, default=_default_binding, validate=_validate_binding, validate_update=_keep_role
)
KINDS = (
    _kind(ClusterRole, namespaced=False, validate=_validate_role),
    _kind(Role, validate=_validate_role),
    _binding_kind(ClusterRoleBinding, namespaced=False),
    _binding_kind(RoleBinding),
)
