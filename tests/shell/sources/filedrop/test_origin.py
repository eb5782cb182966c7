"""The file drop deletes only what this installation has seen leave this very folder."""

import json
import time
from pathlib import Path

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Apply, Delete
from edgek.sources.filedrop import listing, records, task
from edgek.sources.filedrop.core import FileOrigin
from edgek.util.birth import birth_ns
from tests.fakes.store import MemoryStore
from tests.shell.sources.filedrop.watched_folder import (  # noqa: F401
    directory,
    key,
    manifest,
    quick,
    world,
)

# ruff: noqa: F811

FIXTURES = Path(__file__).parents[4] / "fixtures" / "filedrop"
RECORD = records.key_of("n", "shop.yaml")


async def deploy(world, *, released):
    """With `released`, the record is left as an earlier release writes it."""
    world.write("shop.yaml", manifest("x", "y"))
    async with world.agent():
        await world.rest()
    if released:
        doc = records.document(*records.parse(world.store.get(RECORD)))
        del doc["data"]["origin"]
        await world.store.commit([Apply(RECORD, doc)])


@pytest.fixture(params=["new installation", "new folder"])
def replace(request, world, monkeypatch):
    if not birth_ns(str(world.directory)):
        pytest.skip("this file system keeps no birth times")

    def replace():
        if request.param == "new installation":
            monkeypatch.setattr(MemoryStore, "node_id", "another")
        else:  # It has the same inode number, and was made later.
            later_ns = time.time_ns() + 5 * 10**9
            monkeypatch.setattr(listing, "birth_ns", lambda _: later_ns)

    return replace


@pytest.mark.parametrize("released", [False, True])
async def test_the_objects_of_a_replaced_folder_stay(world, replace, released):
    await deploy(world, released=released)
    (world.directory / "shop.yaml").unlink()
    replace()
    for _ in range(2):
        async with world.agent():
            await world.rest()
            assert (world.value("x"), world.value("y")) == ("1", "1")
            assert "(ConfigMap default/x, ConfigMap default/y)" in world.state("shop.yaml").message
    async with world.agent():
        await world.rest()
        await world.store.commit([Delete(key("x")), Delete(key("y"))])
        assert world.drop.status() == ()
    async with world.agent():
        await world.rest()
        assert world.store.get(RECORD) is None


async def test_a_shorter_file_in_a_replaced_folder_deletes_only_what_it_has_listed(world, replace):
    await deploy(world, released=False)
    world.write("shop.yaml", manifest("x", value="2"))
    replace()
    async with world.agent():
        await world.rest()
        assert (world.value("x"), world.value("y")) == ("2", "1")
        assert "default/y kept until a file lists it again" in world.state("shop.yaml").message
        (world.directory / "shop.yaml").unlink()
        await world.rest()
        assert (world.value("x"), world.value("y")) == (None, "1")
        world.write("other.yaml", manifest("y"))
        await world.rest()
        (world.directory / "other.yaml").unlink()
        await world.rest()
        assert (world.value("y"), world.drop.status()) == (None, ())


@pytest.mark.parametrize("released", [False, True])
async def test_a_restart_or_an_upgrade_replaces_nothing(world, released):
    await deploy(world, released=released)
    (world.directory / "shop.yaml").unlink()
    async with world.agent():
        await world.rest()
        assert (world.value("x"), world.drop.status()) == (None, ())


async def test_an_upgrade_notes_the_origin_once_and_applies_nothing_again(world):
    await deploy(world, released=True)
    await world.store.commit([Delete(key("y"))])
    async with world.agent():
        await world.rest()
    origin = FileOrigin(world.store.node_id, (birth_ns(str(world.directory)),))
    assert (records.parse(world.store.get(RECORD))[1].origin, world.value("y")) == (origin, None)
    revision = world.store.revision()
    async with world.agent():
        await world.rest()
    assert world.store.revision() == revision


def test_a_folder_that_is_made_again_has_another_birth_time(tmp_path):
    (folder := tmp_path / "folder").mkdir()
    if not (first := birth_ns(str(folder))):
        pytest.skip("this file system keeps no birth times")
    (folder / "file").touch()
    (folder / "file").unlink()
    assert birth_ns(str(folder)) == first
    deadline = time.monotonic() + 5
    while birth_ns(str(folder)) == first:  # The kernel's clock has steps of some milliseconds.
        assert time.monotonic() < deadline
        folder.rmdir()
        folder.mkdir()


@pytest.mark.parametrize(
    ("name", "origin"),
    [
        ("without-origin", FileOrigin()),
        ("with-origin", FileOrigin("5f3c9e01a7b2d468", (1799000000123456789, 1799000500000000000))),
    ],
)
def test_every_form_of_a_record_is_read(name, origin):
    data = json.loads((FIXTURES / f"{name}.json").read_text())
    node, applied = records.parse({"metadata": {"name": RECORD.name}, "data": data})
    assert (applied.origin, applied.listed) == (origin, (key("shop"),))
    assert applied.held == {ObjectKey("Secret", "default", "old")}
    assert records.document(node, applied)["data"].items() >= data.items()


@pytest.mark.parametrize("target", ["apps/shop.yaml", "apps/shop/main.yml"])
async def test_a_file_that_is_moved_into_a_subfolder_keeps_its_objects(world, target, monkeypatch):
    monkeypatch.setattr(task, "MOVED_S", 0.05)
    await deploy(world, released=False)
    (moved := world.directory / target).parent.mkdir(parents=True)
    async with world.agent():
        (world.directory / "shop.yaml").rename(moved)
        assert f"it is now {target}" in (await world.state_is("shop.yaml", "ManifestMoved")).message
    async with world.agent():
        await world.state_is("shop.yaml", "ManifestMoved")
        assert world.value("x") == "1"
        moved.rename(world.directory.parent / "shop.yaml")
        await world.value_is("x", None)


async def test_a_link_that_is_moved_into_a_subfolder_keeps_its_objects(world, tmp_path):
    (outside := tmp_path / "outside").mkdir()
    (outside / "web.yaml").write_text(manifest("x"))
    (world.directory / "shop").symlink_to(outside)
    (world.directory / "apps").mkdir()
    async with world.agent():
        await world.rest()
        (world.directory / "shop").rename(world.directory / "apps" / "shop")
        await world.rest()
        assert (world.state("shop/web.yaml").state, world.value("x")) == ("ManifestMoved", "1")


@pytest.mark.parametrize(("is_replaced", "value"), [(True, "1"), (False, None)])
async def test_an_emptied_linked_folder_keeps_its_objects_only_if_it_is_another(
    world, tmp_path, monkeypatch, is_replaced, value
):
    """Another disk may have a folder with the same inode number at the link's target."""
    (target := tmp_path.resolve() / "disk").mkdir()
    births = {str(target): 1_700_000_000 * 10**9}
    monkeypatch.setattr(listing, "birth_ns", lambda path: births.get(path, 0))
    (file := target / "web.yaml").write_text(manifest("x"))
    (world.directory / "shop").symlink_to(target)
    async with world.agent():
        await world.value_is("x", "1")
        await world.rest()

    file.unlink()
    if is_replaced:
        births[str(target)] += 10**9
    async with world.agent():
        await world.rest()
        assert world.value("x") == value


async def test_a_spare_copy_that_sorts_first_takes_nothing(world):
    await deploy(world, released=False)
    world.write("shop-old.yaml", manifest("x", value="last week"))
    async with world.agent():
        await world.rest()
        assert (world.state("shop.yaml").state, world.value("x")) == ("Applied", "1")
        assert "take the duplicates out of shop-old.yaml" in world.state("shop-old.yaml").message
        (world.directory / "shop-old.yaml").unlink()
        await world.rest()
        assert (world.value("x"), world.value("y")) == ("1", "1")
