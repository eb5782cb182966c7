"""Real kubectl applies on the server side, hands over from the client side, and shares ports."""

import json

from edgek.api.meta import ObjectKey
from tests.support.server.apply_sequences import HEADS, TCP, UDP, env, ports, web
from tests.support.server.kubectl import kubectl, pytestmark  # noqa: F401

# ruff: noqa: F811
WEB = ObjectKey("Deployment", "default", "web")
SERVER_SIDE = ("apply", "--server-side", "-f", "-")


def text(body, plural="deployments"):
    return json.dumps(HEADS[plural][1] | {"metadata": {"name": "web"}} | body).encode()


def stored_container(kubectl):
    return kubectl.world.store.get(WEB)["spec"]["template"]["spec"]["containers"][0]


async def test_a_variable_from_set_env_survives_and_a_changed_image_conflicts(kubectl):
    await kubectl(*SERVER_SIDE, stdin=text(web()))
    await kubectl("set", "env", "deploy/web", "A=1")
    await kubectl("diff", "--server-side", "-f", "-", stdin=text(web()))
    await kubectl(*SERVER_SIDE, stdin=text(web()))
    assert stored_container(kubectl)["env"] == env("A")
    await kubectl("set", "image", "deploy/web", "c=web:2")
    out = await kubectl(*SERVER_SIDE, stdin=text(web()), code=1)
    assert 'conflict with "kubectl-set" using apps/v1' in out
    forced = ("--server-side", "--force-conflicts", "-f", "-")
    out = await kubectl("diff", *forced, stdin=text(web()), code=1)
    assert "+        image: web:1" in out
    await kubectl("apply", *forced, stdin=text(web()))
    assert stored_container(kubectl)["image"] == "web:1"


async def test_server_side_apply_takes_over_only_what_client_side_apply_had_set(kubectl):
    probe = {"httpGet": {"port": 80}}
    await kubectl("apply", "-f", "-", stdin=text(web(env=env("A", "B"), livenessProbe=probe)))
    await kubectl("set", "env", "deploy/web", "C=1")
    await kubectl(*SERVER_SIDE, stdin=text(web(env=env("A"), image="web:2")))
    found = stored_container(kubectl)
    assert (found["image"], found["env"]) == ("web:2", env("A", "C"))
    assert "livenessProbe" not in found
    await kubectl("apply", "-f", "-", stdin=text(web(env=env("D"))))
    assert {variable["name"] for variable in stored_container(kubectl)["env"]} == {"C", "D"}


async def test_client_side_apply_tells_ports_of_one_number_apart(kubectl):
    tcp = TCP | {"protocol": "TCP"}
    moved = TCP | {"targetPort": 5353}
    for wanted in ([UDP], [UDP, tcp], [UDP, moved], [UDP], [tcp, UDP], [tcp]):
        await kubectl("apply", "-f", "-", stdin=text(ports(*wanted), "services"))
        found = kubectl.world.store.get(ObjectKey("Service", "default", "web"))["spec"]["ports"]
        assert found == [{"protocol": "TCP", "targetPort": 53} | port for port in wanted]
