"""The file drop on a real directory with real inotify, over the store without a disk."""

import math
import os
from pathlib import Path

import orjson
import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Apply, Create, Delete, Replace, Scale
from edgek.controllers.admission.reserved import RECORDS_NAMESPACE
from edgek.errors import StoreUnavailable
from edgek.sources.filedrop import core, records, task, watching
from edgek.sources.filedrop.status import FileStatus
from tests.shell.sources.filedrop.watched_folder import (
    WatchedFolder,
    directory,
    key,
    manifest,
    namespace,
    opened,
    quick,
    world,
)
from tests.support.benches.controllerkit import deployment_yaml
from tests.support.objects.jobkit import job_doc

__all__ = ["directory", "quick", "world"]


async def test_adding_applies_and_editing_updates(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")
        world.write("a.yaml", manifest("x", value="2"))
        await world.value_is("x", "2")
        assert await world.state_is("a.yaml", "Applied") == FileStatus("a.yaml", "Applied", 1)


async def test_what_lies_there_at_the_start_is_applied(world: WatchedFolder):
    world.write("a.yaml", manifest("x"))
    world.write(
        "b.json",
        '{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"y"},"data":{"value":"7"}}',
    )
    async with world.agent():
        await world.value_is("x", "1")
        await world.value_is("y", "7")


async def test_an_object_taken_out_of_a_file_is_deleted(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x", "y"))
        await world.value_is("y", "1")
        world.write("a.yaml", manifest("x"))
        await world.value_is("y", None)
        assert world.value("x") == "1"


async def test_deleting_the_file_deletes_its_objects(world: WatchedFolder):
    await world.store.commit(
        [
            Create(
                key("mine"),
                {
                    "apiVersion": "v1",
                    "kind": "ConfigMap",
                    "metadata": {"name": "mine", "namespace": "default"},
                    "data": {"value": "0"},
                },
            )
        ]
    )
    async with world.agent():
        world.write("a.yaml", manifest("x", "y"))
        await world.value_is("y", "1")
        (world.directory / "a.yaml").unlink()
        await world.value_is("x", None)
        await world.value_is("y", None)
        assert world.value("mine") == "0"
        await world.rest()
        assert world.store.list("ConfigMap", RECORDS_NAMESPACE).docs == ()
        assert world.state("a.yaml").state == ""


async def test_a_file_deleted_while_the_agent_is_down(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")
        await world.rest()
    (world.directory / "a.yaml").unlink()
    async with world.agent():
        await world.value_is("x", None)


async def test_a_file_edited_while_the_agent_is_down(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x", "y"))
        await world.value_is("y", "1")
    world.write("a.yaml", manifest("x", value="2"))
    async with world.agent():
        await world.value_is("x", "2")
        await world.value_is("y", None)


async def test_a_restart_changes_nothing(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x", "y"))
        await world.value_is("y", "1")
        await world.rest()
    await world.store.commit(
        [
            Apply(
                key("x"),
                {
                    "apiVersion": "v1",
                    "kind": "ConfigMap",
                    "metadata": {"name": "x", "namespace": "default"},
                    "data": {"value": "by hand"},
                },
            )
        ]
    )
    before = world.store.revision()
    async with world.agent():
        await world.state_is("a.yaml", "Applied")
        await world.rest()
    assert world.store.revision() == before
    assert world.value("x") == "by hand"


async def test_saving_again_is_a_new_intent(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")
        await world.rest()
        await world.store.commit([Delete(key("x"))])
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")


async def test_what_people_deleted_since_is_told_with_the_way_back(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x", "y"))
        await world.value_is("y", "1")
        await world.rest()
        await world.store.commit([Delete(key("x"))])
        told = "1 of its 2 objects deleted since (ConfigMap default/x); save the file again to "
        assert world.state("a.yaml") == FileStatus("a.yaml", "Applied", 1, f"{told}recreate them")
    async with world.agent():
        await world.rest()
        assert world.value("x") is None
        assert world.state("a.yaml").message.startswith(told)
        (world.directory / "a.yaml").open("a").close()  # as `touch` does
        await world.value_is("x", "1")
        await world.rest()
        assert world.state("a.yaml") == FileStatus("a.yaml", "Applied", 2)


async def test_level_means_all_that_was_done_before_the_question_is_in_force(world: WatchedFolder):
    async with world.agent() as told:
        for n in range(5):
            world.write("a.yaml", manifest("x", value=str(n)))
            await told.drop.level()
            assert world.value("x") == str(n)
        (world.directory / "a.yaml").unlink()
        async with trio.open_nursery() as nursery:  # each that asks is told
            for _ in range(3):
                nursery.start_soon(told.drop.level)
        assert world.value("x") is None
        world.directory.rename(world.directory.with_name("away"))
        await told.drop.level()
        world.directory.with_name("away").rename(world.directory)
    async with world.agent() as told:
        world.write("b.yaml", manifest("y"))
        await told.drop.level()
        assert world.value("y") == "1", "while the directory is first looked at"


async def test_renaming_is_safe(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")
        await world.rest()
        uid = world.uid("x")
        (world.directory / "a.yaml").rename(world.directory / "b.yaml")
        await world.state_is("b.yaml", "Applied")
        await world.until(lambda: world.state("a.yaml").state == "")
        assert world.uid("x") == uid
        assert "ManifestConflict" not in {reason for reason, _ in world.events()}
        (world.directory / "b.yaml").unlink()
        await world.value_is("x", None)


async def test_renaming_while_the_agent_is_down_is_safe(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")
        await world.rest()
    uid = world.uid("x")
    (world.directory / "a.yaml").rename(world.directory / "b.yaml")
    async with world.agent():
        await world.state_is("b.yaml", "Applied")
        await world.rest()
        assert world.uid("x") == uid


async def test_an_editor_that_saves_by_removing_deletes_nothing(world: WatchedFolder, monkeypatch):
    monkeypatch.setattr(watching, "SETTLE_S", 5.0)
    async with world.agent():
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")
        uid = world.uid("x")
        (world.directory / "a.yaml").rename(world.directory / "a.yaml~")
        await trio.sleep(0.05)
        (world.directory / "a.yaml").write_text(manifest("x", value="2"))
        await world.value_is("x", "2")
        assert world.uid("x") == uid


async def test_an_invalid_file_is_told_and_changes_nothing(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")
        world.write("a.yaml", manifest("x", value="2").replace("\ndata:", "\ndta:"))
        status = await world.state_is("a.yaml", "ManifestInvalid")
        assert status.message.startswith("a.yaml:4:1: dta: unknown field")
        await world.rest()
        assert world.value("x") == "1"
        assert ("ManifestInvalid", status.message) in world.events()
        world.write("a.yaml", manifest("x", value="3"))
        await world.value_is("x", "3")
        await world.state_is("a.yaml", "Applied")


async def test_a_file_is_all_or_nothing(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x") + "---\n" + manifest("y").replace("\ndata:", "\ndta:"))
        await world.state_is("a.yaml", "ManifestInvalid")
        await world.rest()
        assert world.value("x") is None


async def test_a_half_written_file_is_not_applied(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x", "y"))
        await world.value_is("y", "1")
        with opened(world.directory / "a.yaml") as file:
            file.write(manifest("x", value="2"))  # valid by itself, and half
            file.flush()
            await world.rest()
            assert (world.value("x"), world.value("y")) == ("1", "1")
            file.write("---\n" + manifest("y", value="2"))
        await world.value_is("y", "2")


async def test_a_half_written_file_found_at_the_start_is_waited_for(
    world: WatchedFolder, monkeypatch
):
    async with world.agent():
        world.write("a.yaml", manifest("x", "y"))
        await world.value_is("y", "1")
        await world.rest()
    monkeypatch.setattr(task, "SETTLE_S", 5.0)
    with opened(world.directory / "a.yaml") as file:
        file.write(manifest("x", value="2"))
        file.flush()
        async with world.agent():
            await trio.sleep(0.15)
            assert (world.value("x"), world.value("y")) == ("1", "1")
            file.write("---\n" + manifest("y", value="2"))
            file.close()
            await world.value_is("y", "2")


async def test_the_same_object_in_two_files(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")
        world.write("b.yaml", manifest("x", "y", value="2"))
        status = await world.state_is("b.yaml", "ManifestConflict")
        assert "also in a.yaml" in status.message
        await world.rest()
        assert (world.value("x"), world.value("y")) == ("1", None)
        (world.directory / "a.yaml").unlink()
        await world.value_is("x", "2")
        await world.value_is("y", "2")


async def test_a_missing_directory_deletes_nothing_and_is_awaited(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")
        await world.rest()
        away = world.directory.with_name("away")
        world.directory.rename(away)
        status = await world.state_is("", "ManifestsUnavailable")
        assert "what was applied from it stays (1 object)" in status.message
        await trio.sleep(0.2)
        assert world.value("x") == "1"
        away.rename(world.directory)
        await world.state_is("", "")
        world.write("a.yaml", manifest("x", value="2"))
        await world.value_is("x", "2")


async def test_a_directory_that_comes_later(directory: Path):
    world = WatchedFolder(directory / "deep" / "er")
    await world.prepare()
    async with world.agent():
        await world.state_is("", "ManifestsUnavailable")
        world.directory.mkdir(parents=True)
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")


async def test_an_empty_directory_in_the_place_of_ours_deletes_nothing(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")
        await world.rest()
    world.directory.rename(world.directory.with_name("unmounted"))
    world.directory.mkdir()
    async with world.agent():
        status = await world.state_is("a.yaml", "ManifestKept")
        assert "the directory was replaced or unmounted" in status.message
        await world.rest()
        assert world.value("x") == "1"
        # The same file there is the same intent; then deleting it counts.
        world.write("a.yaml", manifest("x"))
        await world.state_is("a.yaml", "Applied")
        (world.directory / "a.yaml").unlink()
        await world.value_is("x", None)


async def test_removing_the_whole_directory_deletes_nothing(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")
        await world.rest()
        (world.directory / "a.yaml").unlink()
        world.directory.rmdir()
        await world.state_is("", "ManifestsUnavailable")
        await trio.sleep(0.2)
        assert world.value("x") == "1"


async def test_an_object_made_anew_by_hand_is_not_the_files(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")
        await world.rest()
        doc = world.store.get(key("x"))
        assert doc is not None
        await world.store.commit([Delete(key("x"))])
        fresh = {k: doc[k] for k in ("apiVersion", "kind")}
        fresh |= {"metadata": {"name": "x", "namespace": "default"}, "data": {"value": "hand"}}
        await world.store.commit([Create(key("x"), fresh)])
        (world.directory / "a.yaml").unlink()
        await world.until(lambda: world.state("a.yaml").state == "")
        assert world.value("x") == "hand"


async def test_hidden_and_temporary_files_are_ignored(world: WatchedFolder):
    async with world.agent():
        for name in (".a.yaml", "a.yaml~", "#a.yaml#", ".a.yaml.swp", "a.txt", "a.toml"):
            (world.directory / name).write_text(manifest("x"))
        world.write("b.yaml", manifest("y"))
        await world.value_is("y", "1")
        await world.rest()
        assert world.value("x") is None
        assert [s.file for s in world.drop.status()] == ["b.yaml"]


async def test_a_namespace_that_comes_later(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x", namespace="shop"))
        status = await world.state_is("a.yaml", "ManifestRefused")
        assert status.message.startswith("a.yaml:3:")
        assert 'namespaces "shop" not found' in status.message
        world.write("z.json", '{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"shop"}}')
        await world.until(lambda: world.value("x", "shop") == "1")
        await world.state_is("a.yaml", "Applied")


async def test_the_first_start_ever(directory: Path):
    """Namespace default is made by a controller, perhaps a moment after the files are read."""
    world = WatchedFolder(directory)
    world.write("a.yaml", manifest("x"))
    async with world.agent():
        await world.value_is("x", "1")
        assert world.state("a.yaml").state in ("Applied", "Pending")


async def test_a_namespace_in_the_same_file(world: WatchedFolder):
    async with world.agent():
        text = manifest("x", namespace="shop")
        world.write(
            "a.yaml", text + "---\napiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n"
        )
        await world.until(lambda: world.value("x", "shop") == "1")


async def test_a_file_put_back_while_its_namespace_is_being_deleted(
    world: WatchedFolder, monkeypatch
):
    """What it brings would be deleted with what is still there."""
    monkeypatch.setattr(task, "RETRY_S", 3600)  # the namespace's end is what it waits for
    monkeypatch.setattr(task, "RETRY_MAX_S", 3600)
    shop = ObjectKey("Namespace", "", "shop")
    await world.store.commit([Create(shop, namespace("shop"))])
    await world.store.commit([Delete(shop, add_finalizers=("kubernetes",))])
    async with world.agent():
        text = "apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n---\n"
        world.write("a.yaml", text + manifest("x", namespace="shop"))
        status = await world.state_is("a.yaml", "ManifestPending")
        assert "Namespace shop is being deleted" in status.message
        assert world.value("x", "shop") is None
        await world.store.commit([Replace(shop, namespace("shop"))])  # without the finalizer
        await world.until(lambda: world.value("x", "shop"))
        assert not world.store.get(shop)["metadata"].get("deletionTimestamp")


async def test_a_pod_that_its_namespace_forbids(world: WatchedFolder):
    space = (
        "apiVersion: v1\nkind: Namespace\nmetadata:\n  name: safe\n  labels:\n"
        "    pod-security.kubernetes.io/enforce: restricted\n"
    )
    pod = (
        "apiVersion: v1\nkind: Pod\nmetadata: {name: p, namespace: safe}\n"
        "spec: {containers: [{name: c, image: x:1}]}\n"
    )
    async with world.agent():
        world.write("a.yaml", f"{space}---\n{pod}")
        status = await world.state_is("a.yaml", "ManifestRefused")
        assert 'violates PodSecurity "restricted:latest"' in status.message


async def test_a_node_port_that_is_taken_is_refused_until_it_is_free(world: WatchedFolder):
    service = (
        "apiVersion: v1\nkind: Service\nmetadata: {name: NAME}\nspec:\n  type: NodePort\n"
        "  ports: [{port: 80, nodePort: 30080}]\n"
    )
    async with world.agent():
        world.write("a.yaml", service.replace("NAME", "a"))
        await world.state_is("a.yaml", "Applied")
        world.write("b.yaml", service.replace("NAME", "b"))
        status = await world.state_is("b.yaml", "ManifestRefused")
        assert status.message.startswith("b.yaml:6:")
        assert "belongs to Service default/a" in status.message
        (world.directory / "a.yaml").unlink()
        await world.state_is("b.yaml", "Applied")


async def test_a_renamed_service_keeps_its_port(world: WatchedFolder):
    service = (
        "apiVersion: v1\nkind: Service\nmetadata: {name: NAME}\nspec:\n  type: NodePort\n"
        "  ports: [{port: 80, nodePort: 30080}]\n"
    )
    async with world.agent():
        world.write("a.yaml", service.replace("NAME", "web"))
        await world.state_is("a.yaml", "Applied")
        world.write("a.yaml", service.replace("NAME", "shop"))
        await world.until(lambda: world.store.get(ObjectKey("Service", "default", "shop")))
        assert world.store.get(ObjectKey("Service", "default", "web")) is None
        await world.rest()
        assert "ManifestRefused" not in dict(world.events())


async def test_what_may_not_change_is_refused_with_its_place(world: WatchedFolder):
    deployment = (
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: d}\nspec:\n"
        "  selector: {matchLabels: {app: LABEL}}\n"
        "  template:\n    metadata: {labels: {app: LABEL}}\n"
        "    spec: {containers: [{name: c, image: i}]}\n"
    )
    async with world.agent():
        world.write("a.yaml", deployment.replace("LABEL", "one"))
        await world.state_is("a.yaml", "Applied")
        world.write("a.yaml", deployment.replace("LABEL", "two"))
        status = await world.state_is("a.yaml", "ManifestRefused")
        assert status.message.startswith("a.yaml:5:")
        assert "spec.selector" in status.message
        world.write("a.yaml", deployment.replace("LABEL", "one"))
        await world.state_is("a.yaml", "Applied")


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (b"\x00\x01\x02", "binary"),
        (b"x" * 100_001, "more than the limit"),
        (b"a: [", "a.yaml:2:1"),
        (b"\xff\xfe\x00", "UTF-16"),
        (b"kind: Pod\n", "apiVersion"),
    ],
)
async def test_bad_content_is_told(world: WatchedFolder, content: bytes, said: str):
    (world.directory / "a.yaml").write_bytes(content)
    async with world.agent():
        status = await world.state_is("a.yaml", "ManifestInvalid")
        assert said in status.message


async def test_folders_are_not_read_and_that_is_told_once(world: WatchedFolder, caplog):
    for name in ("old", ".git", "lost+found"):
        (world.directory / name).mkdir()
    (world.directory / "old" / "a.yaml").write_text(manifest("x"))
    async with world.agent():
        told = await world.state_is("", "ManifestFoldersIgnored")
        assert told.message.startswith("1 folder not read (first: old): only files directly")
        (world.directory / "old").rename(world.directory / ".old")
        await world.state_is("", "")
        (world.directory / "new").mkdir()
        await world.state_is("", "ManifestFoldersIgnored")
        world.drop._watching.start_over()
        await world.rest()
        assert world.value("x") is None
    assert len([r for r in caplog.records if "(first: new)" in r.getMessage()]) == 1


async def test_things_that_are_no_files(world: WatchedFolder):
    (world.directory / "dir.yaml").mkdir()
    os.mkfifo(world.directory / "pipe.yaml")
    (world.directory / "gone.yaml").symlink_to("nowhere")
    (world.directory / ".target").write_text(manifest("linked"))
    (world.directory / "link.yaml").symlink_to(".target")
    async with world.agent():
        await world.value_is("linked", "1")
        await world.state_is("dir.yaml", "ManifestInvalid")
        assert (
            "not a regular file" in (await world.state_is("pipe.yaml", "ManifestInvalid")).message
        )


async def test_a_link_made_while_running_is_seen(world: WatchedFolder):
    (world.directory / ".target").write_text(manifest("linked"))
    async with world.agent():
        (world.directory / "link.yaml").symlink_to(".target")
        await world.value_is("linked", "1")


async def test_names_that_are_not_utf8_are_told(world: WatchedFolder):
    fd = os.open(os.fsencode(world.directory) + b"/\xff.yaml", os.O_CREAT | os.O_WRONLY)
    os.write(fd, manifest("x").encode())
    os.close(fd)
    async with world.agent():
        await world.until(lambda: any("not UTF-8" in s.message for s in world.drop.status()))
        await world.rest()
        assert world.value("x") is None
        orjson.dumps([s.file + s.message for s in world.drop.status()])  # as `edgek status` does
        os.unlink(os.fsencode(world.directory) + b"/\xff.yaml")
        await world.until(lambda: not world.drop.status())


async def test_a_file_without_objects_comes_and_goes(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", "# nothing yet\n")
        await world.state_is("a.yaml", "Applied")
        (world.directory / "a.yaml").unlink()
        await world.until(lambda: not world.drop.status())


async def test_files_are_limited(world: WatchedFolder, monkeypatch):
    for name in ("a", "b", "c"):
        world.write(f"{name}.yaml", manifest(name))
    async with world.agent():
        await world.value_is("c", "1")
        await world.rest()
    monkeypatch.setattr(core, "FILES_MAX", 2)
    monkeypatch.setattr(watching, "FILES_MAX", 2)
    world.write("d.yaml", manifest("d"))
    async with world.agent():
        status = await world.state_is("", "ManifestLimit")
        assert "2 manifests beyond the first 2" in status.message
        await world.rest()
        assert (world.value("c"), world.value("d")) == ("1", None)
        world.write("e.yaml", manifest("e"))
        await world.until(lambda: "3 manifests" in world.state("").message)
        assert world.value("e") is None
        (world.directory / "a.yaml").unlink()
        (world.directory / "b.yaml").unlink()
        await world.value_is("d", "1")
        await world.value_is("a", None)
        assert world.value("c") == "1"


async def test_a_store_that_cannot_write_is_tried_again(world: WatchedFolder, monkeypatch):
    real, failing = world.store.commit, [3]

    async def commit(writes):
        if failing[0] and any(w.key == key("x") for w in writes):
            failing[0] -= 1
            raise StoreUnavailable("commit: No space left on device")
        return await real(writes)

    monkeypatch.setattr(world.store, "commit", commit)
    async with world.agent():
        world.write("a.yaml", manifest("x"))
        status = await world.state_is("a.yaml", "ManifestPending")
        assert "No space left" in status.message
        await world.value_is("x", "1")
        await world.state_is("a.yaml", "Applied")
    assert failing == [0]


async def test_a_manifest_waits_weeks_for_a_full_disk(world, monkeypatch, caplog, autojump_clock):
    """With fewer attempts than in real weeks, but more than a float can be doubled."""
    monkeypatch.setattr(task, "RETRY_MAX_S", 1500.0)
    real, attempts, applied = world.store.commit, [], trio.Event()
    full_until = trio.current_time() + 21 * 86_400

    async def commit(writes):
        if trio.current_time() < full_until:
            attempts.append(trio.current_time())
            raise StoreUnavailable("commit: No space left on device")
        written = await real(writes)
        applied.set()
        return written

    monkeypatch.setattr(world.store, "commit", commit)
    world.write("a.yaml", manifest("x"))
    os.utime(world.directory / "a.yaml", (1, 1))  # Its age is measured in real time.
    async with world.agent(deadline_s=math.inf):
        await applied.wait()
    assert world.value("x") == "1"
    assert 1100 < len(attempts) < 1300
    assert len([record for record in caplog.records if record.levelname == "WARNING"]) <= 2


async def test_a_crash_before_uids_were_recorded(world: WatchedFolder, monkeypatch):
    """The record says which objects; who they are is learnt at the next start."""
    real = world.store.commit

    async def commit(writes):
        if all(w.key.namespace == RECORDS_NAMESPACE for w in writes):
            raise StoreUnavailable("the agent died here")
        return await real(writes)

    with monkeypatch.context() as patch:
        patch.setattr(world.store, "commit", commit)
        async with world.agent():
            world.write("a.yaml", manifest("x"))
            await world.value_is("x", "1")
            await world.rest()
    (record,) = world.store.list("ConfigMap", RECORDS_NAMESPACE).docs
    parsed = records.parse(record)
    assert parsed is not None
    assert parsed[1].objects == {key("x"): ""}
    (world.directory / "a.yaml").unlink()
    async with world.agent():
        await world.value_is("x", None)


async def test_lost_events_mean_looking_at_everything(world: WatchedFolder):
    async with world.agent():
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")
        await world.rest()
        watch = world.drop._watching
        os.utime(world.directory / "a.yaml", (1, 1))
        lists = []
        monkeyed = watch._listed
        watch._listed = lambda *found: (lists.append(1), monkeyed(*found))
        watch.start_over()
        await world.until(lambda: lists)
        await world.rest()
        assert world.value("x") == "1"


# --- files of other hosts -------------------------------------------------------------------


async def test_hosts_that_let_go_of_one_object_at_once_leave_nothing(world: WatchedFolder):
    """Each saw it in the other's hands. What the other did is told by its record alone."""
    async with world.agent():
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")
        await of_another_host(world, "x", "1")
        (world.directory / "a.yaml").unlink()
        await world.rest()
        assert world.value("x") == "1"
        told = "removed, but ConfigMap default/x kept: also in theirs.yaml of node attic"
        assert world.state("a.yaml") == FileStatus("a.yaml", "Removed", 0, told)
        await world.store.commit([Delete(records.key_of("attic", "theirs.yaml"))])
        await world.value_is("x", None)
        await world.until(lambda: not world.store.list("ConfigMap", RECORDS_NAMESPACE).docs)


async def test_the_files_of_a_host_that_was_removed_hold_nothing(world: WatchedFolder):
    attic = ObjectKey("Member", "", "attic")
    await world.store.commit([Create(attic, {"metadata": {"name": "attic"}, "spec": {}})])
    async with world.agent():
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")
        await of_another_host(world, "x", "1")
        (world.directory / "a.yaml").unlink()
        await world.rest()
        assert world.value("x") == "1"
        await world.store.commit([Delete(attic)])
        await world.value_is("x", None)


async def test_an_object_that_another_host_deletes_a_moment_before_is_no_trouble(
    world: WatchedFolder, monkeypatch
):
    real = world.store.commit

    async def commit(writes):
        if any(isinstance(w, Delete) and w.key == key("x") for w in writes):
            await real([Delete(key("x"))])
            monkeypatch.setattr(world.store, "commit", real)
        return await real(writes)

    async with world.agent():
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")
        await world.rest()
        monkeypatch.setattr(world.store, "commit", commit)
        (world.directory / "a.yaml").unlink()
        await world.until(lambda: not world.store.list("ConfigMap", RECORDS_NAMESPACE).docs)
        assert "ManifestPending" not in dict(world.events())


async def test_a_file_put_back_while_another_host_holds_its_objects_is_in_force_again(
    world: WatchedFolder,
):
    """Also when that happened while the agent was down."""
    await of_another_host(world, "x", "1")
    world.write("a.yaml", manifest("x"))
    async with world.agent():
        await world.state_is("a.yaml", "Applied")
        (world.directory / "a.yaml").unlink()
        await world.rest()
        assert world.state("a.yaml").state != "Applied"
    world.write("a.yaml", manifest("x"))
    async with world.agent():
        await world.state_is("a.yaml", "Applied")
        await world.store.commit([Delete(records.key_of("attic", "theirs.yaml"))])
        world.write("b.yaml", manifest("y"))
        await world.value_is("y", "1")
        await world.rest()
        assert world.value("x") == "1"


async def of_another_host(world: WatchedFolder, name: str, value: str) -> None:
    """As replication brings it: the object, and the record of the file there."""
    doc = {
        "apiVersion": "v1", "kind": "ConfigMap", "data": {"value": value},
        "metadata": {"name": name, "namespace": "default"},
    }  # fmt: skip
    applied = core.Applied("theirs.yaml", "h", "dir", {key(name): "u"})
    record = records.document("attic", applied)
    await world.store.commit([
        Apply(key(name), doc), Apply(records.key_of("attic", "theirs.yaml"), record)
    ])  # fmt: skip


async def test_another_file_of_another_host_for_one_object_is_a_shown_conflict(world):
    await of_another_host(world, "a", "theirs")
    async with world.agent():
        world.write("mine.yaml", manifest("a", value="mine"))
        await world.value_is("a", "mine")
        await world.until(lambda: "ManifestContested" in dict(world.events()))
    told = dict(world.events())["ManifestContested"]
    assert told.startswith("mine.yaml: it changed ConfigMap default/a, which theirs.yaml of node ")
    assert "node attic also defines" in told


async def test_the_file_that_is_left_of_a_shown_conflict_is_in_force_again(world: WatchedFolder):
    await of_another_host(world, "a", "theirs")
    async with world.agent():
        world.write("mine.yaml", manifest("a", value="mine"))
        await world.value_is("a", "mine")
        await world.rest()
        await of_another_host(world, "a", "theirs, edited")
        await world.store.commit([Delete(records.key_of("attic", "theirs.yaml"))])
        await world.value_is("a", "mine")


async def test_the_same_file_on_two_hosts_is_one_intent(world):
    async with world.agent():
        await of_another_host(world, "a", "1")
        world.write("mine.yaml", manifest("a", "b"))
        await world.value_is("b", "1")
        await world.until(lambda: world.state("mine.yaml").state == "Applied")
        world.write("mine.yaml", manifest("b", value="2"))
        await world.value_is("b", "2")
        await world.rest()
    assert world.value("a") == "1", "the other host's file holds it"
    assert "ManifestContested" not in dict(world.events())


async def test_a_job_that_its_ttl_removed_is_not_created_again_at_the_next_start(world):
    job = ObjectKey("Job", "default", "work")
    world.write("job.json", orjson.dumps(job_doc(ttlSecondsAfterFinished=0)).decode())
    async with world.agent():
        await world.until(lambda: world.store.get(job))
        await world.store.commit([Delete(job)])
    async with world.agent():
        await world.rest()
        assert world.state("job.json").state == "Applied"
        assert world.store.get(job) is None


async def test_a_file_leaves_the_replicas_of_an_autoscaled_workload_alone(world: WatchedFolder):
    web = ObjectKey("Deployment", "default", "web")
    autoscaler = """---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, maxReplicas: 9}
"""

    async def replicas_after(stated: int, image: str) -> int:
        world.write("web.yaml", deployment_yaml(replicas=stated, image=image) + autoscaler)
        await world.until(lambda: image in str(world.store.get(web)))
        await world.rest()
        return world.store.get(web)["spec"]["replicas"]

    async with world.agent():
        assert await replicas_after(2, "img:1") == 2
        await world.store.commit([Scale(web, 7)])
        assert await replicas_after(3, "img:2") == 7
    async with world.agent():
        assert await replicas_after(4, "img:3") == 7
