"""Which container a plain Docker command means, against a real API server."""

import re
import shlex

import pytest

from edgek.api.meta import ObjectKey
from edgek.api.stored import project_record
from edgek.cluster.store.api import Delete
from tests.support.server.command import edgek as edgek

FILE = """
services:
  db: {image: db, container_name: "${BOX:-pg_box}", hostname: aaa, labels: [tier=data]}
  dns: {image: dns, container_name: AdGuard, network_mode: host}
  gateway: {image: proxy, container_name: gateway, hostname: aaa}
  my_web: {image: web, hostname: aaa}
  other: {image: web, container_name: pod}
"""


async def apply(edgek, name):
    folder = edgek.home / name
    folder.mkdir()
    (folder / "compose.yaml").write_text(FILE)
    await edgek("apply", "-f", str(folder))


def replicas(edgek, project, service):
    return edgek.world.store.get(ObjectKey("Deployment", project, service))["spec"]["replicas"]


async def test_names_are_known_with_and_without_the_record(edgek):
    await apply(edgek, "blog")
    listing = ("ps", "-a", "--format", "{{.Names}}")
    names = "AdGuard\nblog-my_web-1\ngateway\npg_box\npod\n"
    assert await edgek(*listing) == names
    await edgek.world.store.commit([Delete(project_record.key_of("blog"))])
    assert await edgek(*listing) == names.lower()
    assert await edgek("logs", "pod") == "one\ntwo\n", "a pod comes first"


async def test_nothing_stops_unless_each_name_means_one_container(edgek):
    await apply(edgek, "blog")
    await apply(edgek, "shop")
    assert "blog and shop each have" in await edgek("stop", "gateway", code=1)
    assert "no such container: typo" in await edgek("stop", "-n", "blog", "gateway", "typo", code=1)
    assert await edgek("-n", "shop", "stop", "gateway", "pg_box") == "gateway\npg_box\n"
    assert [replicas(edgek, project, "gateway") for project in ("blog", "shop")] == [1, 0]


@pytest.mark.long
@pytest.mark.parametrize(
    "line",
    ["inspect -f x pg_box", "port pg_box", "pause pg_box", "kill pg_box", "login", "container ls"],
)
async def test_the_line_for_another_verb_of_docker_works(edgek, line, monkeypatch):
    await apply(edgek, "blog")
    remedies = re.findall("`edgek (.*?)`", await edgek(*line.split(), code=2))
    assert remedies
    for remedy in remedies:
        if line == "login":
            remedy = remedy.replace("PROJECT", "blog").replace("USER", "me --docker-password-stdin")
        if remedy.startswith("compose config"):  # It is for the project's folder.
            monkeypatch.chdir(edgek.home / "blog")
            assert "tier: data" in await edgek(*shlex.split(remedy))
        else:
            await edgek(*shlex.split(remedy), stdin=b"word\n")
