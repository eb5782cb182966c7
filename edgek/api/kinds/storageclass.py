"""StorageClass (storage.k8s.io/v1): where and how volumes are provisioned for claims."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.document import Document
from edgek.api.kind import Kind, fill
from edgek.api.machinery import fields
from edgek.api.machinery.rules import Findings, absolute_path_problem, qualified_problem, show
from edgek.api.meta import Object, ObjectMeta, StrMap
from edgek.util.classes import field, frozen

PROVISIONER = "edgek.dev/local"
PROVISIONERS = (PROVISIONER, "rancher.io/local-path")  # k3s manifests name the second
PARAMETERS = ("path", "shared")
DEFAULT = "local"
IS_DEFAULT = "storageclass.kubernetes.io/is-default-class"  # an annotation


@frozen(kw_only=True)
class TopologySelectorLabelRequirement:
    key: str
    values: tuple[str, ...] = ()


@frozen(kw_only=True)
class TopologySelectorTerm:
    match_label_expressions: tuple[TopologySelectorLabelRequirement, ...] = ()


@frozen(kw_only=True)
class StorageClass(Object):
    API_VERSION = "storage.k8s.io/v1"
    KIND = "StorageClass"
    provisioner: str = ""
    # For edgek.dev/local: `path` is the directory that holds the volumes, and `shared: "true"` says
    # that every node which has that directory sees the same files in it.
    parameters: StrMap = field(factory=dict)
    reclaim_policy: str | None = None  # Delete, Retain
    allow_volume_expansion: bool | None = None
    allowed_topologies: tuple[TopologySelectorTerm, ...] = ()
    # ro, nodev, noexec and nosuid are applied. Others belong to the host's own mount.
    mount_options: tuple[str, ...] = ()
    volume_binding_mode: str | None = None  # WaitForFirstConsumer, Immediate

    def provisions(self) -> bool:
        return self.provisioner in PROVISIONERS

    def path(self) -> str:
        """Return its directory, or "" for `volumes` in each node's state directory."""
        return self.parameters.get("path", "")

    def is_shared(self) -> bool:
        return self.parameters.get("shared") == "true"


# These exist without being stored, so that a cluster with older members needs no newer feature. A
# stored class of the same name replaces one.
BUILT_IN = {
    name: StorageClass(
        metadata=ObjectMeta(name=name),
        provisioner=PROVISIONER,
        reclaim_policy="Delete",
        allow_volume_expansion=True,
        volume_binding_mode="WaitForFirstConsumer",
    )
    for name in (DEFAULT, "local-path")
}


def reclaim_policy(found: Findings, at: str, policy: str | None) -> None:
    refused = {"Recycle": "edgek never wipes a volume for reuse; use Retain or Delete"}
    found.one_of(at, policy, ("Retain", "Delete"), refused)


def directory(found: Findings, at: str, path: str) -> None:
    found.valid(at, path, absolute_path_problem)
    if ".." in path.split("/"):
        found.bad(at, f"expected a path without '..', got {show(path)}")


def _default(storage_class: StorageClass) -> StorageClass:
    return fill(storage_class, reclaim_policy="Delete", volume_binding_mode="Immediate")


def _validate(found: Findings, it: StorageClass) -> None:
    if it.provisioner:
        found.check("provisioner", qualified_problem(it.provisioner.lower()), it.provisioner)
    else:
        found.missing("provisioner", f"a provisioner is required, usually {PROVISIONER}")
    reclaim_policy(found, "reclaimPolicy", it.reclaim_policy)
    found.one_of("volumeBindingMode", it.volume_binding_mode, ("WaitForFirstConsumer", "Immediate"))
    for n, term in enumerate(it.allowed_topologies):
        at = f"allowedTopologies[{n}].matchLabelExpressions"
        if not term.match_label_expressions:
            found.missing(at)
        for m, wanted in enumerate(term.match_label_expressions):
            found.valid(f"{at}[{m}].key", wanted.key, qualified_problem)
            if not wanted.values:
                found.missing(f"{at}[{m}].values")
    if it.provisions():
        _validate_parameters(found, it)


def _validate_parameters(found: Findings, it: StorageClass) -> None:
    for name in it.parameters:
        if name not in PARAMETERS and it.provisioner == PROVISIONER:
            hint = fields.did_you_mean(name, PARAMETERS) or "the parameters are path and shared"
            found.bad(f"parameters.{name}", "unknown parameter", hint)
    found.one_of("parameters.shared", it.parameters.get("shared"), ("true", "false"))
    if "path" in it.parameters:
        directory(found, "parameters.path", it.path())
    elif it.is_shared():
        found.missing("parameters.path", "a shared class needs the directory that nodes share")


def _validate_update(found: Findings, old: StorageClass, new: StorageClass) -> None:
    for wire in fields.changed(old, new):
        if wire in ("provisioner", "parameters", "reclaimPolicy", "volumeBindingMode"):
            hint = "delete the class and create it again; its volumes stay"
            found.forbidden(wire, "cannot be changed", hint, code="Immutable")


def _warnings(doc: Document) -> Iterator[str]:
    provisioner = doc.get("provisioner")
    if provisioner not in (*PROVISIONERS, "kubernetes.io/no-provisioner"):
        yield (
            f"edgek does not have the provisioner {provisioner}, so claims of this class bind only "
            f"to PersistentVolumes that you create; its own provisioner is {PROVISIONER}"
        )
    elif provisioner in PROVISIONERS and set(doc.get("parameters") or ()) - set(PARAMETERS):
        yield "edgek ignores all parameters except path and shared"


KIND = Kind(
    StorageClass,
    plural="storageclasses",
    short=("sc",),
    namespaced=False,
    default=_default,
    validate=_validate,
    validate_update=_validate_update,
    warnings=_warnings,
)
