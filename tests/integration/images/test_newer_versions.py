"""`edgek update` tells of the newer versions that Debian's docker-registry has."""

import json
import shutil
import socket
import subprocess
import time

import pytest

from edgek.api.apps import Deployment
from edgek.api.stored import digests
from edgek.controllers.runtime.writes import edit
from edgek.images.tags.checks import Checker
from edgek.images.tags.registry import Registries
from edgek.util.net.http_client import fetch
from tests.support.benches.tagkit import digest
from tests.support.isolation import free_port
from tests.support.pods.registry import CONFIG, MANIFEST
from tests.support.polling import until
from tests.support.server.command import Edgek
from tests.support.server.serverkit import serving

pytestmark = [
    pytest.mark.skipif(not shutil.which("docker-registry"), reason="needs docker-registry"),
]
LINK = "https://git.test/team/web"


@pytest.fixture
def registry(tmp_path):
    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    port, file = free_port(), tmp_path / "registry.yaml"
    address = f"127.0.0.1:{port}"
    file.write_text(f"version: 0.1\nstorage: {{inmemory: {{}}}}\nhttp: {{addr: '{address}'}}")
    (tmp_path / "registries.conf").write_text(
        f'[[registry]]\nlocation = "{address}"\ninsecure = true\n'
    )
    with subprocess.Popen(["docker-registry", "serve", file], stderr=subprocess.DEVNULL) as server:
        try:
            until(listens, "the registry listens")
            yield address
        finally:
            server.kill()


async def push(registry, tags, year):
    """Give one image without layers these tags, and return its digest."""
    base = f"http://{registry}/v2/web"
    labels = {"org.opencontainers.image.source": LINK}
    created = f"{year}-03-01T10:00:00.123456789Z"
    config = json.dumps({"created": created, "config": {"Labels": labels}}).encode()
    upload = (await fetch("POST", f"{base}/blobs/uploads/", timeout_s=30)).headers["location"]
    await fetch("PUT", f"{upload}&digest={digest(config)}", body=config, timeout_s=30)
    entry = {"mediaType": CONFIG, "digest": digest(config), "size": len(config)}
    body = json.dumps(
        {"schemaVersion": 2, "mediaType": MANIFEST, "config": entry, "layers": []}
    ).encode()
    for tag in tags.split():
        url, headers = f"{base}/manifests/{tag}", {"Content-Type": MANIFEST}
        assert (await fetch("PUT", url, headers=headers, body=body, timeout_s=30)).status == 201
    return digest(body)


async def test_a_newer_version_is_told_and_never_taken(registry, tmp_path):
    def checker():
        return Checker(world.cache, world.store, "n1", Registries(tmp_path), time.time)

    await push(registry, "20.04.1", 2020)
    pulled = await push(registry, "1.25.4 1.25.4-ls7", 2024)
    await push(registry, "1.25.5 1.25.5-ls8", 2025)
    await push(registry, "1.26.0 1.27.0-rc1 1.27.0-alpine 2 2.0.0 latest", 2026)
    image, file = f"{registry}/web:1.25.4", tmp_path / "compose.yaml"
    services = {
        "web": {"image": image},
        "fixed": {"image": f"{registry}/web:1.25.5@{pulled}"},
        "gone": {"image": f"{registry}/gone:1.0@{pulled}"},
        "built": {"image": f"{registry}/web:1.25.4-ls7@{pulled}"},
        "local": {"image": image, "pull_policy": "never"},
    }
    file.write_text(json.dumps({"name": "blog", "services": services}))
    async with serving(tags=checker) as world:
        edgek = Edgek(world, tmp_path)
        await edgek("apply", "-f", str(file))
        await world.cache.wait_revision(world.store.revision())
        old = world.cache.snapshot.get(Deployment, "blog", "web")
        new = digests.with_record(old, digests.Digests(first={image: [pulled]}), "n1")
        await world.store.commit(edit(old, new))
        before = world.store.revision()

        print(said := await edgek("update"))
        assert f"service web of blog: {image} -> 1.25.5, 1.26.0, 2.0.0 ({LINK})\n" in said
        assert "2.0.0 is a new major version, which may need more than a new tag" in said
        assert f"Follow its upgrade notes ({LINK})." in said
        assert "1.25.4-ls7 is incomplete: edgek cannot compare a tag of this form" in said
        assert "gives no list of this image's tags" in said
        assert "without the old digest, into the Compose file" in said
        answer = json.loads(await edgek("update", "--all", "-o", "json"))
        found = {it["service"]: it["tags"] for it in answer["newerVersions"]}
        assert found == {
            "built": [],
            "fixed": ["1.26.0", "2.0.0"],
            "gone": [],
            "web": ["1.25.5", "1.26.0", "2.0.0"],
        }
        assert {it["state"] for it in answer["items"]} == {"Current"}
        assert world.store.revision() == before
