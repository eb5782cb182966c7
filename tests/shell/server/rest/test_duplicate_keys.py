"""Keys that are written twice, in the API, the manifests folder and `edgek validate`."""

import subprocess
import sys
from pathlib import Path

import pytest

from edgek.api.manifest import load
from edgek.errors import Invalid
from edgek.sources.filedrop.reading import read
from tests.support.server.serverkit import serving

URL = "/api/v1/namespaces/default/configmaps"
YAML = b"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata:\n  a: one\n  a: two\n"
JSON = (
    b'{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"},\n\n\n'
    b'"data": {\n  "a": "one",\n  "a": "two"}}'
)
WORDS = "key 'a' is written twice, first at 5:3"


@pytest.mark.parametrize(("media", "body"), [("yaml", YAML), ("json", JSON)], ids=("yaml", "json"))
@pytest.mark.parametrize("mode", ["", "Warn", "Ignore", "Strict"])
async def test_the_api_follows_field_validation(media, body, mode):
    async with serving() as world:
        client = await world.client()
        headers = {"content-type": f"application/{media}"}
        got = await client.ask("POST", f"{URL}?fieldValidation={mode}", body=body, headers=headers)
        if mode == "Strict":
            assert (got.status, f"6:3: {WORDS}" in got.json()["message"]) == (400, True)
            assert (await client.ask("GET", f"{URL}/c")).status == 404
        else:
            assert got.json()["data"] == {"a": "two"}
            assert (WORDS in got.headers.get("warning", "")) == (mode != "Ignore")


def test_the_manifests_folder_takes_the_last_value_and_warns(tmp_path, caplog):
    (tmp_path / "c.yaml").write_bytes(YAML)
    (found,) = read(tmp_path, "c.yaml", 1000, None, 0.0).manifests
    assert found.doc["data"] == {"a": "two"}
    assert f"c.yaml:6:3: {WORDS}" in caplog.text


def test_two_objects_without_a_separator_stay_an_error():
    with pytest.raises(Invalid) as raised:
        load(YAML + YAML, warnings=[])
    assert "---" in raised.value.errors[0].hint


@pytest.mark.parametrize(("flags", "code"), [((), 0), (("--strict",), 1)])
def test_validate(flags, code):
    argv = [Path(sys.executable).with_name("edgek"), "validate", *flags, "-"]
    done = subprocess.run(argv, input=YAML, capture_output=True)
    assert (done.returncode, f"<stdin>:6:3: {WORDS}" in done.stderr.decode()) == (code, True)
