"""The manifests folder starts no Compose service without its claims, or twice on the same data."""

from types import SimpleNamespace

import pytest

from edgek.api.document import annotations_of
from edgek.api.meta import ObjectKey
from edgek.api.stored import data_switch
from edgek.cli.console import Terminal
from edgek.cluster.store.api import Delete, Replace
from edgek.errors import FieldError
from edgek.procedures.manifests import projects
from edgek.sources import process
from edgek.sources.filedrop.status import health
from tests.fakes.slow_images import SlowImages
from tests.shell.sources.filedrop.busy_folder import (
    DEADLINE_S,
    says,
    world,  # noqa: F401
)
from tests.shell.sources.filedrop.watched_folder import directory, manifest, quick  # noqa: F401

# ruff: noqa: F811
pytestmark = pytest.mark.real_clock

COMPOSE = "name: shop\nservices: {app: {image: app, volumes: ['./data:/data']}}"
APP = ObjectKey("Deployment", "shop", "app")


@pytest.mark.parametrize("paths", [["/db"], None])
async def test_only_the_project_waits_for_its_pull(world, paths):
    images = SlowImages(paths)
    world.write("compose.yaml", COMPOSE)
    async with world.agent(DEADLINE_S, images.open):
        await says(world, "compose.yaml", "waiting for the pull of app")
        world.write("other.yaml", manifest("other"))
        await world.value_is("other", "1")
        assert not world.store.get(APP)
        images.finish.set()
        await world.state_is("compose.yaml", "Applied")
        claim = world.store.get(ObjectKey("PersistentVolumeClaim", "shop", "app-db"))
        assert bool(claim) == bool(paths)


async def test_a_renamed_service_never_runs_beside_the_old_one(world):
    def services():
        return [doc["metadata"]["name"] for doc in world.store.list("Deployment").docs]

    world.write("compose.yaml", COMPOSE.replace("app:", "first:"))
    async with world.agent(DEADLINE_S):
        await world.state_is("compose.yaml", "Applied")
        world.write("compose.yaml", COMPOSE)
        await world.until(lambda: "app" in services())
        assert services() == ["app"]
    # Without its record, the project is as if another source had delivered it.
    (record,) = world.store.list("ConfigMap", "kube-system").docs
    await world.store.commit(
        [Delete(ObjectKey("ConfigMap", "kube-system", record["metadata"]["name"]))]
    )
    world.write("compose.yaml", COMPOSE.replace("app:", "last:"))
    async with world.agent(DEADLINE_S):
        await says(world, "compose.yaml", "last would run beside app")
        assert services() == ["app"]
        await world.store.commit([Delete(APP)])
        await world.until(lambda: services() == ["last"])


async def test_an_apply_says_that_the_folder_still_delivers_the_project(world, capsys):
    world.write("compose.yaml", COMPOSE)
    async with world.agent(DEADLINE_S):
        await world.state_is("compose.yaml", "Applied")
    records = {"items": world.store.list("ConfigMap", "kube-system").docs}
    client = SimpleNamespace(get=lambda _: records)
    for project, warns in (("shop", True), ("blog", False)):
        previews = [{"namespace": project, "before": world.store.get(APP)}]
        projects.warn_of_other_sources(client, Terminal(), project, previews)
        assert ("deletes its workloads" in capsys.readouterr().err) == warns


WITH_VOLUME = "name: shop\nservices: {app: {image: app, volumes: ['db:/db']}}\nvolumes: {db: }"
SHOP = ObjectKey("Namespace", "", "shop")


@pytest.mark.parametrize("is_removed_between", [False, True])
async def test_a_renamed_volume_waits_for_an_answer_that_holds_once(world, is_removed_between):
    def mounted():
        volumes = world.store.get(APP)["spec"]["template"]["spec"]["volumes"]
        return volumes[0]["persistentVolumeClaim"]["claimName"]

    async def answer(value):
        doc = world.store.get(SHOP)
        meta = {**doc["metadata"], "annotations": {data_switch.ANSWER: value}}
        await world.store.commit([Replace(SHOP, {**doc, "metadata": meta})])

    world.write("compose.yaml", WITH_VOLUME)
    async with world.agent(DEADLINE_S):
        await world.state_is("compose.yaml", "Applied")
        if is_removed_between:
            await world.store.commit([Delete(APP)])
        await answer("another")
        world.write("compose.yaml", WITH_VOLUME.replace("db:", "new:"))
        await says(world, "compose.yaml", "app leaves its data in the volume db")
        assert is_removed_between or mounted() == "db"
        await answer(health(world.drop._complaints.values()).facts[data_switch.DIGEST])
        await world.state_is("compose.yaml", "Applied")
        assert mounted() == "new"
        assert data_switch.ANSWER not in annotations_of(world.store.get(SHOP))


async def test_a_project_whose_data_docker_has_is_not_reported_as_invalid(world, monkeypatch):
    async def build(*_, **__):
        error = FieldError("volumes", "Docker has its data", code=data_switch.IN_DOCKER)
        return process.Built(errors=(error,))

    monkeypatch.setattr(process, "build", build)
    world.write("compose.yaml", WITH_VOLUME)
    async with world.agent(DEADLINE_S):
        await world.state_is("compose.yaml", data_switch.IN_DOCKER)
