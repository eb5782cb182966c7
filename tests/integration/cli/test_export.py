"""`edgek export --for kubernetes` against a server."""

import json

import yaml

from edgek.api.decoding.decode import admit
from edgek.api.kinds.service import STATED_NODE_PORTS
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Allocate
from tests.integration.cli.helpers import create
from tests.support.benches.controllerkit import Bench
from tests.support.benches.exportkit import apply_apps, export_of, key_of, run_export
from tests.support.objects.quotakit import obj, path, pod, service
from tests.support.server.accesskit import serving_tls
from tests.support.server.command import Edgek
from tests.support.server.serverkit import serving


async def test_the_applications_come_back_as_they_were_applied(tmp_path):
    bench = Bench()
    applied = apply_apps(bench)
    manifests, notes = await export_of(bench, tmp_path)
    wanted = {key for key in applied if key[0] != "Autoscaler"}
    assert sorted(map(key_of, manifests)) == sorted(
        {*wanted, ("ScaledObject", "workers", "workers")}
    )
    text = yaml.safe_dump(manifests)
    for word in "status:", " uid:", "resourceVersion", "clusterIP: 1", "volumeName", "nodeName:":
        assert word not in text
    assert "edgek.dev" not in yaml.safe_dump([doc["metadata"] for doc in manifests])
    kinds = [doc["kind"] for doc in manifests]
    assert set(kinds[: kinds.count("Namespace")]) == {"Namespace"}
    for doc in manifests[:-1]:
        admit(doc, create=True)
    assert "Autoscaler sleeper/sleeper: the sensor openConnections has no counterpart" in notes
    assert "image localhost/edgek-hello:1 was imported" in notes
    assert "PersistentVolumeClaim postgres/data-" in notes
    assert "holds the values of Secrets" in notes


async def test_one_namespace_with_what_it_uses_and_without_secrets(tmp_path):
    bench = Bench()
    classes = [
        {**obj("PriorityClass", name, value=1), "apiVersion": "scheduling.k8s.io/v1"}
        for name in ("used", "unused")
    ]
    inside = [pod("a", {"priorityClassName": "used"}), obj("Secret", "s", stringData={"k": "v"})]
    for doc in inside:
        doc["metadata"]["namespace"] = "shop"
    bench.apply(*map(json.dumps, (obj("Namespace", "shop"), *classes, *inside, pod("other"))))
    bench.run_all()
    manifests, notes = await export_of(bench, tmp_path, "-n", "shop", "--no-secrets")
    assert [doc["metadata"]["name"] for doc in manifests] == ["shop", "used", "a"]
    assert "Secrets are left out" in notes
    async with serving() as world:
        done, _ = await run_export(world, tmp_path, "-n", "nowhere")
    assert (done.returncode, done.stdout) == (1, b"")
    assert b'"nowhere" not found' in done.stderr


async def test_only_node_ports_that_a_person_chose_are_kept(tmp_path):
    doc, key = service("web", 80, 81), ObjectKey("Service", "default", "web")
    doc["spec"]["ports"][0]["nodePort"] = 30080
    async with serving() as world:
        client = await world.client()
        await client.ask("POST", "/apis/edgek.dev/v1/apply", {"items": [doc]})
        given = {"spec.ports.1.nodePort": 31999, "spec.clusterIP": "10.43.1.1"}
        await world.store.commit([Allocate(key, given)])
        sent_back = await client.ask("PUT", f"{path(doc)}/web", world.store.get(key))
        assert sent_back.json()["metadata"]["annotations"] == {STATED_NODE_PORTS: "30080"}
        done, (exported,) = await run_export(world, tmp_path)
    assert [port.get("nodePort") for port in exported["spec"]["ports"]] == [30080, None]
    assert "clusterIP" not in exported["spec"]
    note = b"Service default/web: it gets new node ports in place of 31999\n"
    assert b"# " + note in done.stdout
    assert b"note: " + note in done.stderr


async def test_it_reads_with_the_rights_of_the_caller(tmp_path):
    async with serving_tls(tmp_path / "state") as site:
        edgek = Edgek(site.world, tmp_path)
        docs = (obj("Secret", "hidden", stringData={"k": "v"}), obj("ConfigMap", "shown"))
        await edgek("apply", "-f", "-", stdin=yaml.safe_dump_all(docs).encode())
        viewer = await create(edgek, "vic", "--role=view", "-n", "default")
        done, manifests = await run_export(
            site.world, tmp_path, "--kubeconfig", viewer, "-ndefault"
        )
        assert [doc["metadata"]["name"] for doc in manifests] == ["shown"]
        assert done.returncode == 1
        assert b"secrets are missing, because you may not read them" in done.stderr
        done, manifests = await run_export(site.world, tmp_path)
        assert b"User vic has no counterpart" in done.stderr
