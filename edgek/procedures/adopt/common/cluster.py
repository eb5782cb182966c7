"""What a take-over and its undoing ask of the agent."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress

from edgek.api.document import Doc, annotations_of
from edgek.api.stored import project_record
from edgek.api.stored.project_record import ProjectRecord
from edgek.client import kinds
from edgek.client.console import Console
from edgek.client.failure import Failure, tolerating
from edgek.client.following import poll
from edgek.client.http import Client
from edgek.client.routes.cluster import BASE
from edgek.client.watching import Deadline
from edgek.procedures.adopt.common import messages
from edgek.procedures.docker.record import ADOPTING, TOKEN, AdoptionRecord
from edgek.procedures.manifests import survey
from edgek.procedures.manifests.apply_request import PATH as APPLY
from edgek.procedures.manifests.compose import local_node
from edgek.projects.compose.host import Host
from edgek.projects.membership import compose_project

IMAGES = f"{BASE}/images"
RENEW_S = 10.0


def get(path: str) -> Doc:
    """Return the agent's answer to a GET request.

    Each request has its own connection, since some steps run in threads."""
    with closing(Client()) as client:
        return client.get(path)


def every(kind: str, namespace: str = "") -> dict[str, Doc]:
    """Return all objects of a kind, by name."""
    return {doc["metadata"]["name"]: doc for doc in get(kinds.find(kind).path(namespace))["items"]}


def workloads(namespace: str) -> list[Doc]:
    """Return the Deployments and Jobs of a Compose project."""
    found = (doc for kind in ("Deployment", "Job") for doc in every(kind, namespace).values())
    return [doc for doc in found if compose_project(doc)]


def containers_of(docs: Sequence[Doc]) -> Iterator[tuple[Doc, Doc]]:
    """Yield each container of the workloads among `docs`, with the spec of its pod."""
    for doc in docs:
        if doc["kind"] in ("Deployment", "Job"):
            pod = doc["spec"]["template"]["spec"]
            yield from ((container, pod) for container in pod["containers"])


def images() -> list[Doc]:
    return list(get(IMAGES)["items"])


def host(namespace: str) -> Host:
    """Return what a project already has in the cluster."""
    with closing(Client()) as client:
        return survey.host(client, local_node(), namespace, pulls=None)


def manifest(kind: str, namespace: str, name: str, **fields: object) -> Doc:
    """Return the manifest of an object of the core group."""
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": "v1", "kind": kind, "metadata": metadata, **fields}


def apply(docs: Sequence[Doc], *own_files: ProjectRecord, **how: bool) -> Doc:
    """Send objects to the agent to be applied, and return its answer."""
    records = list(map(project_record.encode, own_files))
    with closing(Client()) as client:
        request = {"items": docs, "projectFiles": records, **how, "source": "edgek adopt"}
        return client.post(APPLY, request)


def delete(docs: Sequence[Doc]) -> None:
    """Delete these objects from the cluster, ignoring those that are already gone."""
    with closing(Client()) as client:
        for doc in docs:
            meta = doc["metadata"]
            kind = kinds.find(doc["kind"])
            body = {"propagationPolicy": "Foreground"} if kind.name in ("Deployment", "Job") else {}
            path = kind.path(meta.get("namespace", ""), meta["name"])
            with tolerating("NotFound"):
                client.request("DELETE", path, json.dumps(body).encode()).body()


def _annotate(record: AdoptionRecord, key: str, value: str | None) -> None:
    with closing(Client()) as client:
        path = f"/api/v1/namespaces/{record.namespace}"
        client.patch(path, {"metadata": {"annotations": {key: value}}})


@contextmanager
def under_way(records: Sequence[AdoptionRecord]) -> Iterator[None]:
    """Have `edgek status` show these moves as Settling. That lapses if the command is killed."""

    def mark(*, is_running: bool) -> None:
        until = f"{time.time() + 3 * RENEW_S:.0f}" if is_running else None
        for record in records:
            with suppress(Failure):
                _annotate(record, project_record.MOVING_UNTIL, until)

    def renew() -> None:
        while not ended.wait(RENEW_S):
            mark(is_running=True)

    ended = threading.Event()
    mark(is_running=True)
    threading.Thread(target=renew, daemon=True).start()
    try:
        yield
    finally:
        ended.set()
        mark(is_running=False)


def show_state(record: AdoptionRecord, console: Console) -> None:
    """Have `edgek status` name the command that finishes a project's move, or no longer do so.

    The move goes on if the agent does not answer."""
    undo = "" if record.state == ADOPTING else "--undo "
    try:
        value = f"{local_node()} {undo}{record.project}" if record.is_moving else None
        _annotate(record, project_record.MOVING, value)
    except Failure as failure:
        if not record.is_moving and failure.reason != "NotFound":
            clear = f"edgek annotate namespace {record.namespace} {project_record.MOVING}-"
            messages.say(
                console, record.project, f"if `edgek status` says that it still moves, run: {clear}"
            )


def was_applied(record: AdoptionRecord) -> bool:
    """Return whether the objects of this very take-over have reached the cluster."""
    namespace = every("Namespace").get(record.namespace, {"metadata": {}})
    return annotations_of(namespace).get(TOKEN) == record.token


def wait(is_done: Callable[[], object], timeout_s: float, failure: Failure) -> None:
    """Wait until `is_done`. Raise `failure` after the timeout, unless that is 0."""
    if not any(poll(is_done, Deadline(timeout_s))):
        raise failure
