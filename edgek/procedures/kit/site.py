"""Reads and writes the objects that `edgek protect` and `edgek restore --kit` are about."""

from __future__ import annotations

import base64
import itertools
import re
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from edgek.api.codec import structure_lenient
from edgek.api.document import Doc, annotations_of
from edgek.api.kinds.backupschedule import KIT_REPOSITORY
from edgek.api.kinds.replicapolicy import PART_TIME_HOSTS
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.cluster.cache.index import Index
from edgek.procedures import local_time
from edgek.procedures.kit.kits import PASSWORD

SECRETS = "kube-system"
POLICY = "all"  # the name of the ReplicaPolicy
_SCHEDULE = "offsite"  # the name of the first BackupSchedule, and of its Secret
# A freeze is only as long as it must be, and once a night, a long one is better than no backup.
FREEZE_LIMIT = "5m"
_RUN = "edgek.dev/run"


@dataclass(frozen=True)
class Slot:
    """The BackupSchedule and the Secret of one repository, which need not exist yet."""

    address: str
    name: str
    schedule: Doc | None
    secret_name: str
    secret: dict[str, str] = field(repr=False)


def every(client: Client, kind: str, namespace: str = "") -> list[Doc]:
    return list(client.get(kinds.find(kind).path(namespace))["items"])


def create(client: Client, doc: Doc) -> None:
    path = kinds.find(doc["kind"]).path(doc["metadata"].get("namespace", ""))
    client.post(path, doc)


def patch(client: Client, kind: str, namespace: str, name: str, changes: Doc) -> None:
    client.patch(kinds.find(kind).path(namespace, name), changes)


def name_of(doc: Doc) -> str:
    return str(doc["metadata"]["name"])


def hosts(client: Client) -> list[Doc]:
    """Return the members that run pods, with the one that answers first."""
    membership = cluster.get(client, "membership")
    members = [member for member in membership["members"] if not member["witness"]]
    return sorted(members, key=lambda member: member["name"] != membership["me"])


def index(client: Client, kind_names: Iterable[str]) -> Index:
    """Return all objects of these kinds, for the rules that the agents use too."""
    found = Index()
    for name in kind_names:
        head = {"apiVersion": kinds.find(name).api_version, "kind": name}
        for doc in every(client, name):
            found.put(structure_lenient(head | doc))
    return found


def is_reachable(host: Doc) -> bool:
    return host["state"] in ("alive", "indirect")


def policies(client: Client) -> list[Doc]:
    return list(cluster.get(client, "replicapolicies")["items"])


def slot(client: Client, address: str) -> Slot:
    """Return the objects that serve the repository, or else free names for them.

    An attempt that has failed leaves at most a Secret with an SSH key, which keeps no name."""
    schedules = every(client, "BackupSchedule")
    secrets = {name_of(doc): doc for doc in every(client, "Secret", SECRETS)}
    for schedule in schedules:
        if schedule["spec"]["repository"] == address:
            secret = schedule["spec"]["secretRef"]["name"]
            return Slot(address, name_of(schedule), schedule, secret, _values(secrets.get(secret)))
    taken = {name_of(each) for each in schedules}
    taken |= {each["spec"]["secretRef"]["name"] for each in schedules}
    unused = {name: doc for name, doc in secrets.items() if name not in taken}
    for name, doc in unused.items():
        if _repository_of(doc) == address:
            return Slot(address, name, None, name, _values(doc))
    taken |= {name for name, doc in unused.items() if not _is_leftover(doc)}
    numbered = (f"{_SCHEDULE}-{number}" for number in itertools.count(2))
    name = next(name for name in itertools.chain([_SCHEDULE], numbered) if name not in taken)
    has_key = name in unused and _login(_repository_of(unused[name])) == _login(address)
    return Slot(address, name, None, name, _values(unused[name]) if has_key else {})


def _repository_of(secret: Doc) -> str:
    return annotations_of(secret).get(KIT_REPOSITORY, "")


def _is_leftover(secret: Doc) -> bool:
    return bool(_repository_of(secret)) and PASSWORD not in secret.get("data", {})


def _login(address: str) -> str:
    """Return an SFTP address without its path, and any other address whole."""
    found = re.match(r"sftp:(//[^/]+|[^:]+)", address)
    return found[0] if found else address


def _values(secret: Doc | None) -> dict[str, str]:
    data = (secret or {}).get("data", {})
    return trimmed({k: base64.b64decode(v).decode(errors="replace") for k, v in data.items()})


def trimmed(secret: Mapping[str, str]) -> dict[str, str]:
    """Return the values that are not empty, as restic gets them."""
    texts = {k: v.removeprefix("\ufeff").replace("\r\n", "\n").strip() for k, v in secret.items()}
    return {key: text for key, text in texts.items() if text}


def store_secret(client: Client, place: Slot, secret: Mapping[str, str]) -> None:
    """Add the values to the Secret. They replace all of those that a failed attempt has left."""
    data = {key: base64.b64encode(text.encode()).decode() for key, text in secret.items()}
    marks = {"annotations": {KIT_REPOSITORY: place.address}}
    try:
        present = client.get(kinds.find("Secret").path(SECRETS, place.secret_name))
    except Failure as failure:
        if failure.reason != "NotFound":
            raise
        meta = {"name": place.secret_name, "namespace": SECRETS}
        create(
            client, {"apiVersion": "v1", "kind": "Secret", "metadata": meta | marks, "data": data}
        )
        return
    changes: Doc = {"data": data}
    if _is_leftover(present) and _repository_of(present) != place.address:
        changes = {"metadata": marks, "data": dict.fromkeys(present.get("data", {})) | data}
    patch(client, "Secret", SECRETS, place.secret_name, changes)


def note_kit(client: Client, place: Slot) -> None:
    """Record on the Secret that a kit names the repository, if the last one named another."""
    secret = client.get(kinds.find("Secret").path(SECRETS, place.secret_name))
    if _repository_of(secret) not in ("", place.address):
        marks = {"annotations": {KIT_REPOSITORY: place.address}}
        patch(client, "Secret", SECRETS, place.secret_name, {"metadata": marks})


def start_backup(client: Client, place: Slot) -> None:
    """Create the schedule, or have it begin a run unless one is under way."""
    if place.schedule is None:
        spec = {"repository": place.address, "secretRef": {"name": place.secret_name}}
        spec |= {"timeZone": local_time.zone_name(), "freezeLimit": FREEZE_LIMIT}
        create(client, _native_doc("BackupSchedule", place.name, spec))
        return
    is_running = place.schedule.get("status", {}).get("phase") == "Running"
    if place.schedule["spec"].get("suspend") or not is_running:
        changes = {"metadata": {"annotations": {_RUN: f"{time.time():.3f}"}}}
        patch(client, "BackupSchedule", "", place.name, changes | {"spec": {"suspend": None}})


def has_saved_all(schedule: Doc) -> bool:
    """Return whether the latest run has written a complete point in time, whatever failed later."""
    status = schedule.get("status", {})
    return bool(status.get("point") and status.get("lastSuccessTime", "") >= status["startTime"])


def has_begun(schedule: Doc) -> bool:
    """Return whether the schedule's status is about the run that was last asked for."""
    meta, status = schedule["metadata"], schedule.get("status", {})
    asked = meta["generation"], meta.get("annotations", {}).get(_RUN)
    return asked == (status.get("observedGeneration"), status.get("request"))


def covers_all(policy: Doc) -> bool:
    return not policy.get("spec", {}).get("namespaces")


def start_replicas(client: Client, *, on_part_time: bool = False) -> None:
    """Make sure that a ReplicaPolicy covers every namespace, and records the person's consent."""
    present = policies(client)
    name = next(map(name_of, filter(covers_all, present)), POLICY)
    if name not in map(name_of, present):
        create(client, _native_doc("ReplicaPolicy", name, {}))
    if on_part_time or not any(map(covers_all, present)):
        marks = {"annotations": {PART_TIME_HOSTS: "true"} if on_part_time else {}}
        patch(client, "ReplicaPolicy", "", name, {"metadata": marks, "spec": {"namespaces": None}})


def verdict(client: Client, plural: str, namespace: str, name: str) -> Doc:
    return dict(cluster.get(client, f"why/{plural}/{namespace or '-'}/{name}")["settled"])


def _native_doc(kind: str, name: str, spec: Doc) -> Doc:
    return {"apiVersion": "edgek.dev/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}
