"""Patches: the laws of RFC 7386 and RFC 6902, and Kubernetes' strategic merge by example."""

from __future__ import annotations

import copy
import re
import traceback
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.patch import jsonpatch
from edgek.api.patch.merge import DEPTH_MAX, json_merge, json_patch, strategic_merge
from edgek.errors import BadRequest, Invalid

PLAIN = st.recursive(
    st.booleans() | st.integers(-9, 9) | st.text("ab~/$", max_size=3),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text("ab~/", max_size=2), inner),
    max_leaves=8,
)
DOCS = st.dictionaries(st.text("abc~/", max_size=2), PLAIN, max_size=4)


def nested(depth: int) -> dict[str, Any]:
    doc: dict[str, Any] = {}
    for _ in range(depth):
        doc = {"a": doc}
    return doc


# --- RFC 7386 -------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("doc", "patch", "result"),
    [  # the table of RFC 7386, appendix A
        ({"a": "b"}, {"a": "c"}, {"a": "c"}),
        ({"a": "b"}, {"b": "c"}, {"a": "b", "b": "c"}),
        ({"a": "b"}, {"a": None}, {}),
        ({"a": "b", "b": "c"}, {"a": None}, {"b": "c"}),
        ({"a": ["b"]}, {"a": "c"}, {"a": "c"}),
        ({"a": "c"}, {"a": ["b"]}, {"a": ["b"]}),
        ({"a": {"b": "c"}}, {"a": {"b": "d", "c": None}}, {"a": {"b": "d"}}),
        ({"a": [{"b": "c"}]}, {"a": [1]}, {"a": [1]}),
        (["a", "b"], ["c", "d"], ["c", "d"]),
        ({"a": "b"}, ["c"], ["c"]),
        ({"a": "foo"}, None, None),
        ({"a": "foo"}, "bar", "bar"),
        ({"e": None}, {"a": 1}, {"e": None, "a": 1}),
        ([1, 2], {"a": "b", "c": None}, {"a": "b"}),
        ({}, {"a": {"bb": {"ccc": None}}}, {"a": {"bb": {}}}),
    ],
)
def test_json_merge(doc, patch, result):
    assert json_merge(doc, patch) == result


@given(DOCS, DOCS)
def test_laws_of_json_merge(doc, patch):
    before = copy.deepcopy(doc)
    once = json_merge(doc, patch)
    assert json_merge(once, patch) == once
    assert json_merge(doc, {}) == doc == before
    assert json_merge(doc, dict.fromkeys(doc)) == {}


def test_patches_are_bounded_in_depth():
    assert json_merge({}, nested(DEPTH_MAX)) == nested(DEPTH_MAX)
    for merge in (json_merge, lambda d, p: strategic_merge(d, p, "Pod")):
        with pytest.raises(BadRequest, match="deeper"):
            merge({}, nested(1000))
    with pytest.raises(BadRequest, match="deeper"):
        strategic_merge({}, {"a": [nested(1000)]}, "Pod")


# --- RFC 6902 -------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("doc", "operations", "result"),
    [
        ({"a": 1}, [{"op": "add", "path": "/b", "value": 2}], {"a": 1, "b": 2}),
        ({"a": [1, 2]}, [{"op": "add", "path": "/a/1", "value": 9}], {"a": [1, 9, 2]}),
        ({"a": [1]}, [{"op": "add", "path": "/a/-", "value": [2]}], {"a": [1, [2]]}),
        ({"a": 1, "b": 2}, [{"op": "remove", "path": "/b"}], {"a": 1}),
        ({"a": [1, 2, 3]}, [{"op": "remove", "path": "/a/1"}], {"a": [1, 3]}),
        ({"a": 1}, [{"op": "replace", "path": "/a", "value": None}], {"a": None}),
        ({"a": [1, 2]}, [{"op": "replace", "path": "/a/0", "value": 5}], {"a": [5, 2]}),
        ({"a": {"b": 1}}, [{"op": "move", "from": "/a/b", "path": "/c"}], {"a": {}, "c": 1}),
        ({"a": [1, 2, 3]}, [{"op": "move", "from": "/a/0", "path": "/a/2"}], {"a": [2, 3, 1]}),
        ({"a": 1}, [{"op": "move", "from": "/a", "path": "/a"}], {"a": 1}),
        ({"a": {"b": 1}}, [{"op": "copy", "from": "/a", "path": "/c"}],
         {"a": {"b": 1}, "c": {"b": 1}}),
        ({"a": 1}, [{"op": "test", "path": "/a", "value": 1}], {"a": 1}),
        ({"a/b": 1, "m~n": 2}, [{"op": "remove", "path": "/a~1b"},
                                {"op": "test", "path": "/m~0n", "value": 2}], {"m~n": 2}),
        ({"a": 1}, [{"op": "replace", "path": "", "value": {"b": 1}}], {"b": 1}),
        ({"a": 1}, [{"op": "test", "path": "", "value": {"a": 1}}], {"a": 1}),
        ({"": 1}, [{"op": "remove", "path": "/"}], {}),
        ({"a": 1}, [{"op": "add", "path": "/b", "value": 1, "xyz": 5}], {"a": 1, "b": 1}),
    ],
)  # fmt: skip
def test_json_patch(doc, operations, result):
    before = copy.deepcopy(doc)
    assert json_patch(doc, operations) == result
    assert doc == before


@pytest.mark.parametrize(
    "operation",
    [
        {"op": "remove", "path": "/b"},
        {"op": "replace", "path": "/b", "value": 1},
        {"op": "test", "path": "/a", "value": "1"},
        {"op": "test", "path": "/a", "value": True},
        {"op": "add", "path": "/x/y", "value": 1},
        {"op": "add", "path": "/a/y", "value": 1},
        {"op": "add", "path": "/l/3", "value": 1},
        {"op": "add", "path": "/l/01", "value": 1},
        {"op": "add", "path": "/l/-1", "value": 1},
        {"op": "remove", "path": "/l/-"},
        {"op": "remove", "path": "/l/99999999999999999999"},
        {"op": "copy", "from": "/x", "path": "/y"},
        {"op": "copy", "from": "/l/-", "path": "/y"},
        {"op": "move", "from": "/l/-", "path": "/y"},
    ],
)
def test_operations_that_cannot_be_done(operation):
    with pytest.raises(Invalid, match="operation 0"):
        json_patch({"a": 1, "l": [1, 2]}, [operation])


@pytest.mark.parametrize(
    "operations",
    [
        {}, "x", [5], [{}], [{"op": "add", "path": "/a"}], [{"op": "copy", "path": "/a"}],
        [{"op": "inc", "path": "/a"}], [{"op": "remove"}], [{"op": "remove", "path": "a"}],
        [{"op": ["add"], "path": "/a"}], [{"op": "move", "from": "", "path": "/a"}],
        [{"op": "move", "from": 5, "path": "/a"}],
    ],
)  # fmt: skip
def test_what_is_no_json_patch(operations):
    with pytest.raises(BadRequest):
        json_patch({"a": 1}, operations)


@pytest.mark.parametrize("op", ["add", "remove", "replace", "move", "copy", "test"])
@pytest.mark.parametrize("path", ["/data/no/such", "/data/key/0/0", "/list/-/0", "/list/9"])
def test_a_failed_operation_quotes_no_value(op, path):
    doc = {"data": {"key": "stored"}, "list": ["stored"]}
    operations = [{"op": op, "path": path, "from": path, "value": "given"}]
    with pytest.raises(Invalid) as caught:
        json_patch(doc, operations)
    assert not re.search("stored|given", "".join(traceback.format_exception(caught.value)))


def test_a_failed_test_quotes_no_value():
    with pytest.raises(Invalid) as caught:
        json_patch({"a": "stored"}, [{"op": "test", "path": "/a", "value": "given"}])
    assert not re.search("stored|given", f"{caught.value} {caught.value.errors}")


def test_json_patches_are_bounded(monkeypatch):
    test = {"op": "test", "path": "/a", "value": 1}
    assert json_patch({"a": 1}, [test] * jsonpatch.OPERATIONS_MAX) == {"a": 1}
    with pytest.raises(BadRequest, match="more than"):
        json_patch({"a": 1}, [test] * (jsonpatch.OPERATIONS_MAX + 1))
    double = {"op": "copy", "from": "", "path": "/a"}
    with pytest.raises(BadRequest, match=r"copies more than|ecursion"):
        json_patch({"a": 1, "b": "x" * 1000}, [double] * 1000)
    with pytest.raises(BadRequest, match="deeper"):
        json_patch({}, [{"op": "add", "path": "/a", "value": nested(900)},
                        {"op": "test", "path": "/a", "value": nested(900)}])  # fmt: skip


def test_a_test_looks_at_no_more_than_it_says():
    """Each of these once wrote out the whole document: a minute for one request."""
    large = {"data": {f"k{n}": "x" * 100 for n in range(10_000)}}
    test = {"op": "test", "path": "", "value": {"data": {}}}
    with pytest.raises(Invalid, match="operation 9999"):
        json_patch(large, [{"op": "test", "path": "/data/k1", "value": "x" * 100}] * 9999 + [test])
    assert json_patch({"a": 1.0}, [{"op": "test", "path": "/a", "value": 1}]) == {"a": 1.0}


@given(DOCS, DOCS)
def test_a_json_patch_can_turn_any_document_into_any_other(doc, other):
    def pointer(key: str) -> str:
        return "/" + key.replace("~", "~0").replace("/", "~1")

    operations = [{"op": "remove", "path": pointer(k)} for k in doc]
    operations += [{"op": "add", "path": pointer(k), "value": v} for k, v in other.items()]
    operations.append({"op": "test", "path": "", "value": other})
    assert json_patch(doc, operations) == other


# --- strategic ------------------------------------------------------------------------------


def pod(*containers: dict[str, Any], **meta: Any) -> dict[str, Any]:
    return {"metadata": {"name": "p", **meta}, "spec": {"containers": list(containers)}}


A, B, C = ({"name": n, "image": f"{n}:1"} for n in "abc")


def merged(doc: dict[str, Any], spec: dict[str, Any], kind: str = "Pod") -> Any:
    before = copy.deepcopy(doc)
    out = strategic_merge(doc, {"spec": spec}, kind)
    assert doc == before
    return out["spec"]


def test_lists_merge_by_their_key():
    spec = merged(pod(A, B), {"containers": [{"name": "b", "image": "b:2"}, C]})
    assert spec["containers"] == [A, {"name": "b", "image": "b:2"}, C]
    spec = merged(pod(A, B), {"containers": [{"name": "a", "$patch": "delete"}]})
    assert spec["containers"] == [B]
    spec = merged(pod(A, B), {"containers": [C, {"$patch": "replace"}]})
    assert spec["containers"] == [C]
    spec = merged(pod(A, B), {"containers": [{"name": "a", "image": None, "tty": True}]})
    assert spec["containers"][0] == {"name": "a", "tty": True}
    spec = merged(pod(A, B), {"containers": [{"name": "a", "$patch": "replace", "image": "x"}]})
    assert spec["containers"] == []  # a replace among entries replaces the whole list


def test_many_entries_merge_in_linear_time():
    """Looked for one by one they would take minutes, and with them everybody else."""
    many = [{"name": f"c{n}", "image": "x"} for n in range(20_000)]
    spec = merged(pod(*many), {"containers": [{"name": c["name"], "tty": True} for c in many]})
    assert spec["containers"] == [{**c, "tty": True} for c in many]
    gone = [{"name": c["name"], "$patch": "delete"} for c in many]
    assert merged(pod(*many), {"containers": [*gone, A, A]})["containers"] == [A]
    names = [f"example.com/{n}" for n in range(20_000)]
    for patch in ({"finalizers": names}, {"$deleteFromPrimitiveList/finalizers": names[:-1]}):
        left = strategic_merge(pod(A, finalizers=names), {"metadata": patch}, "Pod")
        assert left["metadata"]["finalizers"] in (names, names[-1:])


def test_lists_inside_of_lists():
    one = {**A, "env": [{"name": "X", "value": "1"}, {"name": "Y", "value": "2"}],
           "ports": [{"containerPort": 80}], "command": ["a", "b"]}  # fmt: skip
    spec = merged(
        pod(one),
        {"containers": [{
            "name": "a", "env": [{"name": "Y", "value": "3"}, {"name": "Z", "value": "4"}],
            "ports": [{"containerPort": 80, "name": "http"}, {"containerPort": 81}],
            "volumeMounts": [{"mountPath": "/x", "name": "v"}], "command": ["c"],
        }]},
    )  # fmt: skip
    c = spec["containers"][0]
    assert [e["value"] for e in c["env"]] == ["1", "3", "4"]
    assert c["ports"] == [{"containerPort": 80, "name": "http"}, {"containerPort": 81}]
    assert c["command"] == ["c"]  # atomic
    assert c["volumeMounts"] == [{"mountPath": "/x", "name": "v"}]


def test_one_port_number_for_two_protocols():
    ports = [{"port": 53, "protocol": "UDP", "name": "u"}, {"port": 53, "name": "t"}]
    patch = {"ports": [{"port": 53, "protocol": "TCP", "targetPort": 5353}]}
    spec = merged({"spec": {"ports": ports}}, patch, "Service")
    assert spec["ports"] == [
        ports[0],
        {"port": 53, "protocol": "TCP", "name": "t", "targetPort": 5353},
    ]


def test_sets_of_plain_values():
    doc = pod(A, finalizers=["a", "b"])
    patch: dict[str, Any] = {"metadata": {"finalizers": ["b", "c"]}}
    assert strategic_merge(doc, patch, "Pod")["metadata"]["finalizers"] == ["a", "b", "c"]
    patch = {"metadata": {"$deleteFromPrimitiveList/finalizers": ["a"], "finalizers": ["c"]}}
    assert strategic_merge(doc, patch, "Pod")["metadata"]["finalizers"] == ["b", "c"]
    patch = {"metadata": {"$setElementOrder/finalizers": ["b", "a"]}}
    assert strategic_merge(doc, patch, "Pod")["metadata"]["finalizers"] == ["b", "a"]


def test_order():
    order = [{"name": "c"}, {"name": "a"}]
    spec = merged(pod(A, B), {"$setElementOrder/containers": order, "containers": [C]})
    assert [c["name"] for c in spec["containers"]] == ["c", "a", "b"]
    assert "$setElementOrder/containers" not in spec


def test_mappings_with_directives():
    doc = {"spec": {"strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}}}}
    retained = {"strategy": {"$retainKeys": ["type"], "type": "Recreate"}}
    assert merged(doc, retained, "Deployment") == {"strategy": {"type": "Recreate"}}
    replaced = {"strategy": {"$patch": "replace", "type": "Recreate", "x": None}}
    assert merged(doc, replaced, "Deployment") == {"strategy": {"type": "Recreate"}}
    assert merged(doc, {"strategy": {"$patch": "delete"}}, "Deployment") == {}
    assert merged(doc, {"strategy": None}, "Deployment") == {}


def test_what_kubectl_edit_takes_for_granted():
    """It makes its patch from its own types, whatever our OpenAPI says."""
    one, two = ({"topologyKey": key, "maxSkew": 1} for key in ("host", "zone"))
    doc = {"spec": {"topologySpreadConstraints": [one]}}
    spec = merged(doc, {"topologySpreadConstraints": [two]})
    assert spec["topologySpreadConstraints"] == [one, two]
    doc = {"spec": {"selector": {"matchLabels": {"app": "web", "tier": "front"}}}}
    selector = {"selector": {"matchLabels": {"app": "web"}}}
    assert merged(doc, selector, "PodDisruptionBudget") == selector


def test_nulls_do_not_enter_with_what_is_new():
    spec = merged(
        {"spec": {}}, {"nodeSelector": {"a": None, "b": "c"}, "tolerations": [{"k": None}]}
    )
    assert spec == {"nodeSelector": {"b": "c"}, "tolerations": [{}]}


def test_conditions_merge_by_type():
    doc = {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}
    patch = {"status": {"conditions": [{"type": "Ready", "status": "True"}, {"type": "X"}]}}
    assert strategic_merge(doc, patch, "Pod")["status"]["conditions"] == [
        {"type": "Ready", "status": "True"},
        {"type": "X"},
    ]


@pytest.mark.parametrize(
    "patch",
    [
        {"spec": {"containers": [{"image": "x"}]}},
        {"spec": {"containers": ["x"]}},
        {"spec": {"$patch": "explode"}},
        {"spec": {"$retainKeys": "type"}},
        {"metadata": {"$deleteFromPrimitiveList/finalizers": "a"}},
        {"spec": {"$setElementOrder/containers": 5}},
        [],
    ],
)
def test_patches_that_make_no_sense(patch):
    with pytest.raises(BadRequest, match="read patch"):
        strategic_merge(pod(A), patch, "Pod")


@given(PLAIN | DOCS, st.sampled_from(["Pod", "Service", "Deployment", "Nothing"]))
def test_any_patch_is_merged_or_refused(patch, kind):
    doc = pod(A, finalizers=["x"])
    for whole in ({"spec": patch}, {"spec": {"containers": patch, "ports": patch}},
                  {"metadata": {"finalizers": patch, "ownerReferences": patch}}):  # fmt: skip
        try:
            once = strategic_merge(doc, whole, kind)
        except BadRequest:
            continue
        assert strategic_merge(once, whole, kind) == once


def test_openapi_tells_the_merge_keys():
    from edgek.api.registry import KINDS
    from edgek.api.schema.openapi import openapi

    schemas: dict[str, Any] = {}
    for group, version in {(k.group, k.version) for k in KINDS.kinds}:
        document = openapi(group, version)
        schemas |= document["components"]["schemas"]
        for path, operations in document["paths"].items():
            assert path.startswith(f"/apis/{group}/" if group else "/api/")
            if path.endswith("{name}"):
                names = {p["name"] for p in operations["patch"]["parameters"]}
                assert "fieldValidation" in names
    kinds = {
        g["kind"] for s in schemas.values() for g in s.get("x-kubernetes-group-version-kind", ())
    }
    assert kinds == set(KINDS.by_name)
    containers = schemas["io.k8s.api.core.v1.PodSpec"]["properties"]["containers"]
    assert containers["x-kubernetes-patch-merge-key"] == "name"
    _refs_resolve(schemas, schemas, "#/components/schemas/")


def _refs_resolve(value: Any, schemas: dict[str, Any], prefix: str) -> None:
    if isinstance(value, dict):
        if "$ref" in value and isinstance(value["$ref"], str):
            assert value["$ref"].removeprefix(prefix) in schemas
        for inner in value.values():
            _refs_resolve(inner, schemas, prefix)
    elif isinstance(value, list):
        for inner in value:
            _refs_resolve(inner, schemas, prefix)
