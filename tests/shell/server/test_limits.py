"""Limits count expanded input, and hold at every entrance."""

import json

import pytest
import yaml

from edgek.api.files.documents import load_one
from edgek.api.manifest import load
from edgek.api.meta import ObjectKey
from edgek.client.failure import Failure
from edgek.cluster.store.api import Create
from edgek.errors import BadRequest, Invalid
from edgek.procedures.manifests import files as manifests
from edgek.util import limits as extent
from tests.support.readers import reader_of
from tests.support.server.serverkit import serving

SETS = "/apis/apps/v1/namespaces/default/deployments"
WEB = f"{SETS}/web"
KEY = ObjectKey("Deployment", "default", "web")
APPLY = "/apis/edgek.dev/v1/apply"
JSON_PATCH = {"content-type": "application/json-patch+json"}
SERVER_SIDE = {"content-type": "application/apply-patch+yaml"}
LONG = "x" * 900_000


def deployment(replicas=1, name="web", **container):
    template = {
        "metadata": {"labels": {"app": "web"}},
        "spec": {"containers": [{"name": "c", "image": "web:1", **container}]},
    }
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": "web"}}, "template": template}
    meta = {"name": name, "namespace": "default"}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": meta, "spec": spec}


def aliased(count, first=f"&a {{k: {LONG}}}", others="*a"):
    item = "- {{metadata: {{name: c{}}}, data: {}}}\n"
    items = [item.format(n, others if n else first) for n in range(count)]
    return ("apiVersion: v1\nkind: ConfigMapList\nitems:\n" + "".join(items)).encode()


@pytest.mark.parametrize(
    ("first", "others"),
    [
        (f"{{k: &a {LONG}}}", "{k: *a}"),
        (f"{{k: &a {'ä' * 450_000}}}", "{k: *a}"),
        (f"&a {{k: {LONG}}}", "*a"),
        (f"&a {{k: {LONG}}}", "{<<: *a}"),
    ],
    ids=["string", "multibyte", "mapping", "merge"],
)
def test_aliases_count_with_their_bytes(first, others):
    assert len(load(aliased(9, first, others))) == 9
    with pytest.raises(Invalid) as caught:
        load(aliased(300, first, others))
    (error,) = caught.value.errors
    assert "8388608 bytes once aliases are expanded" in error.message
    assert error.line == 13  # the tenth item


def test_the_bytes_of_all_documents_and_of_keys_add_up():
    two = aliased(5) + b"---\n" + aliased(5).replace(b"name: c", b"name: d")
    for data in (two, aliased(10, f"&a {{? {LONG} : v}}")):
        with pytest.raises(Invalid) as caught:
            load(data)
        assert "once aliases are expanded" in caught.value.errors[-1].message


def test_aliases_count_with_their_depth():
    def nested(levels):
        return f"a: &a {'[' * 40}{']' * 40}\nb: {'[' * levels}*a{']' * levels}\n".encode()

    assert load_one(nested(23))
    with pytest.raises(BadRequest, match="deeper than 64"):
        load_one(nested(24))


def test_one_command_is_bounded_over_all_files(tmp_path):
    for n in range(9):
        (tmp_path / f"{n}.yaml").write_bytes(aliased(9))
    with pytest.raises(Failure, match="once aliases and overlays are expanded"):
        manifests.stated(reader_of(tmp_path), "default")


def test_an_overlay_cannot_build_a_larger_object(tmp_path):
    (tmp_path / "web.yaml").write_text(json.dumps(deployment(args=[LONG] * 5)))
    change = {
        "target": "Deployment/web",
        "set": {"spec.template.spec.containers[c].command": [LONG] * 5},
    }
    (tmp_path / "overlay.yaml").write_text(json.dumps({"patches": [change]}))
    with pytest.raises(Failure, match="bytes of text in one object"):
        manifests.load(reader_of(tmp_path), "default")


async def test_aliases_in_a_request():
    async with serving() as world:
        client = await world.client()
        for method, path, headers in (
            ("POST", APPLY, {"content-type": "application/yaml"}),
            ("PATCH", f"{WEB}?fieldManager=m", SERVER_SIDE),
        ):
            answer = await client.ask(method, path, body=aliased(300), headers=headers)
            assert answer.status == 400
            assert "once aliases are expanded" in answer.json()["message"]


async def test_patches_cannot_grow_an_object_without_end():
    args = "/spec/template/spec/containers/0/args"
    grow = [{"op": "copy", "from": f"{args}/0", "path": f"{args}/-"}] * 5
    async with serving() as world:
        client = await world.client()
        assert (await client.ask("POST", SETS, deployment(args=[LONG]))).status == 201
        assert (await client.ask("PATCH", WEB, grow, headers=JSON_PATCH)).status == 200
        answer = await client.ask("PATCH", WEB, grow, headers=JSON_PATCH)
        assert "bytes of text in one object" in answer.json()["message"]
        assert extent.text_bytes(world.store.get(KEY)) < extent.TEXT_BYTES_MAX

        condition = {"type": "A", "status": "True", "message": LONG}
        more = {"op": "copy", "from": "/status/conditions/0", "path": "/status/conditions/-"}
        patch = [
            {"op": "add", "path": "/status", "value": {"conditions": [condition]}},
            *[more] * 9,
        ]
        answer = await client.ask("PATCH", f"{WEB}/status", patch, headers=JSON_PATCH)
        assert "bytes of text in one object" in answer.json()["message"]

        double = {"op": "copy", "from": "/a", "path": "/a/-"}
        patch = [{"op": "add", "path": "/a", "value": [0]}, *[double] * 20]
        answer = await client.ask("PATCH", WEB, patch, headers=JSON_PATCH)
        assert "copies more than 500000 values" in answer.json()["message"]


def writes(replicas):
    doc, part = deployment(replicas), {"spec": {"replicas": replicas}}
    return [
        ("POST", APPLY, {"items": [doc]}, None),
        ("PUT", WEB, doc, None),
        ("PATCH", WEB, part, None),
        ("PATCH", f"{WEB}?fieldManager=m&force=true", doc, SERVER_SIDE),
        ("PUT", f"{WEB}/scale", part, None),
        ("PATCH", f"{WEB}/scale", part, None),
    ]


async def test_replicas_have_one_limit_at_every_entrance():
    assert load(json.dumps(deployment(10_000)).encode())
    with pytest.raises(Invalid):
        load(json.dumps(deployment(10_001)).encode())
    async with serving() as world:
        client = await world.client()
        assert (await client.ask("POST", SETS, deployment(10_001))).status == 422
        assert (await client.ask("POST", SETS, deployment())).status == 201
        for count, status in ((10_001, 422), (10_000, 200)):
            for method, path, body, headers in writes(count):
                answer = await client.ask(method, path, body, headers=headers)
                assert answer.status == status, (method, path, answer.body)


async def test_an_object_stored_above_the_limits_can_shrink_and_go():
    async with serving() as world:
        client = await world.client()
        await world.store.commit([Create(KEY, deployment(1_000_000, args=[LONG] * 10))])
        assert (await client.ask("PATCH", WEB, {"spec": {"replicas": 900_000}})).status == 200
        assert (await client.ask("PUT", WEB, deployment(900_000))).status == 200
        assert (await client.ask("PATCH", WEB, {"metadata": {"labels": {"a": "b"}}})).status == 200
        for n in range(len(writes(0))):
            for count, status in ((900_001, 422), (20_000 - n, 200)):
                method, path, body, headers = writes(count)[n]
                answer = await client.ask(method, path, body, headers=headers)
                assert answer.status == status, (method, path, answer.body)
            assert world.store.get(KEY)["spec"]["replicas"] == 20_000 - n
        assert (await client.ask("DELETE", WEB)).status == 200
        assert world.store.get(KEY) is None


@pytest.mark.parametrize("file", ["list.yaml", "list.json"])
def test_reading_stops_at_the_first_object_that_is_far_too_large(monkeypatch, file):
    for reader in ("yamltext", "jsontext"):
        monkeypatch.setattr(f"edgek.api.files.{reader}.OBJECT_NODES_MAX", 30)
    dump = json.dumps if file.endswith(".json") else yaml.safe_dump
    items = [deployment(name=f"web{n}") for n in range(5)]
    assert len(load(dump({"kind": "List", "items": items}).encode(), file)) == 5
    items.append(deployment(args=["a"] * 30))
    for doc in ({"kind": "List", "items": items}, items[-1]):
        with pytest.raises(Invalid) as caught:
            load(dump(doc).encode(), file)
        assert [e.message for e in caught.value.errors] == ["too many values in one object"]
