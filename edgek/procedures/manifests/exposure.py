"""Asks the agent which paths pods can write, and what the last apply of a folder agreed to."""

from __future__ import annotations

import base64
import hashlib
import json
import os
from collections.abc import Sequence
from contextlib import closing
from typing import NamedTuple

from edgek.api.document import Doc, annotations_of
from edgek.api.kinds.persistentvolume import ONLY, PROVISIONED_BY
from edgek.api.kinds.persistentvolumeclaim import FOLDER
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.projects.compose import needs
from edgek.projects.compose.needs import HostNeed
from edgek.projects.membership import compose_project

_APPLY = "/apis/edgek.dev/v1/apply"
_KINDS = ("Pod", "Deployment", "Job", "CronJob", "PersistentVolumeClaim", "PersistentVolume")
_NAMESPACE = "kube-system"  # Its Secrets are closed to all but administrators.


class FolderUsers(NamedTuple):
    node: str
    users: list[Doc]  # the pods and workloads that may run on the node
    claims: dict[str, str]  # as from `needs.claim_paths`
    folder_claims: list[Doc]  # those on a whole folder, and not on one file in it

    def of_project(self, project: str) -> list[Doc]:
        return [doc for doc in self.users if compose_project(doc) == project]

    def has_unused_claim(self, folder: str) -> bool:
        """Return whether a project without workloads has left a claim on this folder."""
        claims = (doc for doc in self.folder_claims if annotations_of(doc)[FOLDER] == folder)
        return any(name and not self.of_project(name) for name in map(compose_project, claims))


class ExposureRecord(NamedTuple):
    """What is kept about a folder that pods can write. It outlasts `edgek delete -f`."""

    writable: list[str]
    agreed: list[HostNeed]
    has_reads: bool  # If not, the project is older than its record, which lacks the files it reads.


def cluster() -> FolderUsers:
    """Raises Failure if no agent answers, or the client may not see every namespace."""
    with closing(Client()) as client:
        node = "" if client.remote else client.get("/apis/edgek.dev/v1/status").get("node", "")
        docs = [
            {**doc, "kind": kind}
            for kind in _KINDS
            for doc in client.get(kinds.find(kind).path(""))["items"]
        ]
    docs = [doc for doc in docs if not _is_provisioned(doc)]
    users = [doc for doc in docs if needs.pod_of(doc)]
    here = [doc for doc in users if not node or needs.pod_of(doc).get("nodeName", node) == node]
    whole = [doc for doc in docs if annotations_of(doc).keys() & {FOLDER, ONLY} == {FOLDER}]
    claims = [doc for doc in whole if doc["kind"] == "PersistentVolumeClaim"]
    return FolderUsers(node, here, needs.claim_paths(docs), claims)


def _is_provisioned(doc: Doc) -> bool:
    """A volume that edgek has made is no access to the host."""
    return doc["kind"] == "PersistentVolume" and PROVISIONED_BY in annotations_of(doc)


def _name(node: str, folder: str) -> str:
    return "folder-trust-" + hashlib.sha256(os.fsencode(f"{node}:{folder}")).hexdigest()[:20]


def read_record(node: str, folder: str) -> ExposureRecord | None:
    """Raises Failure."""
    name = _name(node, folder)
    try:
        with closing(Client()) as client:
            secret = client.get(kinds.find("Secret").path(_NAMESPACE, name))
    except Failure as failure:
        if failure.reason not in ("NotFound", "Forbidden"):
            raise
        return None
    try:
        stored = json.loads(base64.b64decode(secret["data"]["record"]))
        agreed = [HostNeed(*each) for each in stored["agreed"]]
        return ExposureRecord(list(stored["writable"]), agreed, stored["has_reads"])
    except KeyError, TypeError, ValueError:
        hint = f"run `edgek delete secret -n {_NAMESPACE} {name}`"
        raise Failure(f"the record of {folder} is damaged", hint) from None


def write_record(node: str, folder: str, record: ExposureRecord) -> None:
    """Raises Failure."""
    text = json.dumps({"node": node, "folder": folder, **record._asdict()})
    metadata = {"name": _name(node, folder), "namespace": _NAMESPACE}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata}
    _apply([{**secret, "stringData": {"record": text}}])


def is_applied(docs: Sequence[Doc]) -> bool:
    """Return whether the cluster already has these objects with this content."""
    try:
        return not docs or all(map(_is_same, _apply(docs, dryRun=True)))
    except Failure:
        return False


def _is_same(preview: Doc) -> bool:
    if preview["kind"] == "Deployment" and preview["before"] and compose_project(preview["before"]):
        # `adopt` and `stop` leave marks outside the template, which an apply removes.
        return bool(preview["before"]["spec"]["template"] == preview["after"]["spec"]["template"])
    return bool(preview["outcome"] == "unchanged")


def _apply(docs: Sequence[Doc], **how: bool) -> list[Doc]:
    with closing(Client()) as client:
        return list(client.post(_APPLY, {"items": docs, **how})["items"])
