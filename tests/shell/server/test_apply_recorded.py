"""Server-side apply answers as a real kube-apiserver did
(`tests.support.server.apply_sequences`)."""

import json
from typing import get_origin

import pytest

from edgek.api.machinery import fields
from edgek.api.patch import fieldsets
from edgek.api.registry import KINDS
from tests.support.server.apply_sequences import RECORDING, SEQUENCES, requests_of, summary
from tests.support.server.serverkit import serving

RECORDED = json.loads(RECORDING.read_text())


@pytest.mark.parametrize("name", SEQUENCES)
async def test_a_sequence_has_the_results_of_kubernetes(name):
    found = []
    async with serving() as world:
        client = await world.client()
        for (step, _), request in zip(SEQUENCES[name], requests_of(name), strict=True):
            path, target, media, body = request
            before = (await client.ask("GET", path)).json()
            answer = await client.ask("PATCH", target, body=body, headers={"content-type": media})
            after = (await client.ask("GET", path)).json()
            found.append(summary(step, answer.status, answer.json(), before, after))
    for number, (ours, theirs) in enumerate(zip(found, RECORDED[name], strict=True)):
        assert ours == theirs, f"step {number}"


def test_lists_and_mappings_divide_as_in_kubernetes():
    ours, seen = {}, set()
    waiting = [kind.cls for kind in KINDS.by_name.values() if "edgek" not in kind.group]
    while waiting:
        cls = waiting.pop()
        seen.add(cls)
        for field in fields.table(cls):
            if field.wire == "status":
                continue
            rule = fieldsets._rule(field)
            is_list = get_origin(field.type) is tuple
            mark = "atomic" if rule.atomic and not is_list else None
            ours[f"{cls.__name__}.{field.wire}"] = mark if rule.keys is None else sorted(rule.keys)
            divides = rule.keys is not None if is_list else True
            if rule.cls and divides and not rule.atomic and rule.cls not in seen:
                waiting.append(rule.cls)
    theirs = {name: RECORDED["marks"].get(name) for name in ours}
    assert {name: (ours[name], theirs[name]) for name in ours if ours[name] != theirs[name]} == {}
