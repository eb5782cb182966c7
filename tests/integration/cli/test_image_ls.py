"""`edgek image ls` for an editor of one namespace, with a kubeconfig."""

from tests.integration.cli.helpers import create
from tests.support.server.accesskit import serving_tls
from tests.support.server.command import Edgek

ITEM = {"id": "a" * 64, "sizeBytes": 5, "imported": True, "pods": [], "nodes": ["n1"]}


class Store:
    async def list_cluster(self):
        return [{"name": "all:1", **ITEM}]

    async def list_for(self, namespace):
        return [{"name": f"{namespace}:1", **ITEM}]


async def images():
    return Store()


async def test_an_editor_gets_the_images_of_the_contexts_namespace_without_nodes(tmp_path):
    async with serving_tls(tmp_path / "state", images=images) as site:
        edgek = Edgek(site.world, tmp_path)
        await edgek("create", "namespace", "shop")
        editor = ("--kubeconfig", await create(edgek, "ed", "--role=edit", "-n", "shop"))
        listed = (await edgek(*editor, "image", "ls")).split()
        assert "shop:1" in listed
        assert not {"NODES", "n1"} & {*listed}
        assert "forbidden" in await edgek(*editor, "image", "ls", "-n", "default", code=1)
        assert {"all:1", "n1"} <= {*(await edgek("image", "ls")).split()}
