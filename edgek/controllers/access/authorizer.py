"""Decides what a principal may do, from the roles and bindings in a snapshot. It does no I/O.

Rules only add permissions, and are matched as in Kubernetes' RBAC.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import product

from edgek.api.kinds.rbac import (
    Binding,
    ClusterRole,
    ClusterRoleBinding,
    PolicyRule,
    Role,
    RoleBinding,
    RoleRef,
)
from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.api.selectors import matches
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.access import built_in, credentials
from edgek.controllers.access.principal import AUTHENTICATED, MASTERS, Principal
from edgek.errors import Forbidden
from edgek.util.classes import frozen

ACCOUNT_PREFIX = "system:serviceaccount:"
Rules = tuple[PolicyRule, ...]


@frozen
class Access:
    """One permission: a verb on a resource, or on the URL `path`.

    `resource` includes the subresource, as in "pods/log". An empty `namespace` means the whole
    cluster, and an empty `name` means every object.
    """

    verb: str
    group: str = ""
    resource: str = ""
    namespace: str = ""
    name: str = ""
    path: str = ""

    @classmethod
    def to(cls, verb: str, key: ObjectKey, subresource: str = "") -> Access:
        """A Namespace counts as being inside itself, so that its users can read it."""
        kind = KINDS.by_name[key.kind]
        resource = f"{kind.plural}/{subresource}" if subresource else kind.plural
        inside = key.kind == "Namespace" and verb in ("get", "update", "patch", "delete")
        return cls(verb, kind.group, resource, key.name if inside else key.namespace, key.name)

    def __str__(self) -> str:
        if self.path:
            return f'{self.verb} path "{self.path}"'
        where = f'in the namespace "{self.namespace}"' if self.namespace else "at the cluster scope"
        return f'{self.verb} resource "{self.resource}" in API group "{self.group}" {where}'


ADMINISTER = Access("*", "*", "*")  # Whoever has this is a cluster administrator.


class Rights:
    """The permissions of one principal. It remembers the rules that it has looked up."""

    def __init__(self, principal: Principal, snapshot: Snapshot) -> None:
        self.principal = principal
        self.snapshot = snapshot
        self._rules: dict[str, Rules] = {}
        self._granted: set[Access] | None = None

    @contextmanager
    def recording(self) -> Iterator[set[Access]]:
        """Yield a set that collects each permission which is asked for and given in the block."""
        outer, self._granted = self._granted, set()
        try:
            yield self._granted
        finally:
            self._granted = outer

    def refresh(self, snapshot: Snapshot) -> None:
        self.snapshot = snapshot
        self._rules = {}

    @property
    def is_administrator(self) -> bool:
        return self.allows(ADMINISTER)

    def rules(self, namespace: str = "") -> Rules:
        """The rules that hold in the namespace, or with "" those that hold everywhere."""
        if namespace not in self._rules:
            found = self.rules() if namespace else self._unbound()
            self._rules[namespace] = (*self._bound(namespace), *found)
        return self._rules[namespace]

    def allows(self, access: Access) -> bool:
        rules = self.rules("" if access.path else access.namespace)
        is_allowed = any(_permits(rule, access) for rule in rules) and not self.withheld(access)
        if is_allowed and self._granted is not None:
            self._granted.add(access)
        return is_allowed

    def withheld(self, access: Access) -> str:
        """Why this access to Secrets is an administrator's whatever the roles say, or ""."""
        at, is_core = access.namespace, access.group in ("", "*")
        if not (at and is_core and access.resource in ("secrets", "*")) or self.is_administrator:
            return ""
        if reason := credentials.reason(at, access.name, self.snapshot):
            return reason
        if at in credentials.NAMESPACES and not any(_permits(r, access) for r in self._bound(at)):
            return f"the Secrets of {at} are given to others only by a RoleBinding there"
        return ""

    def may(self, verb: str, key: ObjectKey) -> bool:
        return self.allows(Access.to(verb, key) if key.kind in KINDS.by_name else ADMINISTER)

    def require_to(self, verb: str, key: ObjectKey) -> None:
        self.require(Access.to(verb, key))

    def may_see_hosts(self) -> bool:
        """Whether it may see the state of the hosts, which belongs to no namespace."""
        return self.allows(Access("get", "edgek.dev", "status"))

    def require(self, access: Access) -> None:
        """Raises Forbidden, with the message that Kubernetes gives."""
        if self.allows(access):
            return
        user = f'User "{self.principal.name}"'
        if access == ADMINISTER:
            raise Forbidden(f"forbidden: {user} cannot do this: it needs the role cluster-admin")
        subject = ".".join(filter(None, (access.resource.partition("/")[0], access.group)))
        subject += f' "{access.name}"' if access.name else ""
        why = f": it needs the role cluster-admin: {why}" if (why := self.withheld(access)) else ""
        subject += " is " if subject else ""
        raise Forbidden(f"{subject}forbidden: {user} cannot {access}{why}")

    def lacks(self, rules: Iterable[PolicyRule], namespace: str) -> Access | None:
        """The first permission that `rules` give in the namespace and this principal lacks."""
        return next((a for a in _permissions(rules, namespace) if not self.allows(a)), None)

    def lacks_of(self, other: Principal) -> Access | None:
        """The first permission that `other` has anywhere and this principal lacks."""
        theirs = Rights(other, self.snapshot)
        bindings = (b for b in self.snapshot.list(RoleBinding) if _names(b, other))
        places = ("", *sorted({binding.key.namespace for binding in bindings}))
        return next(filter(None, (self.lacks(theirs._bound(at), at) for at in places)), None)

    def _unbound(self) -> Rules:
        if MASTERS in self.principal.groups:
            return built_in.ROLES["cluster-admin"].rules
        return built_in.EVERYBODY

    def _bound(self, namespace: str) -> Iterator[PolicyRule]:
        snapshot = self.snapshot
        bindings: Iterable[Binding] = (
            snapshot.list(RoleBinding, namespace)
            if namespace
            else snapshot.list(ClusterRoleBinding)
        )
        for binding in bindings:
            if _names(binding, self.principal) and binding.metadata.deletion_timestamp is None:
                key = role_key(binding.role_ref, namespace)
                role = snapshot.find(key) if key.namespace else cluster_role(key.name, snapshot)
                if isinstance(role, Role | ClusterRole):
                    yield from rules_of(role, snapshot)


def account(namespace: str, name: str) -> Principal:
    """The principal of a ServiceAccount."""
    groups = ("system:serviceaccounts", f"system:serviceaccounts:{namespace}", AUTHENTICATED)
    return Principal(f"{ACCOUNT_PREFIX}{namespace}:{name}", groups)


def role_key(ref: RoleRef, namespace: str) -> ObjectKey:
    if ref.kind == Role.KIND:
        return ObjectKey(Role.KIND, namespace, ref.name)
    return ObjectKey(ClusterRole.KIND, "", ref.name)


def cluster_role(name: str, snapshot: Snapshot) -> ClusterRole | None:
    return built_in.ROLES.get(name) or snapshot.get(ClusterRole, "", name)


def rules_of(role: Role | ClusterRole, snapshot: Snapshot) -> Rules:
    """The role's rules. Those of the roles that an aggregationRule selects replace its own, except
    in a built-in role, where they are added."""
    if isinstance(role, Role) or role.aggregation_rule is None:
        return role.rules
    others = [*built_in.ROLES.values(), *snapshot.list(ClusterRole)]
    reached = [role]
    for each in reached:  # The list grows meanwhile. Each role enters once, so cycles end.
        for selector in (
            each.aggregation_rule.cluster_role_selectors if each.aggregation_rule else ()
        ):
            reached += (other for other in others if matches(selector, other.metadata.labels))
            others = [other for other in others if not matches(selector, other.metadata.labels)]
    own = (r for r in reached if r.aggregation_rule is None or r.metadata.name in built_in.ROLES)
    return tuple(dict.fromkeys(rule for each in own for rule in each.rules))


def _names(binding: Binding, principal: Principal) -> bool:
    for subject in binding.subjects:
        if subject.kind == "Group":
            found = subject.name in principal.groups
        elif subject.kind == "ServiceAccount":
            namespace = subject.namespace or binding.key.namespace
            found = principal.name == f"{ACCOUNT_PREFIX}{namespace}:{subject.name}"
        else:
            found = principal.name == subject.name
        if found:
            return True
    return False


def _permits(rule: PolicyRule, access: Access) -> bool:
    if access.verb not in rule.verbs and "*" not in rule.verbs:
        return False
    if access.path:
        return any(
            url == access.path or (url.endswith("*") and access.path.startswith(url.rstrip("*")))
            for url in rule.non_resource_urls
        )
    subresource = access.resource.partition("/")[2]
    spellings = ("*", access.resource, f"*/{subresource}" if subresource else "*")
    return (
        (access.group in rule.api_groups or "*" in rule.api_groups)
        and any(spelling in rule.resources for spelling in spellings)
        and (not rule.resource_names or (access.name != "" and access.name in rule.resource_names))
    )


def count_permissions(rules: Iterable[PolicyRule]) -> int:
    """How many comparisons `Rights.lacks` may need for these rules."""
    return sum(
        len(rule.verbs) * len(rule.non_resource_urls)
        + len(rule.verbs) * len(rule.api_groups) * len(rule.resources) * len(_objects(rule))
        for rule in rules
    )


def _objects(rule: PolicyRule) -> tuple[str, ...]:
    return rule.resource_names or ("",)


def _permissions(rules: Iterable[PolicyRule], namespace: str) -> Iterator[Access]:
    """Each single permission of the rules. A "*" stays, so that only another "*" covers it."""
    for rule in rules:
        for verb, group, resource, name in product(
            rule.verbs, rule.api_groups, rule.resources, _objects(rule)
        ):
            yield Access(verb, group, resource, namespace, name)
        for verb, url in product(rule.verbs, () if namespace else rule.non_resource_urls):
            yield Access(verb, path=url)
