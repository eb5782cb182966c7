"""Roles and their bindings. They have no controllers: `edgek.controllers.access` reads them when
asked."""

from __future__ import annotations

from edgek.api.kinds.rbac import ClusterRole, ClusterRoleBinding, Role, RoleBinding
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Step
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.access.authorizer import role_key
from edgek.controllers.access.built_in import ROLES
from edgek.controllers.settled import SETTLING, UNSETTLED, Verdict, at_rest
from edgek.status.behaviours.base import Behaviour
from edgek.status.explain.remedies import GRACE_S
from edgek.status.printers.describe import Reader
from edgek.status.printers.describe_pods import Page, labels
from edgek.status.printers.tables import AGE, NAME, Column, at
from edgek.util.classes import evolve

# Charts bind these roles, which every Kubernetes has, and mostly work without them.
_OF_KUBERNETES = ("system:", "extension-apiserver-authentication-reader")
_RULE = {
    "API Groups": "apiGroups",
    "Resources": "resources",
    "Non-Resource URLs": "nonResourceURLs",
    "Resource Names": "resourceNames",
    "Verbs": "verbs",
}


def _settled(binding: RoleBinding | ClusterRoleBinding, snapshot: Snapshot, now: float) -> Verdict:
    verdict = at_rest(binding, snapshot, now)
    role = role_key(binding.role_ref, binding.key.namespace)
    built_in = role.kind == ClusterRole.KIND and role.name in ROLES
    if built_in or role.name.startswith(_OF_KUBERNETES) or snapshot.find(role) is not None:
        return verdict
    reason, left_s = f"its {role.kind} {role.name} does not exist", GRACE_S - verdict.since_s
    if left_s > 0:
        return Verdict(SETTLING, reason, verdict.since_s, changes_in_s=left_s)
    steps = Step(f"create the {role.kind}"), Step("run:", command("delete", binding.key))
    return Verdict(UNSETTLED, f"{reason}, so it grants nothing", verdict.since_s, remedy=steps)


def _describe_role(page: Page, doc: Document, _reader: Reader, _now: float) -> None:
    labels(page, doc["metadata"])
    rows = [
        [",".join(word or '""' for word in rule.get(part, ())) for part in _RULE.values()]
        for rule in doc.get("rules", ())
    ]
    page.table("PolicyRule", tuple(_RULE), rows)


def _describe_binding(page: Page, doc: Document, _reader: Reader, now: float) -> None:
    labels(page, doc["metadata"])
    page.field("Role", _role(doc, now))
    rows = [(s["kind"], s["name"], s.get("namespace", "")) for s in doc.get("subjects", ())]
    page.table("Subjects", ("Kind", "Name", "Namespace"), rows)


def _role(doc: Document, _now: float) -> str:
    ref = doc.get("roleRef", {})
    return f"{ref.get('kind', '')}/{ref.get('name', '')}"


def _subjects(kind: str) -> Column:
    def names(doc: Document, _now: float) -> str:
        found = (s for s in doc.get("subjects", ()) if s["kind"] == kind)
        return ", ".join("/".join(filter(None, (s.get("namespace"), s["name"]))) for s in found)

    return Column(f"{kind}s", names, priority=1)


_OF_ROLE = (NAME, Column("Created At", at("metadata", "creationTimestamp", default="built in")))
_OF_BINDING = (
    NAME,
    Column("Role", _role),
    AGE,
    *map(_subjects, ("User", "Group", "ServiceAccount")),
)
ROLE = Behaviour(kind=Role, columns=_OF_ROLE, describe=_describe_role)
CLUSTER_ROLE = evolve(ROLE, kind=ClusterRole)
BINDING = Behaviour(
    kind=RoleBinding, columns=_OF_BINDING, describe=_describe_binding, settled=_settled
)
CLUSTER_BINDING = evolve(BINDING, kind=ClusterRoleBinding)
