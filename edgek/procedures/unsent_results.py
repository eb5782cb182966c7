"""The question before a deletion that discards results which have not arrived in their claim."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from edgek.api.document import Doc
from edgek.client import caller, kinds
from edgek.client.console import Choice, Console, Question, decide
from edgek.client.failure import tolerating
from edgek.client.http import Client
from edgek.controllers.nodes.draining import listed, pod_name
from edgek.procedures.manifests.selection import Chosen


def confirm_loss(
    client: Client, console: Console, deleted: Sequence[Chosen], *, dry_run: bool
) -> None:
    """Raises Undecided if these objects would take such results along, unless a person agrees."""
    namespaces = {it.name for it, _ in deleted if it.kind.name == "Namespace"}
    claims = {(at, it.name) for it, at in deleted if it.kind.name == "PersistentVolumeClaim"}
    losing = [
        pod_name(pod)
        for namespace in sorted(namespaces | {namespace for namespace, _ in claims})
        for pod in _senders(client, namespace)
        if namespace in namespaces or (namespace, pod["spec"]["results"]["claimName"]) in claims
    ]
    if not losing:
        return
    fact = f"the results and logs of these pods have not arrived in their volume: {listed(losing)}"
    discard = Choice("d", "delete it and discard them", caller.current.again("--force"))
    otherwise = "wait until those pods have ended, or first delete their Jobs and wait for that"
    decide(console, Question([fact], [discard], otherwise), yes=False, dry_run=dry_run)


def _senders(client: Client, namespace: str) -> Iterator[Doc]:
    """Yield the pods that have begun, and whose results have not arrived."""
    with tolerating("Forbidden"):
        for pod in client.get(kinds.find("pods").path(namespace))["items"]:
            if pod["spec"].get("results") and (pod.get("status") or {}).get("phase") == "Running":
                yield pod
