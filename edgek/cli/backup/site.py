"""Reads and writes the objects that `edgek protect` and `edgek restore --kit` are about."""

from __future__ import annotations

import base64
import itertools
import json
import time
from collections.abc import Mapping
from contextlib import closing
from typing import NamedTuple

from edgek.cli.client import kinds
from edgek.cli.client.http import Client
from edgek.cli.cluster import common as cluster
from edgek.cli.failure import Failure
from edgek.document import Doc

SECRETS = "kube-system"
POLICY = "all"  # the name of the ReplicaPolicy
_SCHEDULE = "offsite"  # the name of the first BackupSchedule, and of its Secret
_FOR_REPOSITORY = "edgek.dev/repository"  # on a Secret, whose schedule may not exist yet
_RUN = "edgek.dev/run"


class Slot(NamedTuple):
    """The BackupSchedule and the Secret of one repository, which need not exist yet."""

    address: str
    name: str
    schedule: Doc | None
    secret_name: str
    secret: dict[str, str]


def get(path: str) -> Doc:
    """Each request has its own connection, since a person may take long to answer in between."""
    with closing(Client()) as client:
        return client.get(path)


def native(path: str) -> Doc:
    return get(f"{cluster.BASE}/{path}")


def every(kind: str, namespace: str = "") -> list[Doc]:
    return list(get(kinds.find(kind).path(namespace))["items"])


def create(doc: Doc) -> None:
    path = kinds.find(doc["kind"]).path(doc["metadata"].get("namespace", ""))
    with closing(Client()) as client:
        client.request("POST", path, json.dumps(doc).encode()).body()


def patch(kind: str, namespace: str, name: str, changes: Doc) -> None:
    path, body = kinds.find(kind).path(namespace, name), json.dumps(changes).encode()
    with closing(Client()) as client:
        client.request("PATCH", path, body, kind="application/merge-patch+json").body()


def name_of(doc: Doc) -> str:
    return str(doc["metadata"]["name"])


def hosts() -> list[Doc]:
    """Return the members that run pods, with the one that answers first."""
    membership = native("membership")
    members = [member for member in membership["members"] if not member["witness"]]
    return sorted(members, key=lambda member: member["name"] != membership["me"])


def is_reachable(host: Doc) -> bool:
    return host["state"] in ("alive", "indirect")


def policies() -> list[Doc]:
    """Return the ReplicaPolicies, of which an older agent has none."""
    try:
        return list(native("replicapolicies")["items"])
    except Failure as failure:
        if failure.reason != "NotFound":
            raise
        return []


def slot(address: str) -> Slot:
    """Return the objects that serve the repository, or else free names for them."""
    schedules = every("BackupSchedule")
    secrets = {name_of(doc): doc for doc in every("Secret", SECRETS)}
    for schedule in schedules:
        if schedule["spec"]["repository"] == address:
            secret = schedule["spec"]["secretRef"]["name"]
            return Slot(address, name_of(schedule), schedule, secret, _values(secrets.get(secret)))
    taken = {name_of(each) for each in schedules}
    taken |= {each["spec"]["secretRef"]["name"] for each in schedules}
    for name, secret in secrets.items():
        if secret["metadata"].get("annotations", {}).get(_FOR_REPOSITORY) != address:
            taken.add(name)
    numbered = (f"{_SCHEDULE}-{number}" for number in itertools.count(2))
    name = next(name for name in itertools.chain([_SCHEDULE], numbered) if name not in taken)
    return Slot(address, name, None, name, _values(secrets.get(name)))


def _values(secret: Doc | None) -> dict[str, str]:
    data = (secret or {}).get("data", {})
    return trimmed({k: base64.b64decode(v).decode(errors="replace") for k, v in data.items()})


def trimmed(secret: Mapping[str, str]) -> dict[str, str]:
    """Return the values that are not empty, as restic gets them."""
    texts = {k: v.removeprefix("\ufeff").replace("\r\n", "\n").strip() for k, v in secret.items()}
    return {key: text for key, text in texts.items() if text}


def store_secret(place: Slot, secret: Mapping[str, str]) -> None:
    data = {key: base64.b64encode(text.encode()).decode() for key, text in secret.items()}
    try:
        patch("Secret", SECRETS, place.secret_name, {"data": data})
    except Failure as failure:
        if failure.reason != "NotFound":
            raise
        meta = {"name": place.secret_name, "namespace": SECRETS}
        marks = {"annotations": {_FOR_REPOSITORY: place.address}}
        create({"apiVersion": "v1", "kind": "Secret", "metadata": meta | marks, "data": data})


def start_backup(place: Slot) -> None:
    """Create the schedule, or have it begin a run unless one is under way."""
    if place.schedule is None:
        spec = {"repository": place.address, "secretRef": {"name": place.secret_name}}
        create(_native_doc("BackupSchedule", place.name, spec))
        return
    is_running = place.schedule.get("status", {}).get("phase") == "Running"
    if place.schedule["spec"].get("suspend") or not is_running:
        changes = {"metadata": {"annotations": {_RUN: f"{time.time():.3f}"}}}
        patch("BackupSchedule", "", place.name, changes | {"spec": {"suspend": None}})


def has_begun(schedule: Doc) -> bool:
    """Return whether the schedule's status is about the run that was last asked for."""
    meta, status = schedule["metadata"], schedule.get("status", {})
    asked = meta["generation"], meta.get("annotations", {}).get(_RUN)
    return asked == (status.get("observedGeneration"), status.get("request"))


def covers_all(policy: Doc) -> bool:
    return not policy.get("spec", {}).get("namespaces")


def start_replicas() -> None:
    """Make sure that a ReplicaPolicy covers every namespace."""
    present = policies()
    if any(map(covers_all, present)):
        return
    if POLICY in map(name_of, present):
        patch("ReplicaPolicy", "", POLICY, {"spec": {"namespaces": None}})
    else:
        create(_native_doc("ReplicaPolicy", POLICY, {}))


def verdict(plural: str, namespace: str, name: str) -> Doc:
    return dict(native(f"why/{plural}/{namespace or '-'}/{name}")["settled"])


def _native_doc(kind: str, name: str, spec: Doc) -> Doc:
    return {"apiVersion": "edgek.dev/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}
