"""Finds the pods that a verb acts on: `web` is a pod, and `deploy/web` the pods that it selects.

As in kubectl, a bare name always means a pod, because a program run in a guessed pod could not be
undone. If a workload or Service has that name instead, the error suggests the corrected command.
"""

from __future__ import annotations

import shlex
import sys
from urllib.parse import urlencode

from edgek.api.document import Doc
from edgek.client import kinds, targets
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.targets import Target
from edgek.util.selector_text import selector_text

_BEFORE_OTHER_NAMES = ("-c", "--container", "--target", "-n", "--namespace")


def target(client: Client, namespace: str, *args: str) -> Target:
    """Parse one object, where a bare name means a pod. Raises Failure if that pod is missing."""
    if len(args) > 1 or "/" in args[0]:
        return targets.one(args)
    pod = Target(kinds.find("pods"), args[0])
    try:
        client.request("GET", pod.kind.path(namespace, pod.name))
    except Failure as failure:
        if failure.reason == "NotFound":
            failure.hint = failure.hint or _suggestion(client, namespace, pod.name)
        raise
    return pod


def running(client: Client, namespace: str, word: str) -> str:
    """The name of the pod, or of the best running pod that the named object selects."""
    found = target(client, namespace, word)
    if found.kind.name == "Pod":
        return found.name
    pods = [pod for pod in of(client, namespace, found) if _runs(pod)]
    if not pods:
        raise Failure(
            f"{found} has no running pod", f"find out why: edgek why {found.at(namespace)}"
        )
    return str(min(pods, key=_rank)["metadata"]["name"])


def _runs(pod: Doc) -> bool:
    return bool((pod.get("status") or {}).get("phase") == "Running")


def _rank(pod: Doc) -> tuple[bool, bool]:
    """A sort key that prefers pods that are not terminating, and then pods that are ready."""
    conditions = pod["status"].get("conditions") or ()
    ready = any(c["type"] == "Ready" and c["status"] == "True" for c in conditions)
    return "deletionTimestamp" in pod["metadata"], not ready


def of(client: Client, namespace: str, owner: Target) -> list[Doc]:
    """All pods that an object's `spec.selector` selects. Raises Failure."""
    doc = client.get(owner.kind.path(namespace, owner.name))
    selector = selector_text(selector_of(doc))
    if not selector:
        hint = "name one of its Jobs: edgek get jobs" if owner.kind.name == "CronJob" else ""
        raise Failure(f"{owner} selects no pods", hint)
    return labelled(client, namespace, selector)


def labelled(client: Client, namespace: str, selector: str) -> list[Doc]:
    path = kinds.find("pods").path(namespace) + "?" + urlencode({"labelSelector": selector})
    items: list[Doc] = client.get(path)["items"]
    return items


def selector_of(doc: Doc) -> Doc:
    """An object's `spec.selector` as a LabelSelector. Some kinds have a plain map there."""
    selector: Doc = (doc.get("spec") or {}).get("selector") or {}
    plain = all(isinstance(value, str) for value in selector.values())
    return {"matchLabels": selector} if plain else selector


def pod_spec(doc: Doc) -> tuple[list[str], Doc]:
    """The spec of a pod or of a workload's pod template, and the keys that lead to it."""
    path, spec = ["spec"], doc.get("spec") or {}
    while key := next((key for key in ("template", "jobTemplate") if key in spec), None):
        path, spec = [*path, key, "spec"], spec[key].get("spec") or {}
    return path, spec


def _suggestion(client: Client, namespace: str, name: str) -> str:
    owners = [kind for kind in kinds.served() if kind.in_all and kind.name != "Pod"]
    for kind in sorted(owners, key=lambda kind: kind.name == "Service"):  # workloads first
        short = (*kind.short, kind.singular)[0]
        try:
            client.get(kind.path(namespace, name))
        except Failure:
            continue
        return f"there is a {kind.singular} {name}: {_retyped(name, f'{short}/{name}')}"
    return ""


def _retyped(name: str, instead: str) -> str:
    """The command line with the pod's name replaced, also in the `web:/srv` of cp."""
    args = ["edgek", *sys.argv[1:]]
    for at in range(2, len(args)):  # behind the verb
        head, colon, rest = args[at].partition(":")
        if head == name and args[at - 1] not in _BEFORE_OTHER_NAMES:
            args[at] = instead + colon + rest
            return shlex.join(args)
    return instead
