"""Replays the exchanges recorded with Kubernetes, and explains the intended differences."""

from __future__ import annotations

import re
import time
from contextlib import asynccontextmanager
from functools import partial

from edgek.controllers.networking import service
from edgek.controllers.runtime import task as runtime
from tests.reference import exchanges, scripts
from tests.support.server.serverkit import serving

CASES = [case for case in exchanges.OBJECTS if exchanges.recording(case).exists()]
_BAD_INPUT = r"(\w+ invalid|list bad \w+|JSON patch failing|patch of no type|replace misnamed)"
# The topics of the manual's table, and which lines of `differences` each of them explains.
INTENDED = {
    "Error texts": rf"\| ({_BAD_INPUT}|delete other uid) \| (message|details)|\| details: {{}} ->",
    "Unknown fields": r"unknown field \| head: '400 .* -> '422 ",
    "List items": r", item \d \| (apiVersion|kind): None ->",
    "Generation": r"generation: None -> \d|^(Pod|EndpointSlice) .* metadata.generation: \d -> 1",
    "Zero values": r"replicas: None -> 0|(scale \| spec|^Deployment .* status): {} ->|divisor: '0'",
    "Home": r"edgek.dev/home: None ->|^Job .*edgek.dev/order: None ->",
    "Dry run of a Service": r"^Service.* create, dry run \| spec.(clusterIP|ports.0.nodePort)",
    "Pod defaults": r"^Pod .* spec.(tolerations|priority|preemptionP).* -> None",
    "Service links": r"enableServiceLinks: \w+ -> False",
    "Job selector": r"^Job .*(controller-uid: .* -> None|selector.*job-name: None ->)",
    "Unreported fields": r"(daemonEndpoints|lastPhaseTransitionTime|template.generation).* -> None",
    "Claim updates": r"^PersistentVolumeClaim \| replace unchanged \| written: True -> False",
    "Deleting Namespaces": r"^Namespace \| (delete.*(collection|finalizers|Grace)|list at the"
    r"|.* metadata.finalizers.0: None -> 'kubernetes'$)",
    "Deleting a collection": r"delete collection, item 0 \| metadata.deletion\w+: None ->",
    "events.k8s.io": r"^Event-.*(deprecated\w+Timestamp: None|details.group|events.events.k8s.io)",
    "autoscaling/v1": r"-v1 \| \w+ status \| head: '200 OK' -> '405 ",
}


class Server:
    def __init__(self, world, client) -> None:
        self.world, self.client = world, client

    async def ask(self, method, path, body, headers):
        answer = await self.client.ask(method, path, body, headers=headers)
        self.body, self.warnings = answer.body, answer.headers.get("warning", "")
        return answer.status, answer.reason, answer.json()

    async def watch(self, path):
        client = await self.world.client()
        assert (await client.begin("GET", path)).status == 200
        return client.line


@asynccontextmanager
async def allocating(**options):
    """A server with only the controller that gives Services their addresses."""
    async with serving(**options) as world:
        controllers = [service.make(world.config)]
        await world.nursery.start(
            partial(runtime.run, controllers, world.cache, world.store, time.time)
        )
        yield world


async def differences(case: str) -> list[str]:
    """Lines such as 'Pod | get | spec.priority: 0 -> None', with Kubernetes' value first."""
    async with allocating() as world:
        played = await scripts.script(Server(world, await world.client()), case).play()
    recorded, found = exchanges.load(case), []
    for step in {**recorded, **played}:
        theirs, ours = recorded.get(step, {}), played.get(step, {})
        whole = any(theirs.get(key) != ours.get(key) for key in ("head", "items"))
        for path in ("head", "items") if whole else {**theirs, **ours}:
            if theirs.get(path) != ours.get(path):
                found.append(
                    f"{case} | {step} | {path}: {theirs.get(path)!r} -> {ours.get(path)!r}"
                )
    return found


def explanation(difference: str) -> str | None:
    return next((t for t, pattern in INTENDED.items() if re.search(pattern, difference)), None)
