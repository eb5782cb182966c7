"""Which images a backup holds, and which of them a restore imports."""

from types import SimpleNamespace

from edgek.backup import images
from edgek.backup.plan import Plan

NAME = "docker.io/library/app:1"


def host(**ids):
    """A lone host, which publishes no Images, with an imported id for each architecture."""

    async def listing():
        return [
            {"name": NAME, "architecture": architecture, "id": f"sha256:{id}", "imported": True}
            for architecture, id in ids.items()
        ]

    async def store():
        return SimpleNamespace(list=listing)

    docs = {"Node": [{"metadata": {"name": "n1"}}], "Image": []}
    return SimpleNamespace(
        config=SimpleNamespace(node_name="n1"), images=store,
        store=SimpleNamespace(list=lambda kind: SimpleNamespace(docs=docs[kind])),
    )  # fmt: skip


async def test_each_architecture_is_saved_and_restored():
    found, missing, _ = await images.listing(host(amd64="a", arm64="b"), None)
    assert ([item["id"] for item in found], missing) == (["a", "b"], {})
    saved = [{**item, "path": item["id"]} for item in found]
    plan = Plan(writes=[SimpleNamespace(doc={"image": "app:1"})])
    assert await images.wanted(host(amd64="a"), saved, plan, "shop") == (["b"], [])
    assert await images.wanted(host(amd64="c"), saved, plan, "shop") == (
        ["b"], [f"another image {NAME}"],
    )  # fmt: skip
