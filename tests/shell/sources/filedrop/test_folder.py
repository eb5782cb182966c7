"""The manifests folder as one intent: moves between files, failed writes, and symbolic links.

The tests use real git, rsync and inotify. Where it matters that the folder is not quiet yet, the
quiet time is an hour until the test ends it, so that no result depends on the machine's speed.
"""

import os
import shutil
import subprocess

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.sources.filedrop import watching
from tests.shell.sources.filedrop.busy_folder import busy, world
from tests.shell.sources.filedrop.watched_folder import (  # noqa: F401
    WatchedFolder,
    directory,
    key,
    manifest,
    opened,
    quick,
)

__all__ = ["busy", "world"]


SHOP = ObjectKey("Namespace", "", "shop")
STAYS = manifest("stays")
MOVES = "apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n---\n" + manifest(
    "moves", namespace="shop"
)
BOTH = f"{STAYS}---\n{MOVES}"


def run(*command, cwd=None):
    env = {**os.environ, "GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_SYSTEM": os.devnull}
    subprocess.run(command, cwd=cwd, env=env, check=True, capture_output=True)


def moved(world):
    """The uid of each object that moves, or None if it is deleted or being deleted."""
    docs = [world.store.get(k) for k in (SHOP, key("moves", "shop"))]
    return [
        doc["metadata"]["uid"] if doc and not doc["metadata"].get("deletionTimestamp") else None
        for doc in docs
    ]


async def applied(world, name="a.yaml"):
    await world.state_is(name, "Applied")
    uids = moved(world)
    assert None not in uids
    return uids


async def kept(world, words, name="a.yaml"):
    await world.until(lambda: f"kept until {words}" in world.state(name).message)


def commit(repository, tag, files):
    if not (repository / ".git").exists():
        run("git", "init", "-q", cwd=repository)
    for path in repository.glob("*.yaml"):
        path.unlink()
    for name, text in files.items():
        (repository / name).write_text(text)
    run("git", "add", "-A", cwd=repository)
    run(
        "git",
        "-c",
        "user.name=t",
        "-c",
        "user.email=t@example.org",
        "commit",
        "-m",
        tag,
        cwd=repository,
    )
    run("git", "tag", tag, cwd=repository)


LAYOUTS = {
    "joined": {"a.yaml": BOTH},
    "split": {"a.yaml": STAYS, "b.yaml": MOVES},
    "swapped": {"a.yaml": MOVES, "b.yaml": STAYS},
    "renamed": {"0.yaml": STAYS, "z.yaml": MOVES},
}


async def in_force(world, files, prefix=""):
    wanted = [(prefix + n, "Applied", text.count("kind:"), "") for n, text in sorted(files.items())]
    await world.until(
        lambda: [(s.file, s.state, s.objects, s.message) for s in world.drop.status()] == wanted
    )


@pytest.mark.parametrize("prefix", ["", "repo/"])
async def test_git_checkouts_keep_the_objects_that_move(world, busy, tmp_path, prefix):
    repository = world.directory
    if prefix:
        repository = tmp_path / "checkout"
        repository.mkdir()
        (world.directory / "repo").symlink_to(repository)
    for tag, files in LAYOUTS.items():
        commit(repository, tag, files)
    async with world.agent():
        await in_force(world, LAYOUTS["renamed"], prefix)
        uids = moved(world)
        for tag in [*LAYOUTS, "split", "joined", "swapped", "joined", "renamed", "swapped"]:
            await trio.to_thread.run_sync(run, "git", "-C", repository, "checkout", tag)
            await in_force(world, LAYOUTS[tag], prefix)
            await busy(world)
            assert moved(world) == uids, tag


@pytest.mark.skipif(not shutil.which("rsync"), reason="rsync is not installed")
@pytest.mark.parametrize("option", ["--delete-before", "--inplace", "--delay-updates"])
async def test_rsync_keeps_the_objects_that_move(world, busy, tmp_path, option):
    world.write("a.yaml", BOTH)
    async with world.agent():
        uids = await applied(world)
        for tag in ("split", "swapped", "renamed", "joined"):
            (source := tmp_path / tag).mkdir()
            for name, text in LAYOUTS[tag].items():
                (source / name).write_text(text)
            command = ("rsync", "-aI", "--delete", option, f"{source}/", world.directory)
            await trio.to_thread.run_sync(run, *command)
            await in_force(world, LAYOUTS[tag])
            await busy(world)
            assert moved(world) == uids, tag


async def test_edits_apply_at_once_and_deletions_when_the_folder_is_quiet(world, busy):
    world.write("a.yaml", manifest("x", "y"))
    world.write("b.yaml", manifest("z"))
    async with world.agent():
        await world.state_is("a.yaml", "Applied")
        await world.state_is("b.yaml", "Applied")
        world.write("a.yaml", manifest("x", "new", value="2"))
        (world.directory / "b.yaml").unlink()
        await kept(world, "the folder has been quiet for 3 s")
        await kept(world, "the folder has been quiet for 3 s", "b.yaml")
        assert [world.value(n) for n in ("x", "new", "y", "z")] == ["2", "2", "1", "1"]
        await busy(world)
        assert [world.value(n) for n in ("x", "new", "y", "z")] == ["2", "2", None, None]


async def test_a_temporary_file_starts_the_quiet_time_again(tmp_path):
    now = [0.0]

    async def unlisted(error):
        raise error

    watch = watching.DirectoryWatcher(tmp_path, lambda: now[0], set, lambda *_: None, unlisted)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch.follow)
        while not watch.identity:  # noqa: ASYNC110
            await trio.sleep(0.01)
        with opened(tmp_path / ".b.yaml.Xk3f9a") as file:
            for _ in range(3):
                file.write("#")
                file.flush()
                assert not watch.is_quiet()
                now[0] += watching.QUIET_S * 2
                assert watch.is_quiet()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("arrives", [True, False])
async def test_a_restart_in_the_middle_of_a_move(world, busy, arrives):
    world.write("a.yaml", BOTH)
    async with world.agent():
        uids = await applied(world)
        world.write("a.yaml", STAYS)
        await kept(world, "the folder")
    async with world.agent():
        await world.state_is("a.yaml", "Applied")
        world.write("c.yaml", manifest("c"))
        await world.value_is("c", "1")
        assert moved(world) == uids
        if arrives:
            world.write("b.yaml", MOVES)
        await busy(world)
        assert moved(world) == (uids if arrives else [None, None])


@pytest.mark.parametrize(
    "refused",
    [
        MOVES.replace("\ndata:", "\ndta:"),
        MOVES + "---\n" + manifest("lost", namespace="nowhere"),
        MOVES + "---\n" + STAYS,
        "#" * 100_001 + "\n" + MOVES,
    ],
    ids=["invalid", "refused by the store", "in conflict", "too large"],
)
async def test_a_move_into_a_file_that_is_refused(world, busy, refused):
    world.write("a.yaml", BOTH)
    async with world.agent():
        uids = await applied(world)
        world.write("a.yaml", STAYS)
        world.write("b.yaml", refused)
        await busy(world)
        await kept(world, "b.yaml is corrected or removed")
        world.write("b.yaml", MOVES)
        await busy(world)
        assert await applied(world, "b.yaml") == uids


@pytest.mark.parametrize("existed", [True, False])
@pytest.mark.parametrize("begun", ["", manifest("first") + "---\n"])
async def test_a_move_into_a_file_whose_writer_is_slow(world, existed, begun):
    world.write("a.yaml", BOTH)
    if existed:
        world.write("b.yaml", "# nothing yet\n")
    async with world.agent():
        uids = await applied(world)
        with opened(world.directory / "b.yaml") as file:
            file.write(begun)
            file.flush()
            world.write("a.yaml", STAYS)
            await trio.sleep(watching.QUIET_S * 4)
            assert (moved(world), world.value("first")) == (uids, None)
            file.write(MOVES)
        await world.rest()
        assert await applied(world, "b.yaml") == uids


async def test_a_write_that_is_never_closed_delays_deletions_only_for_a_while(world, monkeypatch):
    monkeypatch.setattr(watching, "WRITER_S", 0.2)
    world.write("a.yaml", manifest("x"))
    async with world.agent():
        await world.value_is("x", "1")
        with opened(world.directory / "b.yaml"):
            (world.directory / "a.yaml").unlink()
            await world.value_is("x", None)


@pytest.mark.parametrize("blank", [b"", b" \n\r\n", b"\xef\xbb\xbf\n", "\r\n".encode("utf-16")])
async def test_an_empty_file_is_a_failed_write(world, blank):
    world.write("a.yaml", BOTH)
    async with world.agent():
        uids = await applied(world)
        (world.directory / "a.yaml").write_bytes(blank)
        await world.rest()
        assert "the file is empty" in world.state("a.yaml").message
        assert "the file is empty" in dict(world.events())["ManifestInvalid"]
    async with world.agent():
        await world.rest()
        assert (world.state("a.yaml").state, moved(world)) == ("ManifestInvalid", uids)
        world.write("a.yaml", "".join(f"# {line}\n" for line in BOTH.splitlines()))
        await world.rest()
        assert (world.value("stays"), moved(world)) == (None, [None, None])


async def test_an_empty_file_keeps_only_namespaces_of_other_files(world):
    world.write("a.yaml", BOTH)
    async with world.agent():
        uids = await applied(world)
        world.write("b.yaml", "")
        (world.directory / "a.yaml").unlink()
        await world.rest()
        assert (world.value("stays"), moved(world)) == (None, [uids[0], None])
        (world.directory / "b.yaml").unlink()
        await world.rest()
        assert moved(world) == [None, None]


# --- symbolic links and names ----------------------------------------------------------------


@pytest.fixture
def outside(tmp_path):
    made = tmp_path / "outside" / "apps"
    made.mkdir(parents=True)
    (made / "web.yaml").write_text(manifest("x"))
    return made


def point(link, target):
    """Changes a link atomically, as kubelet and deployment tools do."""
    new = link.with_name("..new")
    new.symlink_to(target)
    new.rename(link)


async def test_a_linked_file_follows_its_target(world, outside):
    target = outside / "web.yaml"
    async with world.agent():
        (world.directory / "a.yaml").symlink_to("../outside/apps/web.yaml")
        await world.value_is("x", "1")
        uid = world.uid("x")
        target.write_text(manifest("x", value="in place"))
        await world.value_is("x", "in place")
        (outside / "new").write_text(manifest("x", value="renamed"))
        (outside / "new").rename(target)
        await world.value_is("x", "renamed")
        outside.parent.rename(outside.parent.with_name("gone"))
        await world.rest()
        assert f"target {target} does not exist" in world.state("a.yaml").message
        outside.mkdir(parents=True)
        target.write_text(manifest("x", value="back"))
        await world.value_is("x", "back")
        assert world.uid("x") == uid
        (world.directory / "a.yaml").unlink()
        await world.value_is("x", None)


async def test_a_folder_that_is_updated_like_a_kubernetes_volume(world):
    folder = world.directory

    def publish(version, files):
        (folder / f"..{version}").mkdir()
        for name, text in files.items():
            (folder / f"..{version}" / name).write_text(text)
        point(folder / "..data", f"..{version}")
        for name in files.keys() - set(os.listdir(folder)):
            (folder / name).symlink_to(f"..data/{name}")
        for link in folder.glob("*.yaml"):
            if link.name not in files:
                link.unlink()
        shutil.rmtree(folder / f"..{version - 1}", ignore_errors=True)

    publish(1, {"a.yaml": manifest("x", "y"), "b.yaml": manifest("z")})
    async with world.agent():
        await world.value_is("z", "1")
        await world.value_is("y", "1")
        uid = world.uid("y")
        for version in (2, 3):
            value = str(version)
            publish(version, {"a.yaml": manifest("x", value=value), "c.yaml": manifest("y")})
            await world.rest()
            assert (world.value("x"), world.uid("y"), world.value("z")) == (value, uid, None)
        assert [s.file for s in world.drop.status()] == ["a.yaml", "c.yaml"]


async def test_a_linked_folder_is_read_and_followed(world, outside):
    link = world.directory / "apps"
    async with world.agent():
        await world.rest()
        link.symlink_to(outside)
        await world.state_is("apps/web.yaml", "Applied")
        (outside / "more.yaml").write_text(manifest("y"))
        await world.value_is("y", "1")
        (outside / "more.yaml").unlink()
        await world.value_is("y", None)
        (release := outside.with_name("next")).mkdir()
        (release / "other.yaml").write_text(manifest("z"))
        point(link, release)
        await world.rest()
        assert (world.value("x"), world.value("z")) == (None, "1")
        link.unlink()
        await world.rest()
        assert (world.value("z"), world.drop.status()) == (None, ())


async def test_a_linked_folder_that_is_not_mounted_deletes_nothing(world, outside):
    (world.directory / "apps").symlink_to(outside)
    async with world.agent():
        await world.value_is("x", "1")
        outside.rename(outside.with_name("disk"))
        await world.rest()
        assert "does not exist" in world.state("apps/web.yaml").message
        outside.mkdir()  # the bare mount point
        await world.rest()
        assert (world.state("apps/web.yaml").state, world.value("x")) == ("ManifestKept", "1")


async def test_the_folder_itself_may_be_a_link(tmp_path, outside):
    link = tmp_path / "current"
    link.symlink_to(tmp_path / "later")
    world = WatchedFolder(link)
    await world.prepare()
    async with world.agent():
        await world.state_is("", "ManifestsUnavailable")
        (tmp_path / "later").mkdir()
        world.write("web.yaml", manifest("x", value="0"))
        await world.value_is("x", "0")
        point(link, outside)
        await world.value_is("x", "1")


async def test_links_that_lead_nowhere_are_reported(world):
    (world.directory / "loop.yaml").symlink_to("loop.yaml")
    (world.directory / "apps").symlink_to("nowhere")
    async with world.agent():
        await world.rest()
        assert "Too many levels" in world.state("loop.yaml").message
        assert world.state("").message.startswith("apps: the link cannot be followed: No such")


async def test_suffixes_are_read_in_any_case_and_near_misses_are_named(world):
    def named():
        return [s.message.partition(":")[0] for s in world.drop.status() if not s.file]

    for name in ("web.yaml.txt", "agent.toml", "README.md"):
        world.write(name, manifest("unread"))
    world.write("a.YML", manifest("x"))
    async with world.agent():
        await world.rest()
        world.write("b.Yaml", manifest("y"))
        world.write("db.YML.disabled", manifest("unread"))
        await world.rest()
        assert [world.value(name) for name in ("x", "y", "unread")] == ["1", "1", None]
        assert named() == ["db.YML.disabled", "web.yaml.txt"]
        (world.directory / "web.yaml.txt").rename(world.directory / "web.yaml")
        await world.value_is("unread", "1")
        assert named() == ["db.YML.disabled"]


async def test_python_is_never_run_and_the_status_gives_the_remedy(world):
    mark = world.directory / "ran"
    world.write("app.py", f"open({str(mark)!r}, 'w').close()\n")
    world.write("overlay.yaml", "base: app.py\n")
    async with world.agent():
        await world.rest()
        world.write("later.py", "")
        await world.rest()
        messages = sorted(status.message for status in world.drop.status())
    assert [m.partition(":")[0] for m in messages] == ["app.py", "later.py", "overlay.yaml"]
    assert all("never runs Python" in m and "`edgek render" in m for m in messages)
    assert not mark.exists()
