"""Asks for the move of volumes to another node, and follows it. The agents carry it out."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any
from urllib.parse import urlencode

from edgek.client.console import Console
from edgek.client.failure import Failure, escaped
from edgek.client.following import poll
from edgek.client.http import Client
from edgek.client.routes.volumes import BASE
from edgek.client.watching import Deadline

State = dict[str, Any]


def ask(
    client: Client,
    method: str,
    namespace: str,
    claims: Sequence[str],
    path: str = "move",
    **more: str,
) -> State:
    query = {"namespace": namespace, "claim": ",".join(claims), **more}
    text = urlencode({name: value for name, value in query.items() if value}, errors="replace")
    state: State = client.request(method, f"{BASE}/{path}?{text}").json()
    return state


def dropped_lines(client: Client, namespace: str, node: str, claim: str) -> Iterator[str]:
    """Name the metadata that a move from `node` would drop, if that node can and may tell."""
    query = urlencode({"namespace": namespace, "node": node, "claim": claim})
    with suppress(Failure):
        if skipped := client.get(f"/apis/edgek.dev/v1/data/unportable?{query}").get("skipped"):
            yield f"The move of {claim} drops {escaped(skipped)}."


def finish(
    client: Client, namespace: str, asked: State, deadline: Deadline, console: Console
) -> list[str]:
    """Follow a move to its end, and return its report. Raises Failure unless the volumes arrive."""
    state, target = follow(client, namespace, asked, deadline, console), asked["target"]
    if state["node"] != target:
        raise Failure(
            f"{', '.join(state['claims'])} did not move to node {target}: "
            f"{state['failure'] or 'the move was withdrawn'}",
            f"the data and the pods stay on node {state['node']}",
        )
    return [*report(state, f"moved to node {target}"), *map(escaped, state.get("notes", ()))]


def report(state: State, what: str) -> list[str]:
    return [f"persistentvolumeclaim/{name} {what}" for name in state["claims"]]


def follow(
    client: Client, namespace: str, state: State, deadline: Deadline, console: Console
) -> State:
    claims = state["claims"]
    hint = (
        f"the move goes on; see `edgek why pvc/{claims[0]} -n {namespace}`, or end it with "
        f"`edgek volume move --cancel {namespace}/{claims[0]}`"
    )
    try:
        read = partial(ask, client, "GET", namespace, claims)
        for now in poll(read, deadline, first=state):
            if not now["progress"]:
                console.progress(())
                return now
            console.progress([f"{', '.join(claims)}: {now['progress']}"])
    except KeyboardInterrupt:
        console.note(f"\n{hint}")
        raise
    raise Failure("timed out waiting for the move", hint, reason="Timeout")
