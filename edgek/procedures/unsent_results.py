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
    discard = Choice("d", "go on and discard them", command(losing))
    otherwise = "wait until those pods have ended, or first delete their Jobs and wait for that"
    decide(console, Question([fact], [discard], otherwise), yes=yes, dry_run=dry_run)


def _senders(client: Client, namespace: str) -> Iterator[Doc]:
    """Yield the pods whose hosts may have results that have not arrived.

    A placed pod counts even while it is Pending here: its host may have run it and gone off."""
    with tolerating("Forbidden"):
        for doc in client.get(kinds.find("pods").path(namespace))["items"]:
            if doc["spec"].get("results") and _has_unsent(doc):
                yield doc


def _has_unsent(doc: Doc) -> bool:
    # Loading the kinds would slow down every other deletion.
    from edgek.api import results
    from edgek.api.codec import structure_lenient
    from edgek.api.kinds.pod import Pod

    pod = structure_lenient({"apiVersion": "v1", "kind": "Pod"} | doc)
    return isinstance(pod, Pod) and results.has_unsent(pod)
