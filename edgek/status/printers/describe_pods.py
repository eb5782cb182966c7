"""The `Page` text builder for `edgek describe`, and the sections for pods and containers."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from edgek.api import records
from edgek.api.presentation import qos_class
from edgek.cluster.store.api import Document
from edgek.controllers.workloads.deployment import LAST_APPLIED
from edgek.status.printers.pod_summary import pod_status
from edgek.status.printers.tables import NONE
from edgek.util.humanize import padded_line

FIELD_WIDTH = 24
_HIDDEN = (LAST_APPLIED, records.PREFIX)
_SECTIONS = (
    ("Init Containers", "initContainers"),
    ("Containers", "containers"),
    ("Ephemeral Containers", "ephemeralContainers"),
)


class Page:
    """Lines of text: fields in two columns, headings, small tables."""

    def __init__(self) -> None:
        self._lines: list[str] = []

    def line(self, text: str) -> None:
        self._lines.append(text.rstrip())

    def field(self, name: str, value: Any, indent: int = 0) -> None:
        head = " " * indent + f"{name}:"
        self.line(f"{head:<{FIELD_WIDTH}} {value}")

    def heading(self, name: str, indent: int = 0) -> None:
        self.line(" " * indent + f"{name}:")

    def table(self, name: str, columns: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
        if not rows:
            self.field(name, NONE)
            return
        self.heading(name)
        dashes = tuple("-" * len(c) for c in columns)
        whole = [tuple(map(str, row)) for row in (columns, dashes, *rows)]
        widths = [max(len(row[i]) for row in whole) for i in range(len(columns))]
        for row in whole:
            self.line("  " + padded_line(row, widths, gap="  "))

    def text(self) -> str:
        return "\n".join(self._lines) + "\n"


def mapping(
    page: Page, name: str, values: Mapping[str, Any] | None, *, separator: str = "="
) -> None:
    rows = [f"{k}{separator}{v}" for k, v in sorted((values or {}).items())] or [NONE]
    page.field(name, rows[0])
    for row in rows[1:]:
        page.line(" " * (FIELD_WIDTH + 1) + row)


def labels(page: Page, meta: Mapping[str, Any]) -> None:
    """Print labels and annotations, except records and kubectl's last-applied configuration.

    The latter repeats the whole object, including a Secret's values.
    """
    mapping(page, "Labels", meta.get("labels"))
    shown = {k: v for k, v in (meta.get("annotations") or {}).items() if not k.startswith(_HIDDEN)}
    mapping(page, "Annotations", shown, separator=": ")


def times_of(text: str | None) -> str:
    return text or NONE


def owner_of(doc: Document) -> str:
    """The uid of the controlling owner, or ""."""
    for owner in doc["metadata"].get("ownerReferences") or ():
        if owner.get("controller"):
            return str(owner.get("uid", ""))
    return ""


def conditions(
    page: Page, rows: Iterable[Mapping[str, Any]] | None, columns: tuple[str, ...]
) -> None:
    fields = [c[0].lower() + c[1:] for c in columns]
    shown = [tuple(str(c.get(f) or "") for f in fields) for c in rows or ()]
    page.table("Conditions", columns, shown)


def pod(page: Page, doc: Document, _now: float) -> None:
    meta, spec, status = doc["metadata"], doc.get("spec") or {}, doc.get("status") or {}
    host = f"/{status['hostIP']}" if status.get("hostIP") else ""
    page.field("Node", f"{spec.get('nodeName') or NONE}{host}")
    page.field("Start Time", times_of(status.get("startTime")))
    labels(page, meta)
    summary = pod_status(doc)
    page.field("Status", summary)
    if meta.get("deletionTimestamp"):
        page.field("Termination Grace Period", f"{meta.get('deletionGracePeriodSeconds', 0)}s")
    for title, field in (("Reason", "reason"), ("Message", "message")):
        if status.get(field):
            page.field(title, status[field])
    page.field("IP", status.get("podIP") or NONE)
    page.field("IPs", ",".join(ip["ip"] for ip in status.get("podIPs") or ()) or NONE)
    for owner in meta.get("ownerReferences") or ():
        if owner.get("controller"):
            page.field("Controlled By", f"{owner['kind']}/{owner['name']}")
    by_name = {
        s["name"]: s
        for f in ("initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses")
        for s in status.get(f) or ()
    }
    for title, field in _SECTIONS:
        _containers(page, title, spec.get(field) or (), by_name)
    conditions(page, status.get("conditions"), ("Type", "Status", "Reason"))
    _volumes(page, spec.get("volumes") or ())
    _results(page, spec.get("results"))
    page.field("QoS Class", status.get("qosClass") or qos_class(doc))
    mapping(page, "Node-Selectors", spec.get("nodeSelector"))


def pod_template(
    page: Page, template: Mapping[str, Any], running: Mapping[str, str] | None = None
) -> None:
    """`running` has the images that run in place of the template's, by their containers' names."""

    def shown(container: Mapping[str, Any]) -> Mapping[str, Any]:
        if image := (running or {}).get(container["name"]):
            return {**container, "image": f"{image} (in place of {container.get('image')})"}
        return container

    page.heading("Pod Template")
    labels = (template.get("metadata") or {}).get("labels") or {}
    page.field("Labels", ",".join(f"{k}={v}" for k, v in sorted(labels.items())) or NONE, 2)
    spec = template.get("spec") or {}
    for title, field in _SECTIONS:
        _containers(page, title, list(map(shown, spec.get(field) or ())), {}, indent=2)
    _volumes(page, spec.get("volumes") or (), indent=2)
    _results(page, spec.get("results"), indent=2)


def _results(page: Page, results: Mapping[str, str] | None, indent: int = 0) -> None:
    if results:
        place = f"{results['claimName']}:/{results.get('folder', '')}"
        page.field("Results", f"{results['volume']} is copied to {place}", indent)


def _containers(
    page: Page,
    title: str,
    containers: Sequence[Mapping[str, Any]],
    statuses: Mapping[str, Mapping[str, Any]],
    indent: int = 0,
) -> None:
    if not containers:
        return
    page.heading(title, indent)
    for container in containers:
        page.heading(container["name"], indent + 2)
        _container(page, container, indent + 4)
        if container["name"] in statuses:
            _status(page, statuses[container["name"]], indent + 4)
        _environment(page, container, indent + 4)


def _container(page: Page, container: Mapping[str, Any], indent: int) -> None:
    page.field("Image", container.get("image") or NONE, indent)
    ports = [
        f"{p['containerPort']}/{p.get('protocol', 'TCP')}" for p in container.get("ports") or ()
    ]
    page.field("Ports", ", ".join(ports) or NONE, indent)
    if any(p.get("hostPort") for p in container.get("ports") or ()):
        outer = (f"{p.get('hostPort', 0)}/{p.get('protocol', 'TCP')}" for p in container["ports"])
        page.field("Host Ports", ", ".join(outer), indent)
    for title in ("command", "args"):
        if container.get(title):
            page.field(title.capitalize(), " ".join(container[title]), indent)
    resources = container.get("resources") or {}
    for title in ("limits", "requests"):
        if resources.get(title):
            shown = ", ".join(f"{k}={v}" for k, v in sorted(resources[title].items()))
            page.field(title.capitalize(), shown, indent)
    for title, field in (
        ("Liveness", "livenessProbe"),
        ("Readiness", "readinessProbe"),
        ("Startup", "startupProbe"),
    ):
        if container.get(field):
            page.field(title, probe_text(container[field]), indent)
    for mount in container.get("volumeMounts") or ():
        mode = "ro" if mount.get("readOnly") else "rw"
        part = mount.get("subPath") or mount.get("subPathExpr")
        how = f'{mode},path="{part}"' if part else mode
        page.field("Mount", f"{mount['mountPath']} from {mount['name']} ({how})", indent)


def _status(page: Page, status: Mapping[str, Any], indent: int) -> None:
    for title, field in (("State", "state"), ("Last State", "lastState")):
        _state(page, title, status.get(field) or {}, indent)
    page.field("Ready", status.get("ready", False), indent)
    page.field("Restart Count", status.get("restartCount", 0), indent)
    if status.get("containerID"):
        page.field("Container ID", status["containerID"], indent)


def _state(page: Page, title: str, state: Mapping[str, Any], indent: int) -> None:
    for name in ("waiting", "running", "terminated"):
        inner = state.get(name)
        if inner is None:
            continue
        page.field(title, name.capitalize(), indent)
        for key in ("reason", "message", "exitCode", "signal", "startedAt", "finishedAt"):
            if inner.get(key) not in (None, ""):
                page.field(key[0].upper() + key[1:], inner[key], indent + 2)


def _environment(page: Page, container: Mapping[str, Any], indent: int) -> None:
    """Names and sources; values of Secrets are never shown."""
    for entry in container.get("env") or ():
        page.field("Env", f"{entry['name']}: {env_text(entry)}", indent)
    for source in container.get("envFrom") or ():
        for kind in ("configMapRef", "secretRef"):
            if source.get(kind):
                page.field("Env From", f"{kind[:-3]} {source[kind]['name']}", indent)


def env_text(entry: Mapping[str, Any]) -> str:
    source = entry.get("valueFrom")
    if not source:
        return str(entry.get("value", ""))
    for kind, label in (("configMapKeyRef", "config map"), ("secretKeyRef", "secret")):
        if source.get(kind):
            return f"<set to the key '{source[kind]['key']}' in {label} '{source[kind]['name']}'>"
    return f"({(source.get('fieldRef') or {}).get('fieldPath', '')})"


def probe_text(probe: Mapping[str, Any]) -> str:
    if get := probe.get("httpGet"):
        scheme = str(get.get("scheme", "HTTP")).lower()
        what = (
            f"http-get {scheme}://{get.get('host') or ''}:{get.get('port')}{get.get('path', '/')}"
        )
    elif tcp := probe.get("tcpSocket"):
        what = f"tcp-socket {tcp.get('host') or ''}:{tcp.get('port')}"
    else:
        what = f"exec {list((probe.get('exec') or {}).get('command') or ())}"
    return (
        f"{what} delay={probe.get('initialDelaySeconds') or 0}s "
        f"timeout={probe.get('timeoutSeconds') or 1}s period={probe.get('periodSeconds') or 10}s "
        f"#success={probe.get('successThreshold') or 1} "
        f"#failure={probe.get('failureThreshold') or 3}"
    )


def _volumes(page: Page, volumes: Sequence[Mapping[str, Any]], indent: int = 0) -> None:
    if not volumes:
        return
    page.heading("Volumes", indent)
    for volume in volumes:
        source = next((k for k in volume if k != "name"), "emptyDir")
        inner = volume.get(source) or {}
        names = ("path", "name", "secretName", "claimName", "digest")
        shown = next((inner[name] for name in names if inner.get(name)), "")
        page.field(volume["name"], f"{source} {shown}".strip(), indent + 2)
