"""edgek answers as the real API server did in the recordings of `scripts/reference --api`."""

from __future__ import annotations

import re

from edgek.api.registry import KINDS
from tests.reference import exchanges, scripts
from tests.reference.driver import FOLDER
from tests.reference.recorded_api import CASES, INTENDED, allocating, differences, explanation

TABLE = FOLDER.parents[1] / "tests" / "reference" / "api-differences.md"


async def test_edgek_answers_as_kubernetes_did():
    found = [line for case in (*CASES, *scripts.SPECIAL) for line in await differences(case)]
    assert [line for line in found if not explanation(line)] == []
    assert set(map(explanation, found)) == set(INTENDED)


def test_the_table_has_one_line_for_each_intended_difference():
    text = TABLE.read_text()
    assert re.findall(r"^\| (.+?) \|", text, re.M) == ["Topic", *INTENDED]


def test_every_kubernetes_kind_has_a_recording():
    add_ons = {"cert-manager.io", "gateway.networking.k8s.io", "metallb.io", "traefik.io"}
    official = {kind.name for kind in KINDS.kinds if kind.group not in {"edgek.dev", *add_ons}}
    assert official - set(CASES) == set(), "add an object, and run scripts/reference --api KIND"
    assert {file.stem for file in FOLDER.glob("api/*.txt")} == {
        *exchanges.OBJECTS,
        *scripts.SPECIAL,
    }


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
