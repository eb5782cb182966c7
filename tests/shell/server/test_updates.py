"""Who may list, check for and take newer images."""

from types import SimpleNamespace

from edgek.api.apps import Deployment
from edgek.api.core import Namespace
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.stored import digests, offers
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import Unavailable
from edgek.projects.updates.records import pulled
from tests.support.server.rolekit import HOST_PATH, NATIVE, binding, cluster, doc, rule, workload

PATH, TAKE = f"{NATIVE}/updates", f"{NATIVE}/updates/take?namespace=shop"
OFFER = offers.Offer(digest=f"sha256:{'2' * 64}", over=f"sha256:{'1' * 64}", is_new=True)
CLAIM = {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]}


def service(name, namespace="shop", **spec):
    made = workload("Deployment", name, namespace, **spec)
    made["metadata"]["labels"] = {COMPOSE_PROJECT: namespace}
    return made


async def web(it):
    await it.world.cache.wait_revision(it.world.store.revision())
    return it.world.cache.snapshot.get(Deployment, "shop", "web")


async def offer(it):
    old = await web(it)
    record = {f"{offers.PREFIX}n1": offers.text(old, {"app:1": OFFER})}
    await it.world.store.commit(edit(old, with_annotations(old, record)))


async def test_a_viewer_sees_the_last_check_and_an_editor_checks_only_its_namespace():
    async def check(workloads):
        asked.extend(str(each.key.namespace) for each in workloads)
        problem = Unavailable("the registry limits requests")
        return {(each.key, "app:1"): problem for each in workloads}

    asked = []
    async with cluster(tags=lambda: SimpleNamespace(check=check)) as it:
        await it.put(service("web"), service("web", "bank"))
        await offer(it)
        (seen,) = (await it.ask("vera", "POST", f"{PATH}/check")).json()["items"]
        assert (seen["state"], seen["checked"], asked) == ("Offered", False, [])
        (seen,) = (await it.ask("ed", "POST", f"{PATH}/check")).json()["items"]
        assert asked == ["shop"]
        assert "limits requests" in seen["notes"][0]
        for query in ("namespace=bank", "namespace=bank&workload=Deployment/web"):
            assert await it.code("ed", "GET", f"{PATH}?{query}") == 403
        assert await it.code("ed", "GET", f"{PATH}?namespace=shop&workload=Pod/web") == 404
        assert await it.code("", "GET", f"{PATH}?namespace=shpo") == 404


async def test_a_search_for_newer_versions_needs_the_right_of_a_check():
    async def newer_versions(workloads):
        asked.extend(each.key.namespace for each in workloads)
        return {}

    asked = []
    async with cluster(tags=lambda: SimpleNamespace(newer_versions=newer_versions)) as it:
        await it.put(service("web"), service("web", "bank"))
        for user, namespaces in ("vera", []), ("ed", ["shop"]):
            assert await it.code(user, "POST", f"{PATH}/versions") == 200
            assert asked == namespaces


async def test_an_update_needs_the_rights_to_every_member_and_its_files():
    async with cluster() as it:
        role = doc("Role", "deploy", rules=[rule("get list patch", "deployments", "apps")])
        await it.put(service("web"), service("db", **HOST_PATH))
        await it.put(role, binding("dan", "deploy", of="Role"))
        await offer(it)
        assert "hostPath" in (await it.ask("ed", "POST", TAKE)).json()["message"]
        await it.put(service("db", **CLAIM))
        assert "files" in (await it.ask("dan", "POST", TAKE)).json()["message"]
        assert await it.code("vera", "POST", TAKE) == 403
        assert await it.code("ed", "POST", f"{TAKE}&dryRun=All") == 200
        assert not digests.is_taken(await web(it))
        assert await it.code("ed", "POST", TAKE) == 200
        assert digests.of(await web(it)) == {"app:1": OFFER.digest}


async def test_a_pull_needs_the_rights_of_an_update():
    pull = f"{PATH}/pull?service=web&image=app:1&policy=Always&namespace="
    async with cluster() as it:
        await it.put(service("web"), service("web", "bank"))
        assert await it.code("ed", "POST", f"{pull}shop") == 200
        assert await it.code("ed", "POST", f"{pull}bank") == 403
        assert await it.code("ed", "GET", f"{PATH}/next?namespace=bank&image=app:1") == 403
        assert await it.code("vera", "POST", f"{pull}shop") == 403
        assert await it.code("vera", "POST", f"{PATH}/history?namespace=shop") == 403
        await it.put(service("db", **HOST_PATH))
        assert await it.code("ed", "POST", f"{pull}shop") == 403


async def test_no_controller_sees_an_up_without_its_pulled_image():
    async with cluster() as it:
        await it.put(service("web"))
        await web(it)
        snapshot = it.world.cache.snapshot
        shop = snapshot.get(Namespace, "", "shop")
        await it.world.store.commit(pulled.record(shop, "app:1", OFFER.digest, "id", snapshot, 0))
        seen = []
        it.world.cache.observe(lambda new, _: seen.append(new))
        body = {"items": [service("web", hostname="edited")], "takeImages": True}
        assert await it.code("ed", "POST", f"{NATIVE}/apply", body) == 200
        await it.put(service("web"))
        await web(it)
        wanted = [digests.of(new) for new in seen if isinstance(new, Deployment)]
        assert wanted == [{"app:1": OFFER.digest}] * 2
