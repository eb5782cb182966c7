"""A GitSource that waits for an image holds up no other."""

import trio

from edgek.api.codec import structure_lenient
from edgek.config import Config
from edgek.sources.cluster import SourceCluster
from edgek.sources.gitsource.repository import Repositories
from tests.fakes.slow_images import SlowImages
from tests.fakes.store import MemoryStore
from tests.support.services.gitkit import gitsource, maps


async def test_another_source_is_read_during_a_pull(repo, tmp_path):
    repo.commit({"shop/compose.yaml": "services: {app: {image: app}}", "maps/a.yaml": maps("a")})
    config = Config(node_name="n", state_dir=tmp_path)
    images = SlowImages(["/db"])
    repositories = Repositories(config, SourceCluster(MemoryStore(config), images.open))
    names = {}

    async def read(path):
        source = structure_lenient(gitsource(url=f"file://{repo.path}", path=path))
        _, built = await repositories.read(source, {}, {})
        names[path] = [manifest.key.name for manifest in built.manifests]

    with trio.fail_after(300):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(read, "shop")
            await images.started.wait()
            await read("maps")
            assert names == {"maps": ["a"]}
            images.finish.set()
    assert "app-db" in names["shop"]
    assert not (tmp_path / ".checkout").exists()
