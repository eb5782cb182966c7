"""Requests in protobuf get the answers that the real API server gave to them in JSON."""

from __future__ import annotations

import pytest

from edgek.util.limits import VALUES_MAX
from tests.reference import exchanges, recorded_api
from tests.support.server import protobuf
from tests.support.server.serverkit import serving

HEADERS = {"content-type": protobuf.MEDIA, "accept": f"{protobuf.MEDIA},application/json"}


async def send(client, method, path, doc, headers=HEADERS):
    head = {"apiVersion": "v1", "kind": "DeleteOptions"} if method == "DELETE" else {}
    return await client.ask(method, path, body=protobuf.encode(head | doc), headers=headers)


class Server(recorded_api.Server):
    async def ask(self, method, path, body, headers):
        if body is None or method == "PATCH" or body.get("kind") == "Status":
            return await super().ask(method, path, body, headers)
        answer = await send(self.client, method, path, body)
        return answer.status, answer.reason, answer.json()


async def test_every_kind_is_answered_as_in_json(monkeypatch):
    monkeypatch.setattr(recorded_api, "Server", Server)
    found = [line for case in recorded_api.CASES for line in await recorded_api.differences(case)]
    assert [line for line in found if not recorded_api.explanation(line)] == []


@pytest.mark.parametrize("case", ["Pod", "Deployment", "StatefulSet", "Job", "CronJob"])
async def test_writing_back_explicit_zeros_changes_nothing(case):
    container = {
        "name": "c",
        "image": "x:1",
        "tty": False,
        "workingDir": "",
        "env": [{"name": "EMPTY", "value": ""}],
        "volumeMounts": [{"name": "v", "mountPath": "/v", "readOnly": False, "subPath": ""}],
        "livenessProbe": {"tcpSocket": {"port": 80, "host": ""}, "initialDelaySeconds": 0},
    }
    doc = exchanges.sample(case)
    spec = doc["spec"].get("jobTemplate", doc)["spec"]
    spec.get("template", doc)["spec"].update(
        containers=[container],
        volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "v", "readOnly": False}}],
        tolerations=[{"key": "", "operator": "Exists", "effect": ""}],
    )
    async with serving() as world:
        client, many = await world.client(), exchanges.collection(case)
        made = await client.ask("POST", many, doc)
        assert made.status == 201, made.body
        assert (await send(client, "PUT", f"{many}/sample", made.json())).json() == made.json()


async def test_required_fields_that_go_leaves_empty_get_their_defaults():
    binding, job = exchanges.sample("RoleBinding"), exchanges.sample("Job")
    binding["roleRef"]["apiGroup"] = ""
    rule = {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": ""}]}
    job["spec"]["podFailurePolicy"] = {"rules": [rule]}
    job["spec"]["template"]["spec"]["restartPolicy"] = "Never"
    async with serving() as world:
        client = await world.client()
        made = await send(client, "POST", exchanges.collection("RoleBinding"), binding)
        assert made.json()["roleRef"]["apiGroup"] == "rbac.authorization.k8s.io"
        made = await send(client, "POST", exchanges.collection("Job"), job)
        assert b'{"type":"DisruptionTarget","status":"True"}' in made.body


async def test_fields_and_sizes_are_refused_as_in_json():
    async with serving() as world:
        client, pods = await world.client(), exchanges.collection("Pod")
        for more, status, text in (
            ({"colour": "blue"}, 422, b"protobuf field 999"),
            ({"hostIPC": True}, 422, b"hostIPC is a Kubernetes field that edgek does not"),
            ({"tolerations": [{}] * VALUES_MAX}, 413, b"more than 20000 values"),
        ):
            doc = exchanges.sample("Pod")
            doc["spec"] |= more
            answer = await send(client, "POST", f"{pods}?fieldValidation=Strict", doc)
            assert text in answer.body
            assert answer.status == status
        assert (await client.ask("GET", pods)).json()["items"] == []


async def test_an_unknown_field_is_a_warning_on_request():
    async with serving() as world:
        path = f"{exchanges.collection('ConfigMap')}?fieldValidation=Warn"
        doc = exchanges.sample("ConfigMap") | {"colour": "blue"}
        answer = await send(await world.client(), "POST", path, doc)
        assert answer.status == 201, answer.body
        assert "protobuf field 999" in answer.headers["warning"]
