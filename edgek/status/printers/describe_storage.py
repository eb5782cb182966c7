"""The columns of `get` and the sections of `describe` for claims, volumes and storage classes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import cast

from edgek.api import volume_features
from edgek.api.codec import structure_lenient, unstructure
from edgek.api.core import Node
from edgek.api.kinds.node import NodeVolume
from edgek.api.kinds.persistentvolume import NODE, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import BOUND_CLASS, SELECTED_NODE
from edgek.api.kinds.storageclass import BUILT_IN, DEFAULT, IS_DEFAULT, StorageClass
from edgek.api.pod import Pod
from edgek.cluster.store.api import Document
from edgek.controllers.claims.space import report_on
from edgek.status.printers.describe import Reader, controlled_by
from edgek.status.printers.describe_pods import Page, conditions, labels, mapping
from edgek.status.printers.tables import AGE, NAME, NONE, Cell, Column, at
from edgek.util.humanize import binary_size

_MODES = {
    "ReadWriteOnce": "RWO",
    "ReadOnlyMany": "ROX",
    "ReadWriteMany": "RWX",
    "ReadWriteOncePod": "RWOP",
}


def facts(volume: PersistentVolume, nodes: Sequence[Node]) -> Iterator[tuple[str, str]]:
    """Yield the name and the value of each fact that the nodes report about a volume."""
    reports = reports_of(volume, nodes)
    working = {node: report for node, report in reports.items() if not report.problem}
    if volume.is_shared():
        yield "Node", f"shared by {', '.join(working) or 'no node'}"
    else:
        yield "Node", volume.node() or "chosen when it is bound"
    report = next(iter((working or reports).values()), NodeVolume(name=""))
    source = volume.spec.host_path or volume.spec.local
    if path := report.path or (source and source.path):
        yield "Path", path
    used = "not measured yet" if report.used_bytes is None else binary_size(report.used_bytes)
    yield "Used", f"{used} (of {volume.spec.capacity.get('storage', 0)})"
    features = volume_features.of_volume(volume, nodes).items()
    words = (f"{volume_features.in_words(k)}: {volume_features.as_word(v)}" for k, v in features)
    yield "Features", ", ".join(words)
    for node in sorted(reports.keys() - working.keys()):
        yield f"Problem on {node}", reports[node].problem or ""


def reports_of(volume: PersistentVolume, nodes: Iterable[Node]) -> dict[str, NodeVolume]:
    """Return what its own node, or each node for a shared volume, reports about the volume."""
    own = (node for node in nodes if volume.is_shared() or node.metadata.name == volume.node())
    return {node.metadata.name: report for node in own if (report := report_on(node, volume))}


def claim(page: Page, doc: Document, reader: Reader, now: float) -> None:
    meta, name = doc["metadata"], doc.get("spec", {}).get("volumeName", "")
    page.field("StorageClass", _claim_class(doc, now))
    page.field("Status", _phase(doc, now))
    page.field("Volume", name)
    _metadata(page, doc)
    controlled_by(page, doc)
    page.field("Requested", at("spec", "resources", "requests", "storage")(doc, now))
    page.field("Capacity", at("status", "capacity", "storage", default="")(doc, now))
    page.field("Access Modes", _modes("status")(doc, now))
    page.field("VolumeMode", at("spec", "volumeMode")(doc, now))
    for found in reader.list(PersistentVolume.KIND).docs:
        if (found["spec"].get("claimRef") or {}).get("uid") == meta["uid"]:
            _facts(page, found, reader)
    with_claims = (
        cast("Pod", structure_lenient(pod))
        for pod in reader.list(Pod.KIND, meta["namespace"]).docs
        if pod["spec"].get("volumes")
    )
    users = [pod.metadata.name for pod in with_claims if meta["name"] in pod.claim_names()]
    page.field("Used By", ", ".join(users) or NONE)
    if rows := (doc.get("status") or {}).get("conditions"):
        conditions(page, rows, ("Type", "Status", "Reason", "Message"))


def volume(page: Page, doc: Document, reader: Reader, now: float) -> None:
    spec = doc.get("spec", {})
    _metadata(page, doc)
    page.field("StorageClass", spec.get("storageClassName", ""))
    page.field("Status", _phase(doc, now))
    page.field("Claim", _claim_name(doc, now))
    page.field("Reclaim Policy", spec.get("persistentVolumeReclaimPolicy", ""))
    page.field("Access Modes", _modes("spec")(doc, now))
    page.field("VolumeMode", spec.get("volumeMode", ""))
    page.field("Capacity", spec.get("capacity", {}).get("storage", ""))
    terms = at("spec", "nodeAffinity", "required", "nodeSelectorTerms", default=())(doc, now)
    page.field("Node Affinity", " or ".join(map(_term, terms)) or NONE)
    page.heading("Source")
    for wire, title in (("hostPath", "HostPath"), ("local", "LocalVolume"), ("nfs", "NFS")):
        if source := spec.get(wire):
            page.field("Type", title, 2)
            if "server" in source:
                page.field("Server", source["server"], 2)
            page.field("Path", source["path"], 2)
    _facts(page, doc, reader)


def storage_class(page: Page, doc: Document, reader: Reader, now: float) -> None:
    page.field("IsDefaultClass", "Yes" if _is_default(doc) else "No")
    labels(page, doc["metadata"])
    page.field("Provisioner", doc.get("provisioner", ""))
    mapping(page, "Parameters", doc.get("parameters"))
    page.field("AllowVolumeExpansion", bool(doc.get("allowVolumeExpansion")))
    page.field("ReclaimPolicy", doc.get("reclaimPolicy", ""))
    page.field("VolumeBindingMode", doc.get("volumeBindingMode", ""))
    rows = [
        (node.metadata.name, s.path, s.problem or f"{binary_size(s.free_bytes or 0)} free")
        for node in _nodes(reader)
        for s in node.status.storage
        if s.storage_class == doc["metadata"]["name"]
    ]
    page.table("Nodes", ("Node", "Path", "State"), rows)


def built_in(kind: str, reader: Reader) -> dict[str, Document]:
    """Return the built-in classes that no stored class replaces, by name."""
    if kind != StorageClass.KIND:
        return {}
    stored = reader.list(kind).docs
    marked = {doc["metadata"]["name"]: _is_default(doc) for doc in stored}
    docs = {name: unstructure(it) for name, it in BUILT_IN.items() if name not in marked}
    if DEFAULT in docs and not any(marked.values()):
        docs[DEFAULT]["metadata"]["annotations"] = {IS_DEFAULT: "true"}
    return {**docs}


def _facts(page: Page, doc: Document, reader: Reader) -> None:
    page.heading("Data")
    for name, value in facts(cast("PersistentVolume", structure_lenient(doc)), _nodes(reader)):
        page.field(name, value, 2)


def _nodes(reader: Reader) -> list[Node]:
    return [cast("Node", structure_lenient(doc)) for doc in reader.list(Node.KIND).docs]


def _metadata(page: Page, doc: Document) -> None:
    labels(page, doc["metadata"])
    page.field("Finalizers", f"[{' '.join(doc['metadata'].get('finalizers') or ())}]")


def _term(term: Document) -> str:
    rules = (*term.get("matchExpressions", ()), *term.get("matchFields", ()))
    return ", ".join(
        f"{r['key']} {r['operator'].lower()} [{', '.join(r.get('values', ()))}]" for r in rules
    )


def _phase(doc: Document, now: float) -> str:
    deleting = doc["metadata"].get("deletionTimestamp")
    return "Terminating" if deleting else str(at("status", "phase", default="Pending")(doc, now))


def _modes(part: str) -> Cell:
    find = at(part, "accessModes", default=())
    return lambda doc, now: ",".join(s for mode, s in _MODES.items() if mode in find(doc, now))


def _claim_class(doc: Document, now: float) -> str:
    bound = at("metadata", "annotations", BOUND_CLASS, default="")(doc, now)
    return str(doc.get("spec", {}).get("storageClassName", bound))


def _claim_name(doc: Document, _: float) -> str:
    ref = doc.get("spec", {}).get("claimRef")
    return f"{ref.get('namespace')}/{ref.get('name')}" if ref else ""


def _is_default(doc: Document) -> bool:
    return (doc["metadata"].get("annotations") or {}).get(IS_DEFAULT) == "true"


def _class_name(doc: Document, now: float) -> str:
    return f"{NAME.cell(doc, now)}{' (default)' if _is_default(doc) else ''}"


def _class_age(doc: Document, now: float) -> str:
    return str(AGE.cell(doc, now)) if "uid" in doc["metadata"] else "<built-in>"


_ATTRIBUTES = Column("VolumeAttributesClass", lambda _doc, _now: "<unset>")
_VOLUME_MODE = Column("VolumeMode", at("spec", "volumeMode"), priority=1)

CLAIM_COLUMNS = (
    NAME,
    Column("Status", _phase),
    Column("Volume", at("spec", "volumeName", default="")),
    Column("Capacity", at("status", "capacity", "storage", default="")),
    Column("Access Modes", _modes("status")),
    Column("StorageClass", _claim_class),
    _ATTRIBUTES,
    AGE,
    _VOLUME_MODE,
    Column("Node", at("metadata", "annotations", SELECTED_NODE), priority=1),
)
VOLUME_COLUMNS = (
    NAME,
    Column("Capacity", at("spec", "capacity", "storage")),
    Column("Access Modes", _modes("spec")),
    Column("Reclaim Policy", at("spec", "persistentVolumeReclaimPolicy")),
    Column("Status", _phase),
    Column("Claim", _claim_name),
    Column("StorageClass", at("spec", "storageClassName", default="")),
    _ATTRIBUTES,
    Column("Reason", at("status", "reason", default="")),
    AGE,
    _VOLUME_MODE,
    Column("Node", at("metadata", "annotations", NODE), priority=1),
)
CLASS_COLUMNS = (
    Column("Name", _class_name, format="name"),
    Column("Provisioner", at("provisioner")),
    Column("ReclaimPolicy", at("reclaimPolicy")),
    Column("VolumeBindingMode", at("volumeBindingMode")),
    Column("AllowVolumeExpansion", at("allowVolumeExpansion", default=False)),
    Column("Age", _class_age),
)
