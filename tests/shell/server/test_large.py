"""Bodies of very many values: refused before they are read, or worked on beside the loop."""

from __future__ import annotations

import threading

import orjson
import pytest
import trio

from edgek.api.decoding import decode
from edgek.api.files import documents
from edgek.api.machinery.places import NODES_MAX
from edgek.util.limits import VALUES_MAX
from edgek.util.tasks.timeslice import BRIEF_VALUES_MAX
from tests.support.server.serverkit import serving

MAPS = "/api/v1/namespaces/default/configmaps"
APPLY = "/apis/edgek.dev/v1/apply"
YAML = {"content-type": "application/yaml"}


def config_map(name="x", keys=1):
    data = {f"k{n}": "v" for n in range(keys)}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}


@pytest.mark.parametrize(
    ("method", "target", "body", "headers"),
    [
        ("POST", MAPS, b'{"data":[' + b"0," * VALUES_MAX + b"0]}", {}),
        ("PATCH", f"{MAPS}/x", b"[" + b"{}," * VALUES_MAX + b"{}]",
         {"content-type": "application/json-patch+json"}),
        ("POST", APPLY, b'{"items":[' + b"0," * NODES_MAX + b"0]}", {}),
        ("POST", MAPS, b"[" * 100 + b"]" * 100, {}),
    ],
)  # fmt: skip
async def test_a_body_of_too_many_values_is_refused_unread(method, target, body, headers):
    async with serving() as world:
        client = await world.client()
        await client.ask("POST", MAPS, config_map())
        answer = await client.ask(method, target, body=body, headers=headers)
        assert answer.status == 413
        assert any(word in answer.json()["message"] for word in ("more than", "deeper than"))


async def test_an_apply_of_ten_thousand_objects_passes_and_errors_end_somewhere():
    async with serving() as world:
        client = await world.client()
        many = [config_map(f"c{n}", keys=5) for n in range(10_000)]
        answer = await client.ask("POST", APPLY, {"items": many, "dryRun": True})
        assert len(answer.json()["items"]) == 10_000
        body = b'{"items":[' + b"0," * 400_000 + b"0]}"
        answer = await client.ask("POST", APPLY, body=body)
        assert (answer.status, "1000 errors" in answer.json()["message"]) == (422, True)


@pytest.mark.parametrize("how", ["create", "patch", "yaml"])
async def test_others_are_answered_while_a_large_object_is_checked(monkeypatch, how):
    """The work waits for the other's answer: on the loop, it would wait for ever."""
    begun, answered = threading.Event(), threading.Event()
    place, name = {"create": (decode, "admit"), "patch": (decode, "admit"),
                   "yaml": (documents, "load_one")}[how]  # fmt: skip
    real = getattr(place, name)

    def patient(*args, **said):
        begun.set()
        assert answered.wait(30)
        return real(*args, **said)

    async with serving() as world:
        client, other = await world.client(), await world.client()
        large = config_map(keys=BRIEF_VALUES_MAX)
        ask = (client.ask, "POST", MAPS, large)
        if how == "patch":
            await client.ask("POST", MAPS, large)
            ask = (client.ask, "PATCH", f"{MAPS}/x", {"data": {"k0": "w"}})
        monkeypatch.setattr(place, name, patient)

        async def change():
            if how == "yaml":
                body = b"# no JSON\n" + orjson.dumps(large)
                answer = await client.ask("POST", MAPS, body=body, headers=YAML)
            else:
                answer = await ask[0](*ask[1:])
            assert answer.status in (200, 201), answer.body

        async with trio.open_nursery() as nursery:
            nursery.start_soon(change)
            assert await trio.to_thread.run_sync(begun.wait, 30)
            assert (await other.ask("GET", "/api/v1/namespaces/default")).status == 200
            answered.set()
