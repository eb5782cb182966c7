"""What the steps after the join need. It is kept in the ConfigMap kube-system/edgek-replace-NAME
until all have succeeded, because the removal deletes the old Node."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from edgek.api.document import Doc
from edgek.api.stored.failovers import REPLACEMENT_PREFIX, WITHOUT_COPY
from edgek.client import kinds
from edgek.client.failure import Failure, tolerating
from edgek.client.http import Client

FORMAT = "1"


class Handover(NamedTuple):
    labels: dict[str, str]
    taints: list[Doc]
    voters: list[str]  # the list of voters, if the old host was in it
    homes: dict[str, str]  # the path of each project that the new host becomes the home of
    volumes: list[str]  # those that go on from their files on the new host
    snapshots: list[str]  # the volumes whose snapshots are on the new host
    lost: dict[str, list[str]]  # by project, the volumes that go on from a backup, if there is one
    from_good: Sequence[str] = ()  # the projects for which 2026.12.6 has noted the last good backup
    annotations: Mapping[str, str] = {}
    backups: Mapping[str, str] = {}  # by project, the backup that a person has chosen
    undecided: Sequence[str] = ()  # the projects whose lost volumes wait for a choice of their copy


def name_for(old: str) -> str:
    return REPLACEMENT_PREFIX + old


def encode(old: str, handover: Handover) -> Doc:
    """Return the ConfigMap."""
    optional = Handover._field_defaults
    fields = {k: value for k, value in handover._asdict().items() if value or k not in optional}
    data = {"format": FORMAT, "handover": json.dumps(fields, indent=1)}
    meta = {"name": name_for(old), "namespace": "kube-system"}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": data}


def decode(note: Doc) -> Handover:
    """Raises Failure."""
    name, data = note["metadata"]["name"], note.get("data") or {}
    if data.get("format", FORMAT) != FORMAT:
        raise Failure("a newer edgek has begun this replacement", "run the command with that one")
    try:
        fields = json.loads(data["handover"])
        return Handover(**{key: fields[key] for key in Handover._fields if key in fields})
    except ValueError, KeyError, TypeError:
        hint = f"to plan anew, run: edgek delete configmap {name} -n kube-system"
        raise Failure("the note of an earlier run is damaged", hint) from None


def path_for(old: str) -> str:
    return kinds.find("ConfigMap").path("kube-system", name_for(old))


def read(client: Client, old: str) -> Handover | None:
    """Return what an earlier run has noted, if anything. Raises Failure."""
    with tolerating("NotFound"):
        return decode(client.get(path_for(old)))
    return None


def write(client: Client, old: str, handover: Handover, *, exists: bool) -> None:
    path = path_for(old)
    method, path = ("PUT", path) if exists else ("POST", path.rpartition("/")[0])
    client.request(method, path, json.dumps(encode(old, handover)).encode())


def note_without_copy(client: Client, old: str, volumes: Sequence[str]) -> None:
    """Record the volumes for which a repetition of the command can do nothing."""
    client.patch(path_for(old), {"data": {WITHOUT_COPY: " ".join(volumes) or None}})
