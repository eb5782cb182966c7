"""`edgek plan` on a tree: the commands that it prints supply what the site lacks."""

import json
import shlex

import pytest

from tests.support.objects.apikit import obj, pod
from tests.support.objects.files import write
from tests.support.objects.gatewaykit import gateway, gateway_class
from tests.support.objects.memberkit import node
from tests.support.objects.prerequisites import balancer, claim, ingress
from tests.support.server.command import edgek  # noqa: F401


async def test_the_printed_commands_leave_nothing_to_list(edgek, tmp_path):  # noqa: F811
    await edgek.world.store.commit([node("n1")])
    listeners = [{"name": "http", "port": 80, "protocol": "HTTP"}]
    docs = {
        "a/claim": claim(storageClassName="longhorn"),
        "a/pod": pod(volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "x"}}]),
        "a/route": ingress("a", of="traefik", **{"cert-manager.io/cluster-issuer": "ca"}),
        "b/c/route": ingress("b", host="b.example.com", of="traefik"),
        "b/gateway": obj("Gateway", spec={"gatewayClassName": "cilium", "listeners": listeners}),
        "b/service": balancer("dns", "192.0.2.53"),
    }
    site = tmp_path / "site"
    write(site, {f"{name}.json": json.dumps(doc) for name, doc in docs.items()})
    revision = edgek.world.store.revision()
    answer = (await edgek("plan", "-R", "-f", str(site), code=1)).partition("\n\n")[0]
    assert answer.count("storage class longhorn") == 1
    assert "the Ingress class traefik, for ingress/a, ingress/b\n" in answer

    twice = {**docs["a/claim"], "metadata": {"name": "y", "namespace": "shop"}}
    write(site, {"z.json": json.dumps(twice), "zz.json": json.dumps(docs["a/pod"])})
    refused = await edgek("plan", "-R", "-f", str(site), code=2)
    assert f"is already defined by {site}/zz.json:1" in refused
    assert edgek.world.store.revision() == revision
    (site / "zz.json").unlink()

    commands = [line for line in refused.splitlines() if line.startswith("    edgek ")]
    assert len(commands) == 7
    for command in commands:
        await edgek(*shlex.split(command, comments=True)[1:])
    assert "lacks" not in await edgek("plan", "-R", "-f", str(site), code=1)
    assert (await edgek("apply", "-R", "-f", str(site))).count(" created\n") == 7
    assert (await edgek("get", "-Rf", str(site), "-o", "name")).count("\n") == 7


@pytest.mark.parametrize("is_applied", [False, True])
async def test_the_command_for_a_foreign_class_outlasts_an_apply(edgek, tmp_path, is_applied):  # noqa: F811
    await edgek.world.store.commit([node("n1")])
    site = [gateway_class("envoy", "x.test/it's"), gateway(class_="envoy")]
    write(tmp_path, {"site.yaml": "\n---\n".join([*site, gateway(class_="envoy", name="b")])})
    files = ("-f", str(tmp_path / "site.yaml"))
    if is_applied:
        await edgek("apply", *files)
    answer = await edgek("plan", *files, code=int(not is_applied))
    (command,) = (line for line in answer.splitlines() if line.startswith("    edgek "))
    await edgek(*shlex.split(command)[1:])
    for _ in range(2):
        await edgek("apply", *files)
        assert "lacks" not in await edgek("plan", *files)
