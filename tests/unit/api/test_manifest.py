"""Manifests: every error with its place, and nothing but Invalid whatever the bytes.

fixtures/manifests/bad/X is read and its errors compared with X.errors beside it. After a change on
purpose: EDGEK_REWRITE=1 pytest tests/unit/api/test_manifest.py, then review the diff.
"""

from __future__ import annotations

import os
import subprocess
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.api import codec, manifest
from edgek.api.files import jsontext, yamltext
from edgek.api.files.documents import load_one
from edgek.api.manifest import load
from edgek.api.meta import ObjectKey
from edgek.errors import BadRequest, FieldError, Invalid
from tests.support.objects.apikit import JSON
from tests.support.paths import ROOT

FIXTURES = ROOT / "fixtures" / "manifests"
BAD = sorted(p for p in (FIXTURES / "bad").iterdir() if p.suffix in (".yaml", ".json"))


def errors_of(data: bytes | str, file: str = "f", **said: int) -> list[FieldError]:
    with pytest.raises(Invalid) as caught:
        load(data.encode() if isinstance(data, str) else data, file, **said)
    assert caught.value.errors
    return list(caught.value.errors)


def configmap(name: str = "a", data: str = "{}") -> str:
    return f"apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\ndata: {data}\n"


def data_of(text: str) -> dict[str, object]:
    (found,) = load(text.encode())
    return dict(found.doc["data"])


# --- whole files ----------------------------------------------------------------------------


@pytest.mark.parametrize("path", BAD, ids=lambda p: p.name)
def test_bad_manifests(path):
    with pytest.raises(Invalid) as caught:
        load(path.read_bytes(), path.name)
    found = "".join(f"{e}\n" for e in caught.value.errors)
    golden = path.with_name(f"{path.name}.errors")
    if os.environ.get("EDGEK_REWRITE"):
        golden.write_text(found)
    assert found == golden.read_text()


def test_a_good_manifest():
    found = load((FIXTURES / "good" / "web.yaml").read_bytes(), namespace="other")
    assert [m.key for m in found] == [
        ObjectKey("Namespace", "", "shop"),
        ObjectKey("ConfigMap", "shop", "web"),
        ObjectKey("Deployment", "shop", "web"),
        ObjectKey("Service", "other", "web"),
    ]
    _, config, deployment, service = found
    assert config.doc["data"] == {
        "on": "yes",
        "time": "12:30:45",
        "zip": "01234",
        "page": "<h1>shop</h1>\n",
    }
    spec = deployment.obj.spec
    assert spec.template.metadata.labels == {"app.kubernetes.io/name": "web", "tier": "front"}
    assert spec.template.spec.volumes[0].config_map.default_mode == 0o644
    assert spec.revision_history_limit == 10
    assert "revisionHistoryLimit" not in deployment.doc["spec"]  # a default is no statement
    assert "status" not in deployment.doc
    assert service.obj.spec.ports[0].target_port == "http"
    assert deployment.positions("spec.replicas") == (27, 3)
    assert deployment.positions("spec.template.spec.containers[0].image") == (41, 11)


def test_a_good_list():
    a, b = load((FIXTURES / "good" / "list.json").read_bytes())
    assert a.doc["data"] == {"face": "\U0001f600", "slash": "/"}
    assert a.doc["metadata"] == {"name": "a", "namespace": "default"}
    assert b.obj.data == {"k": "dg=="}
    assert b.positions("stringData.k") == (7, 83)


def test_a_manifest_goes_through_admission_as_it_is():
    from edgek.api.decoding.decode import admit

    for found in load((FIXTURES / "good" / "web.yaml").read_bytes()):
        admitted = admit(found.doc, create=True)
        whole = codec.unstructure(found.obj)
        whole.pop("status", None)
        assert admitted == whole


@pytest.mark.parametrize("data", [b"", b"\n", b"---\n---\n", b"# x\n", b"null", b"\xef\xbb\xbf"])
def test_nothing(data):
    assert load(data) == []


# --- YAML -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("on", "on"), ("yes", "yes"), ("n", "n"), ("Off", "Off"), ("1:30", "1:30"),
        ("010", "010"), ("08", "08"), ("1_000", "1_000"), ("2024-01-01", "2024-01-01"),
        ("0b1", "0b1"), (".inf", ".inf"), (".nan", ".nan"), ("=", "="), ("1e400", "1e400"),
        ("-", "-"), (".", "."), ("+", "+"), ("0x", "0x"), ("1.2.3", "1.2.3"), ("٣", "٣"),
        ("true", True), ("True", True), ("FALSE", False), ("tRue", "tRue"),
        ("~", None), ("null", None), ("Null", None), ("nUll", "nUll"),
        ("12", 12), ("-0", 0), ("+7", 7), ("0o17", 15), ("0x1F", 31), ("0", 0),
        ("1.5", 1.5), ("-.5", -0.5), ("1.", 1.0), ("1e3", 1000.0), ("0.5E-1", 0.05),
    ],
)  # fmt: skip
def test_plain_scalars(text, value):
    found = yamltext.plain(text)
    assert (type(found), found) == (type(value), value)


def test_scalars_with_quotes_and_tags():
    text = configmap(data="{a: '1', b: \"true\", c: !!str 1, 5: five, true: t}")
    assert data_of(text) == {
        "a": "1", "b": "true", "c": "1", "5": "five", "true": "t"
    }  # fmt: skip
    doc = load_one(b"{a: !!int '7', b: !!float 1.5, c: !!bool true, d: !!null '', e: !!map {}}")
    assert doc == {"a": 7, "b": 1.5, "c": True, "d": None, "e": {}}
    for bad in ("!!int x", "!!bool 1", "!!binary YQ==", "!local x", "!!seq {}", "!!timestamp x"):
        with pytest.raises(BadRequest, match="tag"):
            load_one(f"a: {bad}".encode())


def test_a_leading_zero_is_octal_only_in_a_file_mode():
    assert load_one(b"{mode: 0755, defaultMode: 0400, zip: 0400, m: {mode: '0755'}}") == {
        "mode": 0o755,
        "defaultMode": 0o400,
        "zip": "0400",
        "m": {"mode": "0755"},
    }


def test_merge_keys():
    text = b"a: &a {x: 1, y: 2}\nb: &b {y: 3, z: 4}\nc: {<<: *a, y: 0}\nd: {<<: [*a, *b], w: 5}\n"
    doc = load_one(text)
    assert doc["c"] == {"x": 1, "y": 0}
    assert doc["d"] == {"x": 1, "y": 2, "z": 4, "w": 5}
    with pytest.raises(BadRequest, match="mappings"):
        load_one(b"{<<: [1]}")
    assert load_one(b"{<<: text}") == {"<<": "text"}


def test_an_error_behind_an_alias_stands_where_it_was_written():
    text = "x: &x {a: 1}\n" + configmap(data="*x")
    (_, error) = errors_of(text)
    assert (error.path, error.line, error.column) == ("data.a", 1, 11)


def test_anchors_end_with_their_document():
    (error,) = errors_of(configmap(data="&x {}") + "---\n" + configmap("b", "*x"))
    assert "anchor" in error.message
    assert (error.line, error.column) == (9, 7)


# --- limits ---------------------------------------------------------------------------------


def test_size():
    fits = configmap().encode()
    assert load(fits, bytes_max=len(fits))
    (error,) = errors_of(fits, bytes_max=len(fits) - 1)
    assert "more than the limit" in error.message
    (error,) = errors_of(b"x" * (50 << 20))
    assert (error.line, error.column) == (1, 1)


@pytest.mark.parametrize("opening", ["[", "{a: ", '{"a":', "- "])
def test_depth(opening):
    assert any("deeper than 64" in e.message for e in errors_of(opening * 100_000))
    assert any("deeper than 64" in e.message for e in errors_of(opening * 65))
    assert not any("deeper" in e.message for e in errors_of(opening * 64))


def test_aliases(monkeypatch):
    monkeypatch.setattr(yamltext, "ALIASED_NODES_MAX", 6)
    assert load_one(b"{a: &a [1, 2], b: *a, c: *a}")["c"] == [1, 2]
    with pytest.raises(BadRequest, match="aliases repeat"):
        load_one(b"{a: &a [1, 2], b: *a, c: *a, d: *a}")


@pytest.mark.parametrize("separator", ["---\n", ""])
def test_documents(monkeypatch, separator):
    monkeypatch.setattr(yamltext, "DOCUMENTS_MAX", 2)
    monkeypatch.setattr(jsontext, "DOCUMENTS_MAX", 2)
    head = '{"apiVersion":"v1","kind":"Namespace","metadata":{"name":'
    docs = [f'{head}"n{n}"}}}}\n' for n in (1, 2, 3)]
    assert len(load(separator.join(docs[:2]).encode())) == 2
    (error,) = errors_of(separator.join(docs))
    assert error.message == "more than 2 documents"


def test_nodes(monkeypatch):
    monkeypatch.setattr(yamltext, "NODES_MAX", 8)
    monkeypatch.setattr(jsontext, "NODES_MAX", 8)
    assert load_one(b"a: [1, 2, 3, 4, 5, 6]") == load_one(b'{"a": [1, 2, 3, 4, 5, 6]}')
    for text in (b"a: [1, 2, 3, 4, 5, 6, 7]", b'{"a": [1, 2, 3, 4, 5, 6, 7]}'):
        with pytest.raises(BadRequest, match="more than 8 values"):
            load_one(text)


def test_objects(monkeypatch):
    monkeypatch.setattr(manifest, "OBJECTS_MAX", 2)
    text = "---\n".join(configmap(f"a{n}") for n in range(3))
    (error,) = errors_of(text)
    assert "more than 2 objects" in error.message


def test_errors(monkeypatch):
    monkeypatch.setattr(manifest, "ERRORS_MAX", 10)
    text = "---\n".join(configmap(f"A{n}") for n in range(100))
    assert len(errors_of(text)) == 11


# --- texts that are none --------------------------------------------------------------------


@pytest.mark.parametrize(
    ("data", "part", "place"),
    [
        (b"\x7fELF\x02\x01\x01\x00\x00", "binary data (the byte 0x7f)", (1, 1)),
        (b"a: b\nc: \x00\n", "binary data (the byte 0x00)", (2, 4)),
        (b"a: b\n\xff\xfe", "UTF-8 text, got the byte 0xff", (2, 1)),
        (b"\xff\xfea", "UTF-16", (1, 1)),
        ("a: b\nc: \0".encode("utf-16"), "binary data (the byte 0x00)", (2, 4)),
        (b"a: 'x", "expected YAML", (1, 6)),
        (b"a: b: c", "expected YAML", (1, 5)),
        (b"a:\n  \xc3\xa4: 1\nb:\n\tc: 1", "found a tab: indent with spaces", (4, 1)),
        (b"a: @b", "found '@': put text that begins with it in quotes", (1, 4)),
        (b"%FOO", "expected YAML", (1, 5)),
        (b"*x", "an undefined anchor", (1, 1)),
        (b'{"a": "\\ud800"}', "surrogate", (1, 7)),
        (b'{"a": 1,}', "a key in double quotes, got '}'", (1, 9)),
        (b'{"a": 01}', "',' or '}'", (1, 8)),
        (b'{"a": nul}', "a JSON value", (1, 7)),
        (b'{"a" 1}', "':', got '1'", (1, 6)),
        (b"[1 2]", "',' or ']'", (1, 4)),
    ],
)
def test_texts_that_cannot_be_read(data, part, place):
    error = errors_of(data, "f.json" if data[:1] in b"{[" else "f")[-1]
    assert part in error.message
    assert (error.line, error.column) == place


def test_utf_16_is_read_as_utf_8_is():
    text = configmap(data="{greeting: Grüße 👋}")
    assert load(text.encode("utf-16")) == load(text.encode())


def test_what_stands_before_a_broken_document_is_judged_too():
    assert [e.line for e in errors_of(configmap("A") + "---\na: [\n")] == [3, 7]


@given(st.binary(max_size=200))
def test_arbitrary_bytes(data):
    _only_invalid(data)


@given(st.text(alphabet=st.sampled_from("ab:-[]{},&*!|>'\"\\#%@` \n\t0~<?x"), max_size=60))
def test_arbitrary_yaml(text):
    _only_invalid(text.encode())


@given(st.text(alphabet=st.sampled_from('{}[]:,"\\u0d8e1-. \ntrfalsn'), max_size=60))
def test_arbitrary_json(text):
    _only_invalid(b"{" + text.encode())


@given(JSON)
def test_json_is_read_as_the_library_reads_it(value):
    import json

    text = json.dumps(value, allow_nan=False) if _finite(value) else "1"
    expected = json.loads(text)
    found = [doc for doc, _ in jsontext.read(text, [])]
    assert found == ([] if expected is None else [expected])


def _finite(value: object) -> bool:
    if isinstance(value, float):
        return value - value == 0
    if isinstance(value, list):
        return all(_finite(v) for v in value)
    return not isinstance(value, dict) or all(_finite(v) for v in value.values())


def _only_invalid(data: bytes) -> None:
    errors: tuple[FieldError, ...] = ()
    try:
        load(data, "f")
    except Invalid as invalid:
        errors = invalid.errors
    places = [(e.line, e.column) for e in errors]
    assert places == sorted(places)
    assert all(line > 0 and column > 0 for line, column in places)
    assert all(e.file == "f" and "\n" not in str(e) for e in errors)


def test_load_one():
    assert load_one(b"a: 1") == load_one(b"{a: 2, a: 1}") == {"a": 1}
    for bad in (b"", b"a: 1\n---\nb: 2", b"a: ["):
        with pytest.raises(BadRequest):
            load_one(bad)


def test_the_api_imports_nothing_that_does_io_and_yaml_only_for_yaml():
    code = (
        "import sys; from edgek.api.files import documents\n"
        "import edgek.api.decoding.decode, edgek.api.manifest\n"
        "import edgek.api.patch.merge, edgek.api.schema.openapi, edgek.api.selectors\n"
        "documents.load_one(b'[1]')\n"
        "print(sorted({'yaml', 'trio', 'socket', 'lmdb', 'podman', 'pyroute2'} & set(sys.modules)))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"


def test_the_namespace_of_an_object_that_has_none_is_dropped():
    (made,) = load(b"apiVersion: v1\nkind: Node\nmetadata: {name: a, namespace: shop}\n", "f")
    assert made.key == ObjectKey("Node", "", "a")
    assert "namespace" not in made.doc["metadata"]
