"""Finds the pod and the container that a verb acts on: `web` is a pod, and `deploy/web` its pods.

As in kubectl, a bare name here means a pod, because a program run in a guessed pod could not be
undone. If a workload or Service has that name instead, the error suggests the corrected command.

As in Kubernetes, the API refuses to choose among several containers, and the client does it. The
pod is fetched only after a refusal, so a pod with one container costs one request.
"""

from __future__ import annotations

import shlex
import sys
from collections.abc import Callable
from contextlib import suppress

from edgek.api.document import Doc
from edgek.client import kinds, pods, targets
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.targets import Target

DEFAULT = "kubectl.kubernetes.io/default-container"  # an annotation
UNKNOWN_NAME = "unknownName"  # a Failure's fact: no other object or container has the name either
_BEFORE_OTHER_NAMES = ("-c", "--container", "--target", "-n", "--namespace")


def target(client: Client, namespace: str, *args: str) -> Target:
    """Parse one object, where a bare name means a pod. Raises Failure if that pod is missing."""
    if len(args) > 1 or "/" in args[0]:
        return targets.one(args)
    pod = Target(kinds.find("pods"), args[0])
    try:
        client.request("GET", pod.kind.path(namespace, pod.name))
    except Failure as failure:
        if failure.reason == "NotFound" and not failure.hint:
            failure.hint = _suggestion(client, namespace, pod.name)
            if not failure.hint:
                failure.facts[UNKNOWN_NAME] = pod.name
                failure.hint = pods.LIST_THEM if _has_projects(client) else ""
        raise
    return pod


def may_mean_project(client: Client, name: str) -> bool:
    """Return whether there are Compose projects, and none of their containers has the name."""
    from edgek.cli.plain import names

    with suppress(Failure):
        return not names.find(client, "", name) and bool(names.projects(client, ""))
    return False


def running(client: Client, namespace: str, word: str) -> str:
    """The name of the pod, or of the best running pod that the named object selects."""
    found = target(client, namespace, word)
    if found.kind.name == "Pod":
        return found.name
    live = [pod for pod in pods.of(client, namespace, found) if _runs(pod)]
    if not live:
        raise Failure(
            f"{found} has no running pod", f"find out why: edgek why {found.at(namespace)}"
        )
    return str(min(live, key=_rank)["metadata"]["name"])


def _runs(pod: Doc) -> bool:
    return bool((pod.get("status") or {}).get("phase") == "Running")


def _rank(pod: Doc) -> tuple[bool, bool]:
    """A sort key that prefers pods that are not terminating, and then pods that are ready."""
    conditions = pod["status"].get("conditions") or ()
    ready = any(c["type"] == "Ready" and c["status"] == "True" for c in conditions)
    return "deletionTimestamp" in pod["metadata"], not ready


def or_first[T](
    client: Client, namespace: str, pod: str, container: str, do: Callable[[str], T]
) -> T:
    """Call `do(container)`. If a name is needed, use the pod's default or first container."""
    try:
        return do(container)
    except Failure as refusal:
        if container or refusal.reason != "BadRequest":
            raise
        name = default_of_several(client, namespace, pod)
        if not name:
            raise
        return do(name)


def default_of_several(client: Client, namespace: str, pod: str) -> str:
    """Return the pod's default or first container, or "" if it has only one."""
    doc = client.get(kinds.find("pods").path(namespace, pod))
    names: list[str] = [c["name"] for c in (doc.get("spec") or {}).get("containers") or ()]
    if len(names) < 2:
        return ""
    default: str = (doc["metadata"].get("annotations") or {}).get(DEFAULT, "")
    if default in names:
        return default
    sys.stderr.write(f'Defaulted container "{names[0]}" out of: {", ".join(names)}\n')
    return names[0]


def _suggestion(client: Client, namespace: str, name: str) -> str:
    owners = [kind for kind in kinds.served() if kind.in_all and kind.name != "Pod"]
    for kind in sorted(owners, key=lambda kind: kind.name == "Service"):  # workloads first
        short = (*kind.short, kind.singular)[0]
        try:
            client.get(kind.path(namespace, name))
        except Failure:
            continue
        return f"there is a {kind.singular} {name}: {_retyped(name, f'{short}/{name}')}"
    return _as_container(client, name)


def _as_container(client: Client, name: str) -> str:
    """Return a hint for a name that may be meant as a container of a Compose project."""
    from edgek.cli.plain import names

    with suppress(Failure):
        if (it := names.find(client, "", name)) and (not it.service or it.service.containers):
            pod = f"-n {it.context.namespace} {it.container.pod_name}"
            return f"{name} is a container of the project {it.context.name}; its pod is `{pod}`"
    return ""


def _has_projects(client: Client) -> bool:
    from edgek.cli.plain import names

    with suppress(Failure):
        return bool(names.projects(client, ""))
    return False


def _retyped(name: str, instead: str) -> str:
    """The command line with the pod's name replaced, also in the `web:/srv` of cp."""
    args = ["edgek", *sys.argv[1:]]
    for at in range(2, len(args)):  # behind the verb
        head, colon, rest = args[at].partition(":")
        if head == name and args[at - 1] not in _BEFORE_OTHER_NAMES:
            args[at] = instead + colon + rest
            return shlex.join(args)
    return instead
