"""What a node asks a registry about architectures, and what it makes of the answers."""
# ruff: noqa: F811

import json

import pytest
import trio

from edgek.api.codec import unstructure_part
from edgek.api.kinds.node import HeldImage, NodeImages
from edgek.api.kinds.pod_state import created_at
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.store.api import PutStatus
from edgek.controllers.scheduler.architectures import wait_s
from edgek.controllers.scheduler.placement import place
from edgek.errors import RuntimeFailed
from edgek.host.runtime.model import Image
from edgek.images import platforms
from edgek.images.tags import mirrors, registry
from tests.shell.images.sharing_hosts import MEMBER, rest, world  # noqa: F401
from tests.support.benches.tagkit import Hosts
from tests.support.paths import FIXTURES
from tests.support.pods.podman_rig import pod_document

WEB = "reg.test/web:latest"
ROOM = {"cpu": "4", "memory": "8Gi", "pods": "100"}


@pytest.fixture
def hosts(monkeypatch, tmp_path):
    made = Hosts()
    monkeypatch.setattr(registry, "fetch", made.fetch)
    monkeypatch.setattr(mirrors, "ETC", tmp_path / "etc")
    monkeypatch.setenv("HOME", str(tmp_path))
    return made


def other(world, architecture, held=(), **stored):
    if not world.store.list("Node").docs[1:]:
        world.create("Node", "pi")
    status = {
        "nodeInfo": {"architecture": architecture}, "allocatable": ROOM,
        "conditions": [{"type": "Ready", "status": "True"}],
        "imageStore": unstructure_part(NodeImages(images=held)) | stored,
    }  # fmt: skip
    world.store.commit_now([PutStatus(ObjectKey("Node", "", "pi"), status)])


async def pending(world, architecture="arm64", image=WEB):
    await world.add("a")
    other(world, architecture)
    spec = pod_document("web", container={"image": image})["spec"]
    world.create("Pod", "web", namespace="default", spec=spec | {"nodeName": None})
    await rest()
    return world.cache.snapshot.get(Pod, "default", "web")


def refusal(world, pod):
    return "".join(place(pod, world.cache.snapshot).refused.get("pi", ()))


@pytest.mark.parametrize("form", ["index", "manifest", "digest"])
async def test_a_host_is_refused_until_the_tag_gains_its_architecture(
    world, autojump_clock, hosts, form
):
    digest = hosts.push("web", amd64="1", s390x="1")
    if form == "manifest":
        config = hosts.keep({"architecture": "amd64", "os": "linux"})
        hosts.tags["web"] = hosts.keep({"config": {"digest": config}})
    image = f"{WEB}@{digest}" if form == "digest" else WEB
    pod = await pending(world, image=image)
    built = "amd64" if form == "manifest" else "amd64 and s390x"
    assert refusal(world, pod) == f"node(s) were arm64, but image {image} is only for {built}"
    hosts.methods()
    revision = world.store.revision()
    await trio.sleep(platforms.AGAIN_S)
    assert (hosts.methods(), world.store.revision()) == (["HEAD"], revision)
    hosts.push("web", amd64="2", arm64="2")
    await trio.sleep(platforms.AGAIN_S)
    assert bool(refusal(world, pod)) == (form == "digest")


async def test_a_host_keeps_what_it_pulled_before_the_tag_moved(world, autojump_clock, hosts):
    hosts.push("web", amd64="1")
    pod = await pending(world)
    other(world, "arm64", (HeldImage(id="b" * 64, names=(WEB,)),))
    await rest()
    assert not refusal(world, pod)


@pytest.mark.parametrize("document", [None, [], {"manifests": [{"platform": 7}]}])
async def test_without_a_usable_answer_the_pod_does_not_wait(
    world, autojump_clock, hosts, document
):
    hosts.tags["web"] = "" if document is None else hosts.keep(document)
    pod = await pending(world)
    assert hosts.asked
    assert (refusal(world, pod), wait_s(pod, world.cache.snapshot, created_at(pod))) == ("", 0)


async def test_a_cluster_of_one_architecture_asks_nothing(world, autojump_clock, hosts):
    hosts.push("web", s390x="1")
    pod = await pending(world, "amd64")
    assert (hosts.asked, world.hosts["a"].health.image_store.platforms) == ([], ())
    assert wait_s(pod, world.cache.snapshot, created_at(pod)) == 0


async def test_an_image_that_its_host_cannot_run_is_explained_and_not_offered(
    world, autojump_clock, monkeypatch
):
    a, _ = await world.add("a", "b")
    a.runtime.local[WEB] = Image("c" * 64, architecture="s390x")
    await a.collector.refresh()
    assert "is for s390x, but this host is amd64" in await a.gets(WEB)
    await a.sharing.listed()
    assert [held.names for held in a.health.image_store.images] == [()]

    async def pull(*_, **__):
        raise RuntimeFailed('no image found in manifest list for architecture amd64, variant ""')

    monkeypatch.setattr(a.runtime, "pull", pull)
    assert "is for other architectures, but this host is amd64" in await a.gets("reg.test/x:1")


async def test_a_stored_answer_counts_over_an_earlier_one(world, autojump_clock, hosts):
    pod = await pending(world)
    stored = json.loads((FIXTURES / "platforms/level-4.json").read_text())
    other(world, "arm64", **stored)
    await rest()
    assert refusal(world, pod).endswith("is only for amd64 and s390x")
