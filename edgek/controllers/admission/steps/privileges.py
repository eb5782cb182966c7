"""The admission rules that keep a client from gaining permissions that it does not have.

They apply to every client except cluster administrators, whatever its roles allow.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.codec import structure_lenient
from edgek.api.kinds.rbac import Binding, ClusterRole, Role
from edgek.api.meta import Object, ObjectKey
from edgek.api.registry import KINDS
from edgek.api.stored import saved_config
from edgek.controllers.access import credentials, powers
from edgek.controllers.access.authorizer import (
    Access,
    Rights,
    cluster_role,
    count_permissions,
    role_key,
    rules_of,
)
from edgek.controllers.admission.request import AdmissionRequest, Denied
from edgek.controllers.admission.reserved import is_record, is_replacement_note
from edgek.controllers.admission.steps import certificates, host_names
from edgek.errors import FieldError

PERMISSIONS_MAX = 10_000  # in one role; comparing them must not hold up the agent
_POD_SECURITY = "pod-security.kubernetes.io/"
# Only administrators may write or delete these kinds.
RESERVED = {
    "BackupSchedule": "it sends every Secret and volume to its repository",
    "ClusterIssuer": "it signs certificates for every namespace",
    "ControllerRevision": "controllers create pods from it",
    "Endpoints": "it sends a Service's traffic to any address",
    "EndpointSlice": "it sends a Service's traffic to any address",
    "GitSource": "it applies any object as an administrator",
    "Image": "it decides what every pod with that image name runs",
    "IPAddressPool": "it takes over addresses of the LAN",
    "L2Advertisement": "it decides which hosts receive the traffic of LoadBalancers",
    "Member": "it is a part of the cluster",
    "Notifier": "it makes the agent send the cluster's state to any URL",
    "PersistentVolume": "it gives access to the host's files",
    "ProjectHistory": "it keeps undone images off a project's data",
    "ReplicaPolicy": "it copies the data of every namespace to other hosts",
    "RuntimeClass": "it chooses a program on the host",
    "StorageClass": "it gives access to the host's files",
    "User": "it is a credential",
}

Refusals = Iterator[FieldError]


def check(request: AdmissionRequest, rights: Rights) -> None:
    """Raises Forbidden."""
    key = request.key
    if request.operation == "create":  # An apply creates with the verb patch.
        rights.require_to("create", key)
    for cause in _refusals(request, rights):
        kind = KINDS.by_name[key.kind]
        resource = ".".join(filter(None, (kind.plural, kind.group)))
        message = f'{resource} "{key.name}" is forbidden: {cause.path}: {cause.message}'
        why = f"{cause.message} (hint: {cause.hint})" if cause.hint else cause.message
        raise Denied(message, cause).with_facts(field=cause.path, message=why)


def _refusals(request: AdmissionRequest, rights: Rights) -> Refusals:
    kind = request.key.kind
    if kind in RESERVED:
        yield _reserved("kind", f"write or delete a {kind}", RESERVED[kind])
    if is_record(request.key):
        yield _reserved("metadata.name", "write or delete it", "it lists what the agent may prune")
    if is_replacement_note(request.key):
        yield _reserved("metadata.name", "write or delete it", "it says what a new host is given")
    if saved_config.is_copy(request.key):
        yield _reserved("metadata.name", "change or delete it", "it has the values for a rollback")
    if kind == "Node" and request.operation != "update":
        yield _reserved("kind", "create or delete a Node", RESERVED["Member"])
    if kind in ("Node", "Pod", "Service") and request.subresource == "status":
        yield _reserved("status", "write this", "it holds the addresses that traffic is sent to")
    if reason := rights.withheld(Access.to("delete", request.key)) if request.delete else "":
        yield _reserved("metadata.name", "delete it", reason)
    if request.delete:
        for reason in credentials.lost_with(request.typed(), rights.snapshot):
            yield _reserved("metadata.name", "delete it", reason)
        for path, reason in powers.of_folder(request.view.find(request.key), rights.snapshot):
            yield _reserved(path, "delete an object that has this", reason)
        return
    new = structure_lenient(request.doc)
    old = None if request.old is None else structure_lenient(request.old)
    for path, reason in powers.of_object(old, rights) if old and _is_protected(old) else ():
        yield _reserved(path, "change an object that has this", reason)
    for path, reason in powers.of_object(new, rights):
        yield _reserved(path, "use this", reason)
    for path, reason in certificates.reserved(new, rights.snapshot):
        yield _reserved(path, "ask this issuer for it", reason)
    yield from _owners(request, new, old, rights)
    if isinstance(new, Role | ClusterRole):
        yield from _role(new, old, rights)
    elif isinstance(new, Binding):
        yield from _binding(request, new, rights)
    elif isinstance(new, host_names.Named):
        yield from host_names.refusals(new, rights)
    elif kind == "Namespace" and old is not None and _pod_security(new) != _pod_security(old):
        yield _reserved("metadata.labels", f"change {_POD_SECURITY}*", "they restrict pods")


def _is_protected(old: Object) -> bool:
    """A route's powers do nothing without approval, and its editors must be able to remove them."""
    if old.KIND not in ("Ingress", "IngressRoute", "Middleware"):
        return True
    from edgek.network.routes.powers import is_approved

    return is_approved(old)


def _reserved(path: str, what: str, reason: str) -> FieldError:
    return _forbidden(path, f"only a cluster administrator may {what}: {reason}")


def _forbidden(path: str, message: str, hint: str = "") -> FieldError:
    return FieldError(path, message, hint, reason="FieldValueForbidden")


def _pod_security(namespace: Object) -> dict[str, str]:
    return {k: v for k, v in namespace.metadata.labels.items() if k.startswith(_POD_SECURITY)}


def _owners(request: AdmissionRequest, new: Object, old: Object | None, rights: Rights) -> Refusals:
    """An owner's controller acts on the object, and the object is deleted with its owner."""
    had = old.metadata.owner_references if old is not None else ()
    for index, ref in enumerate(new.metadata.owner_references):
        if ref in had:
            continue
        at, kind = f"metadata.ownerReferences[{index}]", KINDS.get(ref.kind)
        key = ObjectKey(ref.kind, new.key.namespace if kind and kind.namespaced else "", ref.name)
        verb = "update" if ref.controller or ref.block_owner_deletion else "get"
        if old is not None and not rights.may("delete", new.key):
            yield _forbidden(at, "you may not add an owner to an object that you may not delete")
        if not rights.may(verb, key):
            yield _forbidden(at, f"you may not {verb} the owner, {key}")
        owner = request.view.find(key)
        if owner is None or owner.metadata.uid != ref.uid:
            yield _forbidden(at, f"there is no {key} with this uid", "remove the reference")
        elif verb == "update":
            for path, reason in powers.of_object(owner, rights):
                yield _reserved(at, f"add to {key}, which has {path}", reason)


def _role(role: Role | ClusterRole, old: Object | None, rights: Rights) -> Refusals:
    if rights.may("escalate", role.key):
        return
    if any(getattr(each, "aggregation_rule", None) for each in (role, old)):
        yield _reserved("aggregationRule", "use this", "it can collect any permission")
    yield from _not_held("rules", role, role.key.namespace, rights)


def _binding(request: AdmissionRequest, binding: Binding, rights: Rights) -> Refusals:
    namespace = binding.key.namespace
    key = role_key(binding.role_ref, namespace)
    if rights.may("bind", key._replace(namespace=namespace)):
        return
    role = request.view.find(key)
    if role is None and not key.namespace:
        role = cluster_role(key.name, rights.snapshot)
    if isinstance(role, Role | ClusterRole):
        yield from _not_held("roleRef", role, namespace, rights)
    else:
        yield _forbidden("roleRef", f"{key} does not exist", "create the role before its binding")


def _not_held(path: str, role: Role | ClusterRole, namespace: str, rights: Rights) -> Refusals:
    rules = rules_of(role, rights.snapshot)
    if count_permissions(rules) > PERMISSIONS_MAX:
        yield _reserved(path, "grant this role", f"it has over {PERMISSIONS_MAX} permissions")
    if lacking := rights.lacks(rules, namespace):
        user = f'user "{rights.principal.name}"'
        message = f"{user} is attempting to grant RBAC permissions not currently held: {lacking}"
        yield _forbidden(path, message)
