"""An API server with users of each role. The socket's client acts as them, as with --as."""

from contextlib import asynccontextmanager

from edgek.api.registry import KINDS
from edgek.server.context import Context
from tests.support.server.serverkit import serving

NATIVE = "/apis/edgek.dev/v1"
RBAC = "rbac.authorization.k8s.io"
HOST_PATH = {"volumes": [{"name": "v", "hostPath": {"path": "/"}}]}
SIZE = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}


def doc(kind, name="x", namespace="shop", meta=None, **parts):
    known = KINDS.by_name[kind]
    where = {"namespace": namespace} if known.namespaced else {}
    metadata = {"name": name, **where, **(meta or {})}
    return {"apiVersion": known.api_version, "kind": kind, "metadata": metadata, **parts}


def pod(name="x", namespace="shop", container=None, meta=None, **spec):
    containers = [{"name": "c", "image": "app:1", **(container or {})}]
    return doc("Pod", name, namespace, meta, spec={"containers": containers, **spec})


def workload(kind, name="x", namespace="shop", **pod_spec):
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": pod(**pod_spec)["spec"]}
    spec = {"template": template}
    if kind in ("Job", "CronJob"):
        template["spec"]["restartPolicy"] = "Never"
    else:
        spec["selector"] = labels if kind == "ReplicationController" else {"matchLabels": labels}
    if kind == "CronJob":
        spec = {"schedule": "* * * * *", "jobTemplate": {"spec": spec}}
    return doc(kind, name, namespace, spec=spec)


def binding(user, role, namespace="shop", of="ClusterRole", subject="User"):
    kind = "RoleBinding" if namespace else "ClusterRoleBinding"
    who = {"kind": subject, "name": user} | ({"namespace": "shop"} if subject != "User" else {})
    return doc(
        kind, f"{user}-{role}", namespace, subjects=[who], roleRef={"kind": of, "name": role}
    )


def rule(verbs, resources, group="", **more):
    return {"verbs": verbs.split(), "apiGroups": [group], "resources": resources.split(), **more}


def path(document, named=True):
    kind, meta = KINDS.by_name[document["kind"]], document["metadata"]
    base = f"/apis/{kind.api_version}" if kind.group else "/api/v1"
    where = f"/namespaces/{meta['namespace']}" if kind.namespaced else ""
    return f"{base}{where}/{kind.plural}" + (f"/{meta['name']}" if named else "")


class Cluster:
    def __init__(self, world, client):
        self.world, self.client = world, client

    async def ask(self, user, method, target, document=None, **headers):
        headers |= {"impersonate-user": user} if user else {}
        return await self.client.ask(method, target, document, headers=headers)

    async def code(self, *arguments, **headers):
        return (await self.ask(*arguments, **headers)).status

    async def create(self, user, document):
        return await self.ask(user, "POST", path(document, named=False), document)

    async def put(self, *documents):
        answer = await self.ask("", "POST", f"{NATIVE}/apply", {"items": documents})
        assert answer.status == 200, answer.body

    async def refuses(self, user, document, word):
        """By every way of creating it, and nothing is stored."""
        yaml = {"content-type": "application/apply-patch+yaml"}
        answers = [
            await self.create(user, document),
            await self.ask(user, "PATCH", f"{path(document)}?fieldManager=m", document, **yaml),
            await self.ask(user, "POST", f"{NATIVE}/apply", {"items": [document]}),
        ]
        assert [a.status for a in answers[:2]] == [403, 403], answers
        assert answers[2].status in (403, 422)
        assert all(word in answer.json()["message"] for answer in answers), answers
        assert await self.code("", "GET", path(document)) == 404

    def context(self, **more):
        world = self.world
        return Context(world.config, world.store, world.cache, world.pod_io, dict, **more)


@asynccontextmanager
async def cluster(**options):
    """In the namespace shop, vera has view, ed has edit and ada has admin."""
    async with serving(**options) as world:
        it = Cluster(world, await world.client())
        await it.put(
            doc("Namespace", "shop"),
            doc("Namespace", "bank"),
            doc("Secret", "key", stringData={"k": "hunter2"}),
            doc("Secret", "vault", "bank", stringData={"k": "hunter2"}),
            *map(binding, ("vera", "ed", "ada"), ("view", "edit", "admin"), strict=True),
        )
        yield it


def autoscaler(name="x", namespace="shop"):
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}
    spec = {"scaleTargetRef": target, "maxReplicas": 3}
    return doc("HorizontalPodAutoscaler", name, namespace, spec=spec)


def static_volume(name, **spec):
    source = {"hostPath": {"path": "/srv"}, "capacity": {"storage": "1Gi"}}
    return doc("PersistentVolume", name, spec={"accessModes": ["ReadWriteOnce"], **source, **spec})
