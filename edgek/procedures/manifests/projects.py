"""Finds what a Compose project has in the cluster, for `apply` and `delete`. Data always stays."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from edgek.api.document import Doc
from edgek.client import kinds, pods
from edgek.client.console import Console
from edgek.client.failure import Failure, tolerating
from edgek.client.http import Client
from edgek.client.targets import Target
from edgek.controllers.admission.reserved import RECORDS_NAMESPACE
from edgek.procedures.manifests.compose import local_node
from edgek.procedures.manifests.loaded import Loaded
from edgek.procedures.manifests.pruning import Leftover, key_of, listed
from edgek.projects import stopping
from edgek.projects.compose.data import changes
from edgek.projects.compose.draft import PROJECT
from edgek.projects.membership import ONE_OFF, USED_BY_PODS, service_of

# In the order of deletion: nothing is left reachable without its login or its policy.
REMOVABLE = ("Ingress", "HTTPRoute", "Deployment", "Job", *USED_BY_PODS)


def present(client: Client, project: str) -> Iterator[Doc]:
    """Yield the project's objects in the order of deletion, without its data."""
    for kind in filter(None, map(kinds.named, REMOVABLE)):
        docs = listed(client, kind, [project], f"{PROJECT}={project}") or []
        docs = [doc for doc in docs if doc["metadata"]["namespace"] == project]
        docs = [doc for doc in docs if not stopping.has_owner(doc)]
        yield from map(Doc, stopping.in_stop_order(docs)) if kind.name == "Deployment" else docs


def to_delete(client: Client, console: Console, names: Sequence[str]) -> list[Target]:
    """All of a project, also the services that its files no longer have."""
    found = []
    for project in names:
        for one_off in pods.labelled(client, project, ONE_OFF):
            found.append(Target(kinds.find("Pod"), one_off["metadata"]["name"], project))
        keys = map(key_of, present(client, project))
        found += [Target(kinds.find(kind), name, project) for kind, _, name in keys]
        hint = f"to delete them: edgek delete namespace {project}"
        console.note(f"namespace/{project} is kept, with its claims and Secrets ({hint})")
    return found


def without_namespaces(client: Client, loaded: Sequence[Loaded]) -> list[Loaded]:
    """Leave out a project's Namespace if it exists. An apply would remove the labels that somebody
    else has applied to it, and an editor may not write it."""

    def exists(project: str) -> bool:
        with tolerating("Forbidden"):
            return client.exists(kinds.find("Namespace").path("", project))
        return True

    found: list[Loaded] = []
    for it in loaded:
        if not it.project or it.doc["kind"] != "Namespace":
            found.append(it)
        elif not exists(it.project):
            found.append(it._replace(application=""))  # A tree must not count it as left over.
    return found


def start_with(docs: Sequence[Doc], previews: Sequence[Doc], projects: Sequence[str]) -> None:
    """Let an apply start a Compose project's stopped services, as `docker compose up` does."""
    stopped = {
        (it["namespace"], it["name"]): stopping.replicas_before_stop(it["before"])
        for it in previews
        if it["kind"] == "Deployment" and it["namespace"] in projects
        if it["before"] and stopping.is_stopped(it["before"])
    }
    for doc in (doc for doc in docs if doc["kind"] == "Deployment"):
        if before := stopped.get((doc["metadata"]["namespace"], doc["metadata"]["name"])):
            doc["spec"].setdefault("replicas", before)


def leftovers(
    client: Client, console: Console, project: str, previews: Sequence[Doc], *, prune: bool
) -> list[Leftover]:
    """As in Docker, a service loses at once what it no longer has, such as a route or its former
    Job. A service that is absent may be in another profile, so it waits for `prune`."""
    applied = {key_of(it["after"]): it["after"] for it in previews if it["namespace"] == project}
    services = set(map(service_of, applied.values())) - {""}
    old = [doc for doc in present(client, project) if key_of(doc) not in applied]
    old = [doc for doc in old if not doc["metadata"].get("deletionTimestamp")]
    created = [it["after"] for it in previews if not it["before"]]
    if danger := changes.second_writer(old, created):
        raise Failure(*danger)
    warn_of_other_sources(client, console, project, previews)
    if not prune and (absent := set(map(service_of, old)) - services - {""}):
        names = ", ".join(sorted(absent))
        console.note(f"Warning: {project} also has {names}, which --prune would delete")
        old = [doc for doc in old if service_of(doc) in services]
    return [Leftover(doc, frozenset()) for doc in old]


def warn_of_other_sources(
    client: Client, console: Console, project: str, previews: Sequence[Doc]
) -> None:
    """Warn if a manifests folder delivers the project, because an apply does not end that."""
    if not any(it["before"] for it in previews if it["namespace"] == project):
        return
    from edgek.sources.filedrop import records

    docs = []
    with tolerating("Forbidden"):
        docs = client.get(kinds.find("ConfigMap").path(RECORDS_NAMESPACE))["items"]
    for node, applied in filter(None, map(records.parse, docs)):
        namespaces = {key.namespace for key in applied.listed if key.kind == "Deployment"}
        if node and project in namespaces:
            console.note(
                f"Warning: {applied.file} in the manifests folder of {node} also delivers "
                f"{project}, and removing it there deletes its workloads, but not its claims "
                "(hint: after removing it, run `edgek wait --settled` and apply again)"
            )


def check_hosts(project: str, previews: Sequence[Doc]) -> None:
    """Raises Failure if an apply from another host would take a service away from its files."""
    for it in previews:
        if (it["kind"], it["namespace"]) == ("Deployment", project) and it["before"]:
            danger = changes.files_left_behind(it["before"], it["after"], local_node())
            if danger:
                raise Failure(*danger)
