"""Finds the values that edgek cannot honour, and without which data may be lost or exposed.

Earlier releases stored them, so they are not rules of validation. A write that adds one is refused
(`controllers/admission/chain.py`), and an object that has one gets a warning in its verdict.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.claimspec import PersistentVolumeClaimTemplate
from edgek.api.kinds.gateway import Gateway
from edgek.api.kinds.namespace import POD_SECURITY, POD_SECURITY_LEVELS, Namespace
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.serviceaccount import ServiceAccount
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.kinds.storageclass import StorageClass
from edgek.api.machinery import fields
from edgek.api.machinery.rules import show
from edgek.api.meta import Object
from edgek.api.pod import Pod, PodTemplateSpec
from edgek.api.podspec import mount_options
from edgek.api.registry import KINDS
from edgek.errors import FieldError

_APPARMOR = "container.apparmor.security.beta.kubernetes.io/"
_SECCOMP = ("seccomp.security.alpha.kubernetes.io/", "container.seccomp.security.alpha.")
_CLASS = "volume.beta.kubernetes.io/storage-class"
_MOUNT_OPTIONS = "volume.beta.kubernetes.io/mount-options"
_MOUNTABLE_SECRETS = "kubernetes.io/enforce-mountable-secrets"


def of(obj: Object) -> Iterator[FieldError]:
    """Each message names its value, so it stays the same while the object has that."""
    kind = KINDS.of(type(obj))
    if template := kind.pod_template(obj):
        path = ".".join(map(fields.camel, kind.template.split(".")))
        yield from _pod(f"{path}.", template)
    match obj:
        case Pod():
            yield from _pod("", obj)
        case StatefulSet():
            for n, claim in enumerate(obj.spec.volume_claim_templates):
                yield from _claim(f"spec.volumeClaimTemplates[{n}].", claim)
        case PersistentVolumeClaim():
            yield from _claim("", obj)
        case PersistentVolume():
            yield from _volume(obj)
        case StorageClass():
            yield from _storage_class(obj)
        case ServiceAccount():
            yield from _account(obj)
        case Namespace():
            yield from _namespace(obj)
        case Gateway():
            for at, why, remedy in obj.unenforced():
                yield _error(at, f"{at} keeps no client out: {why}", remedy)


def _pod(at: str, pod: Pod | PodTemplateSpec) -> Iterator[FieldError]:
    for key, value in pod.metadata.annotations.items():
        if key.startswith(_APPARMOR) and value != "unconfined":
            message = f"edgek cannot apply the AppArmor profile {show(value)} of {key}"
            hint = "remove it, since rootless containers have no AppArmor profile"
            yield _error(_annotation(at, key), message, hint)
        elif key.startswith(_SECCOMP) and value.startswith("localhost/"):
            message = f"edgek does not read the seccomp profile {show(value)} from {key}"
            yield _error(_annotation(at, key), message, "move it to securityContext.seccompProfile")
    for n, volume in enumerate(pod.spec.volumes):
        if volume.ephemeral is not None:
            here = f"{at}spec.volumes[{n}].ephemeral.volumeClaimTemplate."
            yield from _claim(here, volume.ephemeral.volume_claim_template)


def _claim(
    at: str, claim: PersistentVolumeClaim | PersistentVolumeClaimTemplate
) -> Iterator[FieldError]:
    name = claim.metadata.annotations.get(_CLASS)
    if name is not None and name != claim.spec.storage_class_name:
        message = f"edgek does not read the class {show(name)} from {_CLASS}"
        hint = "remove it; a new claim names its class in spec.storageClassName"
        yield _error(_annotation(at, _CLASS), message, hint)


def _volume(volume: PersistentVolume) -> Iterator[FieldError]:
    yield from _mount_options("spec.mountOptions", volume.spec.mount_options)
    if volume.metadata.annotations.get(_MOUNT_OPTIONS):
        message = f"edgek does not read mount options from {_MOUNT_OPTIONS}"
        yield _error(_annotation("", _MOUNT_OPTIONS), message, "move them to spec.mountOptions")


def _storage_class(storage_class: StorageClass) -> Iterator[FieldError]:
    yield from _mount_options("mountOptions", storage_class.mount_options)
    if storage_class.provisions() and "nodePath" in storage_class.parameters:
        message = "edgek does not put volumes into the directory of the parameter nodePath"
        hint = "create the class with that directory in the parameter path"
        yield _error("parameters.nodePath", message, hint)


def _mount_options(at: str, stated: tuple[str, ...]) -> Iterator[FieldError]:
    hint = "remove it, and give it to the host's mount, in /etc/fstab or with `edgek host share -o`"
    for n, entry in enumerate(stated):
        for option in mount_options.refused([entry]):
            name = option.partition("=")[0]  # The value may be a password.
            yield _error(f"{at}[{n}]", f"edgek cannot apply the mount option {show(name)}", hint)


def _account(account: ServiceAccount) -> Iterator[FieldError]:
    if account.metadata.annotations.get(_MOUNTABLE_SECRETS) == "true":
        message = f"edgek ignores {_MOUNTABLE_SECRETS}, so its pods can use any Secret beside it"
        hint = "remove it, and keep other Secrets in another namespace"
        yield _error(_annotation("", _MOUNTABLE_SECRETS), message, hint)


def _namespace(namespace: Namespace) -> Iterator[FieldError]:
    level = namespace.metadata.labels.get(POD_SECURITY)
    if level is not None and level not in POD_SECURITY_LEVELS:
        message = f"{show(level)} is no Pod Security level, so {POD_SECURITY} enforces nothing"
        hint = "write privileged, baseline or restricted"
        yield _error(fields.item("metadata.labels", POD_SECURITY), message, hint)


def _annotation(at: str, key: str) -> str:
    return fields.item(f"{at}metadata.annotations", key)


def _error(path: str, message: str, hint: str) -> FieldError:
    return FieldError(path, message, hint, reason="FieldValueNotSupported")
