"""edgek answers as the real API server did in the recordings of `scripts/reference --api`."""

from __future__ import annotations

import re
import time
from contextlib import asynccontextmanager
from functools import partial

import pytest

from edgek.api.registry import KINDS
from edgek.controllers.networking import service
from edgek.controllers.runtime import task as runtime
from tests.reference import exchanges, scripts
from tests.reference.driver import FOLDER
from tests.support.serverkit import serving

CASES = [case for case in exchanges.OBJECTS if exchanges.recording(case).exists()]
MANUAL = FOLDER.parents[1] / "edgek" / "docs" / "kubernetes-clients.md"
_BAD_INPUT = r"(\w+ invalid|list bad \w+|JSON patch failing|patch of no type|replace misnamed)"
# The topics of the manual's table, and which lines of `differences` each of them explains.
INTENDED = {
    "Error texts": rf"\| ({_BAD_INPUT}|delete other uid) \| (message|details)|\| details: {{}} ->",
    "Unknown fields": r"unknown field \| head: '400 .* -> '422 ",
    "List items": r", item \d \| (apiVersion|kind): None ->",
    "Generation": r"generation: None -> \d|^(Pod|EndpointSlice) .* metadata.generation: \d -> 1",
    "Zero values": r"replicas: None -> 0|(scale \| spec|^Deployment .* status): {} ->|divisor: '0'",
    "Home": r"edgek.dev/home: None ->",
    "Dry run of a Service": r"^Service.* create, dry run \| spec.(clusterIP|ports.0.nodePort)",
    "Pod defaults": r"^Pod .* spec.(tolerations|priority|preemptionP).* -> None",
    "Service links": r"enableServiceLinks: \w+ -> False",
    "Job selector": r"^Job .*(controller-uid: .* -> None|selector.*job-name: None ->)",
    "Unreported fields": r"(daemonEndpoints|lastPhaseTransitionTime|template.generation).* -> None",
    "Claim updates": r"^PersistentVolumeClaim \| replace unchanged \| written: True -> False",
    "Deleting Namespaces": r"^Namespace \| (delete.*(collection|finalizers|Grace)|list at the)",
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


@pytest.mark.slow
async def test_edgek_answers_as_kubernetes_did():
    found = [line for case in (*CASES, *scripts.SPECIAL) for line in await differences(case)]
    assert [line for line in found if not explanation(line)] == []
    assert set(map(explanation, found)) == set(INTENDED)


def test_the_manual_has_one_line_for_each_intended_difference():
    text = MANUAL.read_text().partition("## Differences from Kubernetes")[2]
    assert re.findall(r"^\| (.+?) \|", text, re.M) == ["Topic", *INTENDED]


def test_every_kubernetes_kind_has_a_recording():
    add_ons = {"cert-manager.io", "gateway.networking.k8s.io", "metallb.io", "traefik.io"}
    official = {kind.name for kind in KINDS.kinds if kind.group not in {"edgek.dev", *add_ons}}
    assert official - set(CASES) == set(), "add an object, and run scripts/reference --api KIND"
    assert {file.stem for file in FOLDER.glob("api/*.txt")} == {
        *exchanges.OBJECTS,
        *scripts.SPECIAL,
    }


@pytest.mark.slow
async def test_what_was_read_can_be_created_again_and_written_back():
    async with allocating() as world:
        client = await world.client()
        for case in CASES:
            many = exchanges.collection(case)
            name = case.lower().replace(".", "-")
            read = (await client.ask("POST", many, exchanges.sample(case, name))).json()
            assert (
                await client.ask("PUT", f"{many}/{name}", read)
            ).json() == read  # Its version too.
            lenient = await client.ask("PUT", f"{many}/{name}?fieldValidation=Warn", read)
            assert (lenient.json(), "unknown" in str(lenient.headers)) == (read, False)
            if read["kind"] not in ("Service", "Job"):  # Their addresses and labels are unique.
                copy = {**read, "metadata": {"name": f"{name}-2"}}
                answer = await client.ask("POST", many, copy)
                assert answer.status == 201, answer.body
