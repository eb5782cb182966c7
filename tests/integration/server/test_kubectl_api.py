"""Real kubectl against the API: what people and their scripts type, with its exit codes."""

import re

import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import PutStatus
from tests.support.objects.memberkit import node
from tests.support.server.kubectl import MANIFEST, kubectl, pytestmark

__all__ = ["kubectl", "pytestmark"]


async def test_discovery_and_version(kubectl):
    assert re.search(
        r"deployments +deploy +apps/v1 +true +Deployment", await kubectl("api-resources")
    )
    assert "+edgek" in await kubectl("version")
    assert "FIELD: image <string>" in await kubectl("explain", "pod.spec.containers.image")


async def test_apply_get_and_delete(kubectl):
    file = str(kubectl.manifest)
    assert "deployment.apps/web created" in await kubectl("apply", "-f", file)
    assert "deployment.apps/web unchanged" in await kubectl("apply", "-f", file)
    assert re.search(r"web +0/2 +0 +0", await kubectl("get", "deploy"))
    assert re.search(r"pod/pod +0/1 +Running", await kubectl("get", "all"))
    assert re.search(r"n1 +<none>", await kubectl("get", "pods", "-A", "-o", "wide"))
    named = await kubectl("get", "cm", "-l", "nope=x", "-o", "name")
    assert "configmap/cm" not in named
    assert await kubectl("get", "cm", "cm", "-o", "jsonpath={.data.a}") == "1"
    kubectl.manifest.write_text(MANIFEST.replace('a: "1"', 'b: "2"'))
    await kubectl("diff", "-f", file, code=1)
    assert "configmap/cm configured" in await kubectl("apply", "-f", file)
    assert await kubectl("get", "cm", "cm", "-o", "jsonpath={.data}") == '{"b":"2"}'
    assert 'configmap "cm" deleted' in await kubectl("delete", "-f", file, "--timeout=20s")
    assert 'configmaps "cm" not found' in await kubectl("get", "cm", "cm", code=1)


async def test_server_side_apply_also_after_client_side_apply(kubectl):
    file = str(kubectl.manifest)
    await kubectl("apply", "-f", file)
    out = await kubectl("apply", "--server-side", "-f", file)
    assert "configmap/cm serverside-applied" in out
    assert await kubectl("get", "cm", "cm", "-o", "jsonpath={.data.a}") == "1"
    assert await kubectl("get", "deploy", "web", "-o", "jsonpath={.spec.replicas}") == "2"


async def test_errors_are_told_as_kubectl_tells_them(kubectl):
    kubectl.manifest.write_text(MANIFEST.replace("image:", "imagee:"))
    out = await kubectl("apply", "-f", str(kubectl.manifest), code=1)
    assert "spec.template.spec.containers[0].imagee: unknown field" in out
    out = await kubectl("apply", "--validate=false", "-f", str(kubectl.manifest), code=1)
    assert "spec.template.spec.containers[0].image: required field" in out
    assert 'The Deployment "web" is invalid' in out
    assert "doesn't have a resource type" in await kubectl("get", "widgets", code=1)


async def test_a_drain_that_deletes_keeps_to_its_grace(kubectl):
    await kubectl.world.store.commit([node("n1")])
    words = ("--force", "--disable-eviction", "--grace-period=7", "--timeout=1s")
    assert "unable to drain" in await kubectl("drain", "n1", *words, code=1)  # nobody ends the pod
    meta = kubectl.world.store.get(ObjectKey("Pod", "default", "pod"))["metadata"]
    assert meta["deletionGracePeriodSeconds"] == 7


async def test_whoever_is_in_may_do_everything(kubectl):
    assert await kubectl("auth", "can-i", "delete", "pods") == "yes\n"
    assert re.search(r"\*\.\* +\[\] +\[\] +\[\*\]", await kubectl("auth", "can-i", "--list"))


async def test_scale_label_annotate_patch_edit_the_object(kubectl):
    await kubectl("apply", "-f", str(kubectl.manifest))
    await kubectl("scale", "deploy/web", "--replicas=3")
    await kubectl("label", "deploy/web", "tier=front")
    await kubectl("annotate", "deploy/web", "note=hi")
    await kubectl("set", "image", "deploy/web", "c=localhost/hello:2")
    patch = '[{"op":"replace","path":"/data/a","value":"9"}]'
    await kubectl("patch", "cm", "cm", "--type=json", "-p", patch)
    doc = kubectl.world.store.get(ObjectKey("Deployment", "default", "web"))
    assert doc["spec"]["replicas"] == 3
    assert doc["metadata"]["labels"] == {"app": "web", "tier": "front"}
    assert doc["metadata"]["annotations"]["note"] == "hi"
    (container,) = doc["spec"]["template"]["spec"]["containers"]
    assert (container["image"], container["ports"][0]["containerPort"]) == ("localhost/hello:2", 80)
    key = ObjectKey("ConfigMap", "default", "cm")
    assert kubectl.world.store.get(key)["data"] == {"a": "9"}


async def test_rollout_restart_and_status(kubectl):
    await kubectl("apply", "-f", str(kubectl.manifest))
    assert "restarted" in await kubectl("rollout", "restart", "deploy/web")
    key = ObjectKey("Deployment", "default", "web")
    doc = kubectl.world.store.get(key)
    assert "kubectl.kubernetes.io/restartedAt" in doc["spec"]["template"]["metadata"]["annotations"]
    status = {
        "observedGeneration": doc["metadata"]["generation"], "replicas": 2, "updatedReplicas": 2,
        "readyReplicas": 2, "availableReplicas": 2,
    }  # fmt: skip
    await kubectl.world.store.commit([PutStatus(key, status)])
    out = await kubectl("rollout", "status", "deploy/web", "--timeout=20s")
    assert "successfully rolled out" in out
    await kubectl("rollout", "pause", "deploy/web")
    assert kubectl.world.store.get(key)["spec"]["paused"] is True


async def test_wait_follows_a_watch(kubectl):
    async def later():
        doc = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        await trio.testing.wait_all_tasks_blocked(0.2)
        await kubectl.world.store.commit([PutStatus(ObjectKey("Pod", "default", "pod"), doc)])

    async with trio.open_nursery() as nursery:
        nursery.start_soon(later)
        out = await kubectl("wait", "--for=condition=Ready", "pod/pod", "--timeout=30s")
    assert "condition met" in out


async def test_logs_and_describe(kubectl):
    assert await kubectl("logs", "pod") == "hello\n"
    assert await kubectl("logs", "pod", "-c", "c", "--tail=1", "--since=1h") == "hello\n"
    assert "Container" in await kubectl("describe", "pod", "pod")
    assert "container x is not valid" in await kubectl("logs", "pod", "-c", "x", code=1)


async def test_exec_with_output_stdin_and_exit_code(kubectl, monkeypatch):
    kubectl.delay_execs(monkeypatch)
    assert await kubectl("exec", "pod", "--", "echo", "hi") == "hi\n"
    assert await kubectl("exec", "-i", "pod", "--", "cat", stdin=b"through\n") == "through\n"
    assert "exit code 3" in await kubectl("exec", "pod", "--", "exit", "3", code=3)
    assert "no such program" in await kubectl("exec", "pod", "--", "missing", code=1)


async def test_run_makes_a_pod_and_delete_force_removes_it(kubectl):
    assert "pod/p created" in await kubectl("run", "p", "--image=localhost/x:1")
    out = await kubectl("delete", "pod", "p", "--force", "--timeout=20s")
    assert "force deleted" in out or "deleted" in out
    assert kubectl.world.store.get(ObjectKey("Pod", "default", "p")) is None


async def test_the_verbs_that_send_protobuf(kubectl):
    (kubectl.home / "binary").write_bytes(b"\xff\0")
    file = f"--from-file={kubectl.home}/binary"
    for words in (
        "namespace shop", f"configmap c --from-literal=a=b {file}",
        f"secret generic s --from-literal=a=b {file}",
        "deployment d --image=x:1 --image=y:1 --replicas=0",
        "deployment e --image=x:1 --port=80 -- sleep 9",
        "service nodeport n --tcp=80:http --tcp=443",
        "service externalname x --external-name=example.com",
        "pdb p --selector=app=web --min-available=50%", "pdb q --selector=a=b --max-unavailable=0",
        "priorityclass high --value=-7 --description=much",
        "ingress i --rule=a.b/x*=web:80,tls=cert --rule=/=web:http --class=c "
        "--default-backend=web:80",
    ):  # fmt: skip
        assert " created\n" in await kubectl("create", *words.split()), words

    def made(kind, name):
        return kubectl.world.store.get(ObjectKey(kind, "default", name))

    config = made("ConfigMap", "c")
    assert (config["data"], config["binaryData"]) == ({"a": "b"}, {"binary": "/wA="})
    assert made("Secret", "s")["data"] == {"a": "Yg==", "binary": "/wA="}
    assert made("Deployment", "d")["spec"]["replicas"] == 0
    (container,) = made("Deployment", "e")["spec"]["template"]["spec"]["containers"]
    assert (container["command"], container["ports"][0]["containerPort"]) == (["sleep", "9"], 80)
    ports = made("Service", "n")["spec"]["ports"]
    assert [(p["port"], p["targetPort"]) for p in ports] == [(80, "http"), (443, 443)]
    assert made("PodDisruptionBudget", "p")["spec"]["minAvailable"] == "50%"
    assert made("PodDisruptionBudget", "q")["spec"]["maxUnavailable"] == 0
    high = kubectl.world.store.get(ObjectKey("PriorityClass", "", "high"))
    assert (high["value"], high["description"]) == (-7, "much")
    ingress = made("Ingress", "i")["spec"]
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    assert (ingress["defaultBackend"], ingress["ingressClassName"]) == (backend, "c")
    assert ingress["tls"] == [{"hosts": ["a.b"], "secretName": "cert"}]
    path = {"path": "/x", "pathType": "Prefix", "backend": backend}
    assert ingress["rules"][0] == {"host": "a.b", "http": {"paths": [path]}}


async def test_auth_reconcile_updates_a_role(kubectl):
    await kubectl("create", "role", "reader", "--verb=get", "--resource=pods")
    wanted = ("create", "role", "reader", "--verb=list", "--resource=pods", "--dry-run=client")
    manifest = await kubectl(*wanted, "--namespace=default", "-o=yaml")
    await kubectl("auth", "reconcile", "-f-", stdin=manifest.encode())
    role = kubectl.world.store.get(ObjectKey("Role", "default", "reader"))
    assert [rule["verbs"] for rule in role["rules"]] == [["get"], ["list"]]


async def test_debug_adds_an_ephemeral_container_and_attaches(kubectl):
    key = ObjectKey("Pod", "default", "pod")

    async def start_it():
        """What the pod's node would do."""
        store = kubectl.world.store
        with store.watch() as watcher:
            while not (doc := store.get(key))["spec"].get("ephemeralContainers"):
                await watcher.batch()
        started = {"name": "look", "state": {"running": {"startedAt": "2026-01-01T00:00:00Z"}}}
        status = {**doc["status"], "ephemeralContainerStatuses": [started]}
        await store.commit([PutStatus(key, status)])

    async with trio.open_nursery() as nursery:
        nursery.start_soon(start_it)
        words = ("debug", "pod", "-i", "--image=busybox:1", "--container=look", "--target=c")
        assert "hello" in await kubectl(*words, "--", "cat", stdin=b"hello\n")
    (added,) = kubectl.world.store.get(key)["spec"]["ephemeralContainers"]
    assert (added["targetContainerName"], added["stdin"]) == ("c", True)


async def test_replication_controller(kubectl):
    text = MANIFEST.replace("apps/v1\nkind: Deployment", "v1\nkind: ReplicationController")
    kubectl.manifest.write_text(text.replace("  selector: {matchLabels: {app: web}}\n", ""))
    file = str(kubectl.manifest)
    assert "replicationcontroller/web created" in await kubectl("apply", "-f", file)
    assert "replicationcontroller/web unchanged" in await kubectl("apply", "-f", file)
    await kubectl("scale", "rc", "web", "--replicas=3")
    assert re.search(
        r"DESIRED +CURRENT +READY +AGE +CONTAINERS +IMAGES +SELECTOR\nweb +3 +0 +0 .* app=web",
        await kubectl("get", "rc", "-o", "wide"),
    )
    path = "/api/v1/namespaces/default/replicationcontrollers/web"
    assert '"selector":"app=web"' in await kubectl("get", "--raw", f"{path}/scale")
    assert '"ReplicationController"' in await kubectl("get", "--raw", f"{path}/status")
    assert "0 current / 3 desired" in await kubectl("describe", "rc", "web")
    assert "hello" in await kubectl("logs", "rc/web")
    assert "map[string]string" in await kubectl("explain", "rc.spec.selector")
    assert 'replicationcontroller "web" deleted' in await kubectl("delete", "rc", "web")


async def test_stateful_set(kubectl):
    claims = (
        "  volumeClaimTemplates:\n  - metadata: {name: data}\n"
        "    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}\n"
    )
    text = MANIFEST.replace("kind: Deployment", "kind: StatefulSet")
    kubectl.manifest.write_text(text.replace("  replicas: 2\n", claims))
    file = str(kubectl.manifest)
    assert "statefulset.apps/web created" in await kubectl("apply", "-f", file)
    await kubectl("apply", "-f", file)
    await kubectl("apply", "--server-side", "-f", file)
    await kubectl("scale", "sts", "web", "--replicas=3")
    partition = '{"spec": {"updateStrategy": {"rollingUpdate": {"partition": 2}}}}'
    await kubectl("patch", "sts", "web", "-p", partition)
    assert re.search(r"READY +AGE\nweb +0/3", await kubectl("get", "sts"))
    described = await kubectl("describe", "sts", "web")
    assert re.search(r"Partition: +2.*Volume Claims:.*Capacity: +1Gi", described, re.DOTALL)
    exported = await kubectl("get", "sts", "web", "-o", "yaml")
    await kubectl("replace", "-f", "-", stdin=exported.encode())
    change = '{"spec": {"serviceName": "other"}}'
    assert "cannot be changed" in await kubectl("patch", "sts", "web", "-p", change, code=1)
    assert "hello" in await kubectl("logs", "sts/web")
    assert "accessModes" in await kubectl("explain", "sts.spec.volumeClaimTemplates.spec")
    assert 'statefulset.apps "web" deleted' in await kubectl("delete", "sts", "web")
