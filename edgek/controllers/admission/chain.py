"""The admission chain: the checks that an object passes before it is written or deleted.

A step is a pure function that returns the request, changed or not, or raises an EdgekError. To
add a rule, write a step and put it in `STEPS`. It then holds for the REST API, `edgek apply`, dry
runs, evictions, the file drop, the join import and every object that a controller creates.
Controllers' updates, deletions and status writes do not pass the chain.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from attrs import evolve

from edgek.api.codec import structure_lenient, unstructure
from edgek.api.core import Namespace
from edgek.api.decoding import decode, unhonoured
from edgek.api.decoding.validation import warnings
from edgek.api.kinds.limitrange import DEFAULTED, LimitRange
from edgek.api.kinds.resourcequota import ResourceQuota
from edgek.api.kinds.workloadpolicy import WorkloadPolicy
from edgek.api.meta import Object, ObjectKey, ObjectMeta
from edgek.api.pod import Pod
from edgek.api.relations.revisions import RESTORE_DATA, RESTORE_IMAGES
from edgek.api.stored.decisions import ACCEPT, EXTEND
from edgek.api.workload import WORKLOADS, Workload
from edgek.cluster.store.api import Create, Delete, Write
from edgek.controllers.admission.request import (
    AdmissionRequest,
    Denied,
    NamespaceNotFound,
    Tally,
    View,
    field_errors,
)
from edgek.controllers.admission.reserved import ENSURED
from edgek.controllers.admission.steps import (
    autoscaled,
    backups,
    feature_level,
    home,
    inputs,
    podsecurity,
    records,
    restore_points,
    service_addresses,
    storage,
)
from edgek.errors import EdgekError, FieldError
from edgek.util.classes import frozen

Step = Callable[[AdmissionRequest], AdmissionRequest]
# A change of a quota's status wakes the workloads that wait for room. They also retry this often,
# because that status may arrive before the deletion that made the room.
ROOM_RETRY_S = 15.0
# The kinds that set rules for a namespace's pods. The controllers of workloads watch them.
POD_RULES = (WorkloadPolicy, ResourceQuota, LimitRange, Namespace)


def validate(request: AdmissionRequest) -> AdmissionRequest:
    """Decodes the document strictly, fills in defaults and validates it.

    Controllers and subresource handlers build their document from parts that are already valid.
    """
    if request.by_controller or request.subresource or request.delete:
        return request
    if request.apply and request.old is not None and "managedFields" in request.old["metadata"]:
        request = _keep_applied_fields(request, request.old)
    if request.old is not None and DEFAULTED in (request.old["metadata"].get("annotations") or ()):
        from edgek.controllers.admission.steps.limitrange import keep_defaults

        request = evolve(request, doc=keep_defaults(request.doc, request.old), validated=None)
    doc = decode.admit(
        request.doc,
        create=request.operation == "create",
        old=request.old,
        stated_replicas=not request.apply,
        validated=request.validated,
    )
    found = podsecurity.label_warnings(request.doc)
    return evolve(request, doc=doc, validated=None, warnings=(*request.warnings, *found))


def _keep_applied_fields(request: AdmissionRequest, old: Mapping[str, Any]) -> AdmissionRequest:
    """A manifest replaces the object, but does not remove what a server-side apply has set."""
    from edgek.api.patch.managers import with_applied_fields

    if decode.oversized(request.doc, old):
        return request
    return evolve(request, doc=with_applied_fields(decode.tidy(request.doc), old), validated=None)


def refuse_unhonoured(request: AdmissionRequest) -> AdmissionRequest:
    """Refuses the values that edgek cannot honour, apart from those that are stored already."""
    if request.by_controller or request.subresource or request.delete or request.was_stored:
        return request
    errors = list(unhonoured.of(request.typed()))
    if errors and request.old is not None:
        stored = {error.message for error in unhonoured.of(structure_lenient(request.old))}
        errors = [error for error in errors if error.message not in stored]
    if errors:
        raise decode.invalid(request.doc, errors)
    return request


def limit_privileges(request: AdmissionRequest) -> AdmissionRequest:
    """Keeps a client that is no cluster administrator from gaining permissions."""
    if request.rights is not None:
        from edgek.controllers.admission.steps import privileges

        privileges.check(request, request.rights)
    return request


def record_approval(request: AdmissionRequest) -> AdmissionRequest:
    """Notes whether an administrator wrote a route's references to what is outside its namespace.

    What an administrator states is kept, so that an import or a copy approves nothing.
    """
    if request.doc["kind"] not in ("Ingress", "IngressRoute", "Middleware") or request.delete:
        return request
    from edgek.network.routes.powers import APPROVED, reaches_out

    meta, trusted = request.doc["metadata"], request.rights is None
    stated = meta.get("annotations") or {}
    if trusted and (APPROVED in stated or request.subresource):
        return request
    if APPROVED not in stated and not reaches_out(request.typed()):
        return request
    return request.annotated({**stated, APPROVED: "true" if trusted else "false"})


def namespace_lifecycle(request: AdmissionRequest) -> AdmissionRequest:
    """A new object needs a namespace that exists and is not terminating, as in Kubernetes.

    The built-in namespaces count as existing before their controller has created them. Controllers
    may write into a missing namespace: a workload that was created during a partition, while the
    other side deleted its namespace, keeps running until the operator decides about it. In a
    terminating namespace only their pods are refused; the rest is deleted with the namespace.
    """
    name = request.key.namespace
    exempt = request.by_controller and request.doc["kind"] != "Pod"
    if request.operation != "create" or not name or exempt:
        return request
    namespace = request.view.find(ObjectKey("Namespace", "", name))
    if namespace is None:
        if name not in ENSURED and not request.by_controller:
            raise NamespaceNotFound(name)
    elif namespace.metadata.deletion_timestamp is not None:
        message = f"namespace {name} is being terminated"
        hint = "wait until it is gone, then create it again"
        raise Denied(f"create object: {message}", FieldError("metadata.namespace", message, hint))
    return request


def collect_warnings(request: AdmissionRequest) -> AdmissionRequest:
    """Adds the kind's warnings about what edgek accepts but will not act on."""
    unwanted = request.by_controller or request.subresource or request.delete
    found = () if unwanted else tuple(warnings(request.doc))
    return evolve(request, warnings=(*request.warnings, *found)) if found else request


def one_pod_on_lan(request: AdmissionRequest) -> AdmissionRequest:
    """Refuses several pods for one LAN address."""
    key, spec = request.key, request.doc.get("spec")
    if request.by_controller or request.delete or (request.old or {}).get("spec") == spec:
        return request
    if key.kind in WORKLOADS or key.kind == WorkloadPolicy.KIND:
        found = request.tally.rules_of(WorkloadPolicy, request.view, key.namespace)
        if (policies := [p for p in found if p.spec.lan]) or "lan" in (spec or ()):
            from edgek.controllers.admission.steps import lan

            lan.check(request, policies)
    return request


def undo_with_data(request: AdmissionRequest) -> AdmissionRequest:
    """Turns a request to restore a workload's data into a record."""
    if request.delete or RESTORE_DATA not in (request.doc["metadata"].get("annotations") or ()):
        return request
    from edgek.controllers.admission.steps import undo

    return undo.record(request)


def undo_images(request: AdmissionRequest) -> AdmissionRequest:
    """Turns a request for an earlier revision's digests into a record."""
    if request.delete or RESTORE_IMAGES not in (request.doc["metadata"].get("annotations") or ()):
        return request
    from edgek.controllers.admission.steps import undo

    return undo.record_images(request)


def record_decision(request: AdmissionRequest) -> AdmissionRequest:
    """Turns a request to accept or extend an update into a record."""
    stated = request.doc["metadata"].get("annotations") or ()
    if request.delete or request.by_controller or not (ACCEPT in stated or EXTEND in stated):
        return request
    from edgek.controllers.admission.steps import decisions

    return decisions.record(request)


def number_job(request: AdmissionRequest) -> AdmissionRequest:
    """Records the order in which users create Jobs."""
    if request.key.kind != "Job" or request.by_controller or request.delete:
        return request
    from edgek.controllers.admission.steps import job_order

    return job_order.record(request)


def limit_range(request: AdmissionRequest) -> AdmissionRequest:
    """Applies the namespace's LimitRanges to a pod or a claim."""
    key = request.key
    if key.kind not in ("Pod", "PersistentVolumeClaim") or request.delete or request.subresource:
        return request
    if ranges := request.tally.rules_of(LimitRange, request.view, key.namespace):
        from edgek.controllers.admission.steps import limitrange

        return limitrange.enforce(request, ranges)
    return request


def resource_quota(request: AdmissionRequest) -> AdmissionRequest:
    """Checks the namespace's quotas, and notes the write in the request's tally."""
    key, tally = request.key, request.tally
    if not key.namespace or request.delete or request.subresource:
        return request
    if quotas := tally.rules_of(ResourceQuota, request.view, key.namespace):
        from edgek.controllers.admission.steps import quota

        quota.enforce(request, quotas, tally)
    tally.admitted[key] = request.doc
    if key.kind in (ResourceQuota.KIND, LimitRange.KIND, WorkloadPolicy.KIND):
        tally.rules[key] = request.typed()
        tally.used.pop(key, None)
    return request


# `resource_quota` must stay last, so that it counts only what is admitted.
# `validate` must stay first. It may run in a thread, so it must not use the view.
STEPS: tuple[Step, ...] = (
    validate,
    records.keep,  # Later steps read records, and must not see any that a user wrote.
    refuse_unhonoured,
    inputs.check,
    limit_privileges,
    restore_points.protect,
    record_approval,
    feature_level.check,
    namespace_lifecycle,
    podsecurity.enforce,
    service_addresses.check,
    service_addresses.check_pool,
    service_addresses.check_own_address,
    service_addresses.record_move,
    storage.protect,
    storage.keep_binding,
    storage.await_retention,
    storage.check_results,
    backups.include_folders,  # It must see whether the writer stated a home node.
    home.record,
    number_job,
    undo_with_data,
    undo_images,
    record_decision,
    autoscaled.keep_scale,
    autoscaled.warn_of_undoing,
    one_pod_on_lan,
    limit_range,
    collect_warnings,
    resource_quota,
)


def run(request: AdmissionRequest, steps: Iterable[Step]) -> AdmissionRequest:
    """The request after the steps. Raises the error of the first step that refuses it."""
    for step in steps:
        request = step(request)
    return request


def controller_writes(writes: Sequence[Write], view: View) -> Iterator[Write]:
    """The writes of one reconcile, with each creation admitted. Raises as the chain does.

    An object that is deleted and created again in the same commit, as in a failover, counts as an
    update. Rules for new objects therefore do not refuse a pod that was admitted earlier.
    """
    deleted = {write.key for write in writes if isinstance(write, Delete)}
    tally = Tally()
    for write in writes:
        if isinstance(write, Create):
            replaced = view.find(write.key) if write.key in deleted else None
            old = None if replaced is None else unstructure(replaced)
            request = AdmissionRequest(write.doc, old, view, by_controller=True, tally=tally)
            yield Create(write.key, run(request, STEPS).doc)
        else:
            yield write


@frozen
class Refusal:
    """Why a controller cannot create an object."""

    message: str
    quota: str = ""  # the name of the ResourceQuota that it would exceed
    claim: ObjectKey | None = None  # It is being deleted, and nothing may be written to it.
    node: str = ""  # It has no room for a stopped pod that is to start, or is cordoned.


def sample_pod(workload: Workload) -> Pod:
    """A pod that stands for the workload's next one in `refusal` and `Room`."""
    meta = ObjectMeta(name=workload.metadata.name, namespace=workload.metadata.namespace)
    return Pod(metadata=meta, spec=workload.template().spec)


def refusal(obj: Object, view: View) -> Refusal | None:
    """Why a controller may not create this object, or None. It asks first to report the reason.

    Quotas are left to `Room`, because their answer depends on how many objects are created.
    """
    request = AdmissionRequest(unstructure(obj), None, view, by_controller=True, validated=obj)
    return _refusal(request, STEPS[:-1])


class Room:
    """Tells a controller how many of its new objects the namespace's limits leave room for."""

    def __init__(self, view: View) -> None:
        self._view, self._tally = view, Tally()

    def take(self, obj: Object, instead_of: Object | None = None) -> Refusal | None:
        """Counts the object and returns None, or returns why it does not fit."""
        view, namespace = self._view, obj.key.namespace
        if not view.list(ResourceQuota, namespace) and not view.list(LimitRange, namespace):
            return None
        old = None if instead_of is None else unstructure(instead_of)
        request = AdmissionRequest(
            unstructure(obj), old, view, by_controller=True, tally=self._tally
        )
        return _refusal(request, (limit_range, resource_quota))


def refusal_of_next_pod(workload: Workload, view: View) -> Refusal | None:
    """Why admission or a quota would reject one more pod of the workload, or None."""
    pod = sample_pod(workload)
    return refusal(pod, view) or Room(view).take(pod)


def _refusal(request: AdmissionRequest, steps: Iterable[Step]) -> Refusal | None:
    try:
        run(request, steps)
    except EdgekError as error:
        message = f"create {request.key.kind.lower()}: forbidden: {field_errors(error)[0].message}"
        return Refusal(message, error.facts.get("quota", ""))
    return None
