"""Every rule of the admission chain holds for every writer."""

from contextlib import asynccontextmanager
from functools import partial

import orjson
import pytest
import trio

from edgek.agent.peers import imports
from edgek.api import manifest
from edgek.api.codec import structure_lenient
from edgek.api.decoding import decode
from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.client.http import Client
from edgek.cluster.security import pending
from edgek.cluster.store.api import Create, Delete
from edgek.controllers.admission import chain
from edgek.controllers.admission.steps.podsecurity import ENFORCE
from edgek.controllers.workloads import replicaset
from edgek.errors import Forbidden, Invalid
from edgek.procedures.apply import ask
from edgek.procedures.manifests import apply_request
from edgek.sources.filedrop import core
from edgek.sources.filedrop.commits import Committer
from tests.support.readers import reader_of
from tests.support.server.serverkit import serving

POD_SPEC = {"containers": [{"name": "c", "image": "x"}]}
PORTS = {"ports": [{"port": 80}]}
NODE_PORT = {"type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}]}
BACKEND = {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}
IGNORED = {"nginx.ingress.kubernetes.io/ssl-ciphers": "ALL"}


def document(kind, spec=None, namespace="default", name="web", **meta):
    found = KINDS.by_name[kind]
    meta = {"name": name, **({"namespace": namespace} if found.namespaced else {}), **meta}
    doc = {"apiVersion": found.api_version, "kind": kind, "metadata": meta}
    return doc if spec is None else {**doc, "spec": spec}


def workload(kind, spec=POD_SPEC, namespace="default"):
    template = {"metadata": {"labels": {"a": "b"}}, "spec": spec}
    return document(
        kind, {"selector": {"matchLabels": {"a": "b"}}, "template": template}, namespace
    )


def key(doc):
    return ObjectKey(doc["kind"], doc["metadata"].get("namespace", ""), doc["metadata"]["name"])


def path(doc):
    kind = KINDS.by_name[doc["kind"]]
    root = "apis" if kind.group else "api"
    return f"/{root}/{kind.api_version}/namespaces/{key(doc).namespace}/{kind.plural}"


async def put(world, *docs):
    await world.store.commit([Create(key(d), decode.admit(d, create=True)) for d in docs])
    await world.cache.wait_revision(world.store.revision())


@asynccontextmanager
async def cluster(tmp_path):
    async with serving(state_dir=tmp_path, ipv6_prefix="") as world:
        await put(
            world,
            document("Namespace", name="strict", labels={ENFORCE: "restricted"}),
            document("Namespace", name="ending", finalizers=["example.com/hold"]),
            document("Service", NODE_PORT, name="holder"),
        )
        await world.store.commit([Delete(ObjectKey("Namespace", "", "ending"))])
        await world.cache.wait_revision(world.store.revision())
        yield world


# --- The writers. Each returns the text that its user sees. ---------------------------------------


async def http(world, method, target, body, **headers):
    answer = await (await world.client()).ask(method, target, body, headers=headers)
    return answer.json()["message"] if answer.status >= 400 else answer.headers.get("warning", "")


async def create(world, doc, query=""):
    return await http(world, "POST", path(doc) + query, doc)


async def update(world, doc):
    return await http(world, "PUT", f"{path(doc)}/web", doc)


async def patch(world, doc):
    return await http(world, "PATCH", f"{path(doc)}/web", doc)


async def server_side_apply(world, doc):
    headers = {"content-type": "application/apply-patch+yaml"}
    return await http(world, "PATCH", f"{path(doc)}/web?fieldManager=test", doc, **headers)


async def apply(world, *docs, dry=False):
    return await http(world, "POST", apply_request.PATH, {"items": docs, "dryRun": dry})


async def file_drop(world, doc):
    committer = Committer(world.config, world.store, world.cache)
    try:
        manifests = tuple(manifest.load(orjson.dumps(doc), "a.json"))
        await committer.apply("a.json", "hash", "inode 1", manifests, (), ())
    except Invalid as error:
        return "\n".join(map(str, error.errors))
    return ""


async def join_import(world, doc):
    place = world.config.state_dir
    try:
        imports.save(place, [doc])
    except Invalid as error:
        return str(error)
    pending.schedule_import(place)
    _, skipped = await imports.apply_saved(place, world.store, world.config)
    assert (place / imports.SKIPPED_FILE).exists() == bool(skipped)
    return ""


async def controller(world, doc):
    owner = workload("ReplicaSet", doc["spec"], key(doc).namespace)
    await put(world, owner)
    rs = structure_lenient(world.store.get(key(owner)))
    result = replicaset.reconcile_set(rs, world.cache.snapshot, 1000.0, "n1")
    await world.store.commit(result.writes)
    conditions = world.store.get(key(owner))["status"].get("conditions", ())
    return " ".join(c["message"] for c in conditions)


CREATORS = {
    "create": create,
    "dry create": partial(create, query="?dryRun=All"),
    "server-side apply": server_side_apply,
    "apply": apply,
    "dry apply": partial(apply, dry=True),
    "file drop": file_drop,
    "import": join_import,
    "controller": controller,
}
UPDATERS = {
    "update": update,
    "patch": patch,
    **{f"{name} again": CREATORS[name] for name in ("server-side apply", "apply", "file drop")},
}
WRITERS = CREATORS | UPDATERS
USERS = [name for name in WRITERS if name != "controller"]
# An import drops the addresses of the old cluster, and warns when its objects are next written.
REQUESTERS = [name for name in USERS if name != "import"]

# Each rule has an object that breaks it, a part of the message, and the writers that it concerns.
RULES = {
    "valid": (document("Service", {"ports": [{"port": 70000}]}), "65535", USERS),
    "missing namespace": (
        document("Pod", POD_SPEC, "nowhere"),
        'namespaces "nowhere" not found',
        [name for name in CREATORS if name != "controller"],
    ),
    "terminating namespace": (document("Pod", POD_SPEC, "ending"), "being terminated", CREATORS),
    "pod security": (document("Pod", POD_SPEC, "strict"), "violates PodSecurity", CREATORS),
    "node port": (document("Service", NODE_PORT), "belongs to Service default/holder", REQUESTERS),
    "families": (
        document("Service", {**PORTS, "ipFamilyPolicy": "RequireDualStack"}),
        "IPv4 addresses only",
        USERS,
    ),
}


@pytest.mark.parametrize(("rule", "writer"), [(r, w) for r in RULES for w in RULES[r][2]])
async def test_a_rule_holds_for_each_writer(rule, writer, tmp_path, caplog):
    doc, message, _ = RULES[rule]
    async with cluster(tmp_path) as world:
        if writer in UPDATERS:
            await put(world, document("Service", PORTS))
        before = world.store.list(doc["kind"]).docs
        assert message in await WRITERS[writer](world, doc) + caplog.text
        assert world.store.list(doc["kind"]).docs == before


@pytest.mark.parametrize("writer", WRITERS)
async def test_each_writer_accepts_a_good_pod(writer, tmp_path):
    doc = document("Pod", POD_SPEC, labels={"a": "b"})
    async with cluster(tmp_path) as world:
        if writer in UPDATERS:
            await put(world, document("Pod", POD_SPEC))
        assert await WRITERS[writer](world, doc) == ""
        labels = [pod["metadata"]["labels"] for pod in world.store.list("Pod").docs]
        assert labels == ([] if writer.startswith("dry") else [{"a": "b"}])


@pytest.mark.parametrize("writer", UPDATERS)
@pytest.mark.parametrize("namespace", ["ending", "strict", "nowhere"])
async def test_an_existing_pod_can_be_updated_whatever_its_namespace(writer, namespace, tmp_path):
    doc = document("Pod", POD_SPEC, namespace, labels={"a": "b"})
    async with cluster(tmp_path) as world:
        await put(world, document("Pod", POD_SPEC, namespace))
        assert await WRITERS[writer](world, doc) == ""
        assert world.store.get(key(doc))["metadata"]["labels"] == {"a": "b"}


async def test_a_workload_whose_namespace_is_missing_still_gets_pods(tmp_path):
    async with cluster(tmp_path) as world:
        assert await controller(world, document("Pod", POD_SPEC, "nowhere")) == ""
        assert len(world.store.list("Pod", "nowhere").docs) == 1


@pytest.mark.parametrize("writer", REQUESTERS)
async def test_each_writer_passes_warnings_on(writer, tmp_path, caplog):
    async with cluster(tmp_path) as world:
        if writer in UPDATERS:
            await put(world, document("Ingress", BACKEND))
        doc = document("Ingress", BACKEND, annotations=IGNORED)
        assert "ssl-ciphers" in await WRITERS[writer](world, doc) + caplog.text


async def test_the_cli_prints_every_warning(tmp_path, capsys):
    import edgek.cli.root  # noqa: F401  It becomes the client's caller.

    docs = [document("Ingress", BACKEND, name=name, annotations=IGNORED) for name in "ab"]
    file = tmp_path / "a.yaml"
    file.write_bytes(b"\n---\n".join(map(orjson.dumps, docs)))
    async with cluster(tmp_path) as world:
        client = Client(str(world.config.socket))
        post = partial(ask, client, reader_of(file), "default", dryRun=False)
        await trio.to_thread.run_sync(post)
        client.close()
    lines = capsys.readouterr().err.splitlines()
    assert [line[:19] for line in lines] == ["Warning: Ingress a:", "Warning: Ingress b:"]


@pytest.mark.parametrize(
    ("doc", "subresource", "change"),
    [
        (workload("Deployment"), "scale", {"spec": {"replicas": 3}}),
        (workload("Deployment"), "status", {"status": {"replicas": 3}}),
        (
            document("Pod", POD_SPEC),
            "ephemeralcontainers",
            {"spec": {"ephemeralContainers": [{"name": "d", "image": "x"}]}},
        ),
    ],
)
async def test_a_new_step_sees_subresources(doc, subresource, change, tmp_path, monkeypatch):
    def deny(request):
        raise Forbidden(f"no {request.operation} of {request.subresource}")

    monkeypatch.setattr(chain, "STEPS", (*chain.STEPS, deny))
    async with cluster(tmp_path) as world:
        await put(world, doc)
        message = await http(world, "PATCH", f"{path(doc)}/web/{subresource}", change)
        assert message == f"no update of {subresource}"


def refuse(monkeypatch, operation):
    def deny(request):
        if request.operation == operation:
            raise Forbidden(f"no {operation} of {request.key.name} {request.subresource}".strip())
        return request

    monkeypatch.setattr(chain, "STEPS", (*chain.STEPS, deny))


async def drop_deletes(world, doc, *, whole_file):
    committer = Committer(world.config, world.store, world.cache)
    deletes = ((key(doc), world.store.get(key(doc))["metadata"]["uid"]),)
    applied, _ = await committer.apply("a.json", "old", "inode 1", (), (), ())
    try:
        if whole_file:
            await committer.remove(applied, core.Delete("a.json", deletes, ()), core.FileOrigin())
        else:
            await committer.apply("a.json", "new", "inode 1", (), deletes, ())
    except Forbidden as error:
        return error.message
    return ""


DELETERS = {
    "delete": lambda world, doc: http(world, "DELETE", f"{path(doc)}/web", {}),
    "dry delete": lambda world, doc: http(world, "DELETE", f"{path(doc)}/web?dryRun=All", {}),
    "collection": lambda world, doc: http(world, "DELETE", path(doc), {}),
    "dry collection": lambda world, doc: http(world, "DELETE", f"{path(doc)}?dryRun=All", {}),
    "eviction": lambda world, doc: http(world, "POST", f"{path(doc)}/web/eviction", {}),
    "file changed": partial(drop_deletes, whole_file=False),
    "file removed": partial(drop_deletes, whole_file=True),
}


@pytest.mark.parametrize("deleter", DELETERS)
async def test_a_new_step_sees_deletions(deleter, tmp_path, monkeypatch):
    doc = document("Pod", POD_SPEC)
    refuse(monkeypatch, "delete")
    async with cluster(tmp_path) as world:
        await put(world, doc)
        expected = "no delete of web" + " eviction" * (deleter == "eviction")
        assert await DELETERS[deleter](world, doc) == expected
        assert world.store.get(key(doc)) is not None


@pytest.mark.parametrize("deleter", DELETERS)
@pytest.mark.parametrize("namespace", ["ending", "strict", "nowhere"])
async def test_a_pod_that_could_not_be_created_today_can_be_deleted(deleter, namespace, tmp_path):
    doc = document("Pod", {"containers": []}, namespace)
    async with cluster(tmp_path) as world:
        await world.store.commit([Create(key(doc), doc)])
        assert await DELETERS[deleter](world, doc) == ""
        assert (world.store.get(key(doc)) is not None) == deleter.startswith("dry")


@pytest.mark.parametrize("kind", ["Member", "Node"])
async def test_a_new_step_sees_the_removal_of_a_node(kind, monkeypatch):
    doc = document(kind, name="n2")
    refuse(monkeypatch, "delete")
    async with serving(cluster=object()) as world:
        await world.store.commit([Create(key(doc), doc)])
        assert await http(world, "POST", "/apis/edgek.dev/v1/removals/n2", {}) == "no delete of n2"


async def test_a_new_step_sees_the_restoring_of_a_lost_value(monkeypatch):
    refuse(monkeypatch, "update")
    body = {"kind": "Namespace", "name": "default", "register": "spec", "id": "1.0.n2.1.1"}
    async with serving() as world:
        message = await http(world, "POST", "/apis/edgek.dev/v1/conflicts", body)
    assert message == "no update of default restore"


async def test_two_services_of_one_request_cannot_share_a_port(tmp_path):
    spec = {"type": "NodePort", "ports": [{"port": 80, "nodePort": 30081}]}
    async with cluster(tmp_path) as world:
        message = await apply(world, *(document("Service", spec, name=name) for name in "ab"))
    assert (
        "items[1].spec.ports[0].nodePort: nodePort TCP/30081 belongs to Service default/a"
        in message
    )


@pytest.mark.parametrize(
    ("name", "labels", "refused"),
    [
        ("strict", {}, True),
        ("strict", {"a": "b"}, True),
        ("strict", {ENFORCE: "privileged"}, False),
        ("new", {ENFORCE: "restricted"}, True),
        ("new", {}, False),
    ],
)
async def test_a_namespace_of_the_same_request_counts(name, labels, refused, tmp_path):
    docs = document("Pod", POD_SPEC, name), document("Namespace", name=name, labels=labels)
    async with cluster(tmp_path) as world:
        message = await apply(world, *docs)
    assert "violates PodSecurity" in message if refused else message == ""


async def test_the_file_drop_validates_once_and_leaves_replicas_alone(tmp_path, monkeypatch):
    doc, calls, validate = workload("Deployment"), [], decode.validate
    async with cluster(tmp_path) as world:
        await put(world, {**doc, "spec": {**doc["spec"], "replicas": 5}})
        monkeypatch.setattr(decode, "validate", lambda obj: calls.append(obj) or validate(obj))
        assert await file_drop(world, doc) == ""
        assert world.store.get(key(doc))["spec"]["replicas"] == 5
    assert len(calls) == 1
