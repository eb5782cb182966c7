"""Protects claims and volumes from their creation on, and keeps updates from undoing a binding."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from attrs import evolve

from edgek.api.codec import structure_lenient
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import persistentvolumeclaim as pvc
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.storageclass import BUILT_IN, StorageClass
from edgek.api.meta import DISMISSED, ObjectKey
from edgek.controllers.admission.request import AdmissionRequest, Denied
from edgek.errors import FieldError

FINALIZERS = {PersistentVolume.KIND: pv.PROTECTION, PersistentVolumeClaim.KIND: pvc.PROTECTION}
_VOLUME_MARKS = (pv.NODE, pv.PROVISIONED_BY, pv.SHARED, pv.CREATED, pv.EPOCH, pv.FROM_COPY, pv.ONLY)
_CLAIM_MARKS = (pvc.BIND_COMPLETED, pvc.BOUND_BY_CONTROLLER, pvc.SELECTED_NODE, pvc.BOUND_CLASS)
_CLAIM_FOLDER = (pvc.FOLDER, pvc.FOLDER_NODE, pv.ONLY)


def protect(request: AdmissionRequest) -> AdmissionRequest:
    """Add the protection finalizer. Only an update of an object being deleted can remove it."""
    finalizer = FINALIZERS.get(request.doc["kind"])
    if finalizer is None or request.delete or request.subresource:
        return request
    have = request.doc["metadata"].get("finalizers") or ()
    stored = request.old["metadata"] if request.old is not None else {}
    still_held = request.apply and finalizer in (stored.get("finalizers") or ())
    if finalizer in have or (stored.get("deletionTimestamp") and not still_held):
        return request
    return _with(request, "metadata", finalizers=[*have, finalizer])


def keep_binding(request: AdmissionRequest) -> AdmissionRequest:
    """Keep what edgek recorded when it bound the object, and refuse changes that endanger data."""
    if request.doc["kind"] not in FINALIZERS or request.old is None:
        return request
    if request.delete or request.subresource or request.by_controller:
        return request
    stored_spec = request.old["spec"]
    old, new = structure_lenient(request.old), structure_lenient(request.doc)
    if isinstance(old, PersistentVolumeClaim) and isinstance(new, PersistentVolumeClaim):
        _check_size(request, old, new)
        marks = (*_CLAIM_MARKS, *(_CLAIM_FOLDER if old.folder() else ()))
        return _keep(_keep_history(request, old, new), old.metadata.annotations, marks)
    assert isinstance(old, PersistentVolume)
    assert isinstance(new, PersistentVolume)
    if old.claim_uid() or old.is_provisioned():
        request = _keep(request, old.metadata.annotations, _VOLUME_MARKS)
    key = old.claim_key()
    claim = request.view.find(key) if key is not None else None
    if claim is None or claim.metadata.uid != old.claim_uid():
        return request
    if new.claim_key() not in (None, key):
        _deny(request, "spec.claimRef", f"the volume is bound to {key}", "delete that claim first")
    return _with(request, "spec", claimRef=stored_spec["claimRef"])


def await_retention(request: AdmissionRequest) -> AdmissionRequest:
    """Hold a provisioned volume that becomes Retain until its node knows. See `pv.RETAINING`."""
    if request.doc["kind"] != PersistentVolume.KIND or request.old is None:
        return request
    if request.delete or request.subresource or request.by_controller:
        return request
    old, new = structure_lenient(request.old), structure_lenient(request.doc)
    assert isinstance(old, PersistentVolume)
    assert isinstance(new, PersistentVolume)
    changed = old.is_deleted_with_claim() and not new.is_deleted_with_claim()
    removable = old.metadata.deletion_timestamp is not None and not request.apply
    held = pv.RETAINING in old.metadata.finalizers and not removable
    if (changed or held) and pv.RETAINING not in new.metadata.finalizers:
        return _with(request, "metadata", finalizers=[*new.metadata.finalizers, pv.RETAINING])
    return request


def check_results(request: AdmissionRequest) -> AdmissionRequest:
    """Refuse a host's folder as the claim for results, and for a new Job a deleted claim."""
    if request.key.kind not in ("Job", "CronJob") or request.by_controller or request.delete:
        return request
    spec, at = request.doc.get("spec", {}), "spec.template.spec.results.claimName"
    if "jobTemplate" in spec:
        spec, at = spec["jobTemplate"].get("spec", {}), f"spec.jobTemplate.{at}"
    if not (name := spec.get("template", {}).get("spec", {}).get("results", {}).get("claimName")):
        return request
    claim = request.view.find(ObjectKey(PersistentVolumeClaim.KIND, request.key.namespace, name))
    if not isinstance(claim, PersistentVolumeClaim):
        return request
    if claim.folder():
        message = f"the claim {name} is a folder of a host, which takes no results"
    elif claim.metadata.deletion_timestamp and request.old is None:
        message = f"the claim {name} is being deleted, and the results would go with it"
    else:
        return request
    hint = "name another claim, which is created if it is missing"
    raise Denied(f"{request.operation} {request.key}: {message}", FieldError(at, message, hint))


def _keep(
    request: AdmissionRequest, stored: Mapping[str, str], names: tuple[str, ...]
) -> AdmissionRequest:
    """An update may change these annotations but not drop them. A manifest can do neither."""
    kept = {name: stored[name] for name in names if name in stored}
    stated = request.doc["metadata"].get("annotations") or {}
    merged = {**stated, **kept} if request.apply else {**kept, **stated}
    return _with(request, "metadata", annotations=merged) if kept else request


def _keep_history(
    request: AdmissionRequest, old: PersistentVolumeClaim, new: PersistentVolumeClaim
) -> AdmissionRequest:
    """No user changes a claim's epoch or its losses, except that a dismissal removes the losses."""
    stored, stated = old.metadata.annotations, new.metadata.annotations
    own = (pvc.EPOCH_PREFIX, pvc.LOSS_PREFIX)
    dismisses = stated.get(DISMISSED) not in (None, stored.get(DISMISSED))
    marks = {name: value for name, value in stated.items() if not name.startswith(own)}
    marks |= {n: v for n, v in stored.items() if n.startswith(own[0] if dismisses else own)}
    return request if marks == stated else _with(request, "metadata", annotations=marks)


def _check_size(
    request: AdmissionRequest, old: PersistentVolumeClaim, new: PersistentVolumeClaim
) -> None:
    """A request that is not fulfilled yet can be lowered again, down to the volume's size."""
    volume = request.view.find(ObjectKey(PersistentVolume.KIND, "", old.spec.volume_name or ""))
    if not isinstance(volume, PersistentVolume) or volume.claim_uid() != old.metadata.uid:
        return
    at = "spec.resources.requests.storage"
    had, wanted = old.requested_bytes(), new.requested_bytes()
    if wanted < min(had, volume.capacity_bytes()):
        least = min(old.spec.resources.requests["storage"], volume.spec.capacity["storage"])
        _deny(request, at, "a bound claim cannot shrink", f"ask for at least {least}")
    if wanted > max(had, volume.capacity_bytes()):
        name = volume.spec.storage_class_name or ""
        found = request.view.find(ObjectKey(StorageClass.KIND, "", name))
        of_class = found if isinstance(found, StorageClass) else BUILT_IN.get(name)
        if problem := volume.why_fixed_size(of_class):
            _deny(request, at, "the claim cannot be expanded", problem)


def _deny(request: AdmissionRequest, path: str, message: str, hint: str) -> None:
    raise Denied(f"update {request.key}: {message}", FieldError(path, message, hint))


def _with(request: AdmissionRequest, part: str, **fields: Any) -> AdmissionRequest:
    return evolve(request, doc={**request.doc, part: {**request.doc[part], **fields}})
