"""The question before a deletion that discards results which have not arrived in their claim."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from edgek.api.document import Doc
from edgek.api.meta import ObjectKey
from edgek.client import kinds
from edgek.client.console import Choice, Console, Question, decide
from edgek.client.failure import tolerating
from edgek.client.http import Client
from edgek.controllers.nodes.draining import listed, pod_name


def confirm_loss(
    client: Client,
    console: Console,
    deleted: Sequence[ObjectKey],
    command: Callable[[Sequence[Doc]], str],
    *,
    yes: bool = False,
    dry_run: bool,
) -> None:
    """Raises Undecided if these objects would take such results along, unless a person agrees.

    `command` gets the pods that have them, and returns the line that deletes without asking."""
    namespaces = {key.name for key in deleted if key.kind == "Namespace"}
    claims = {(key.namespace, key.name) for key in deleted if key.kind == "PersistentVolumeClaim"}
    losing = [
        pod
        for namespace in sorted(namespaces | {namespace for namespace, _ in claims})
        for pod in _senders(client, namespace)
        if namespace in namespaces or (namespace, pod["spec"]["results"]["claimName"]) in claims
    ]
    if not losing:
        return
    names = listed([pod_name(pod) for pod in losing])
    fact = f"the results and logs of these pods have not arrived in their volume: {names}"
    discard = Choice("d", "delete it and discard them", command(losing))
    otherwise = "wait until those pods have ended, or first delete their Jobs and wait for that"
    decide(console, Question([fact], [discard], otherwise), yes=yes, dry_run=dry_run)


def _senders(client: Client, namespace: str) -> Iterator[Doc]:
    """Yield the pods that have begun, and whose results have not arrived."""
    with tolerating("Forbidden"):
        for pod in client.get(kinds.find("pods").path(namespace))["items"]:
            if pod["spec"].get("results") and (pod.get("status") or {}).get("phase") == "Running":
                yield pod
