"""Points and replicas are damaged at random. A restore gives the right bytes, or names the file."""

import os
import shutil
from functools import partial
from pathlib import PurePath
from random import Random

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.controllers.storage import switch
from edgek.errors import Conflict
from edgek.storage.copies.damage_gate import Damaged, DamageGate
from edgek.storage.copies.interface import copy_name
from edgek.storage.layout import on_disk
from edgek.storage.worker.attributes import ACL
from tests.integration.storage.copies.copying import fill, pair, pytestmark, successor  # noqa: F401
from tests.integration.storage.copies.point_project import Project
from tests.simulation.seeds import seeds
from tests.support.storage.acls import acl
from tests.support.storage.damaging import KINDS, damage, flip

SKIPPED = ("device", "samba", "foreign-acl")  # No copy can have all of their metadata.
LINKED = {"dir/file", "link"}  # They are one file.


@pytest.fixture
async def project(pair):  # noqa: F811
    top = pair.source
    fill(top)
    for name in ("samba", "foreign-acl", "acl", *(f"dir/{number}" for number in range(4))):
        (top / name).write_text(name)
    os.setxattr(top / "samba", "security.NTACL", b"rights")
    os.setxattr(top / "foreign-acl", ACL, acl(group=4, mask=4, others=4, users={1000: 0}))
    os.setxattr(top / "acl", ACL, acl(group=4, mask=6, others=0, groups={0: 6}))
    os.mknod(top / "device", 0o020666, os.makedev(1, 9))
    await trio.sleep(0.1)  # The files must not count as just changed.
    return Project(pair)


def files(side, top):
    """Describe the files without their directories' times and their other names."""
    found = side(top).items()
    return {
        name: (mode, ids, content, link, extended)
        for name, (mode, ids, _, content, link, _, extended) in found
        if name not in SKIPPED
    }


def damage_some(data, rng):
    """Return the names of the damaged paths."""
    damaged = set()
    for _ in range(2):
        paths = (p for p in sorted(data.rglob("*")) if p.name not in SKIPPED)
        path = rng.choice([p for p in paths if damaged.isdisjoint((p, *p.parents))])
        if not any(other.exists() and path.exists() and other.samefile(path) for other in damaged):
            damaged.add(damage(path, rng.choice(KINDS)))
    names = {str(path.relative_to(data)) for path in damaged}
    return names if names.isdisjoint(LINKED) else names | LINKED


def edit(top, rng):
    for path in sorted(top.glob("dir/[0-9]")):
        path.write_bytes(rng.randbytes(20))
    (top / "dir.txt").write_bytes(rng.randbytes(20))
    (top / f"new-{rng.random()}").touch()


def is_named(name, error, damaged=frozenset()):
    """An error names ten paths, and only counts the further ones, which must be `damaged`."""
    paths = {name, *map(str, PurePath(name).parents)}
    is_counted = error.message.endswith(" more") and not paths.isdisjoint(damaged)
    return is_counted or any(repr(path) in error.message for path in paths)


async def refused_and_agreed(gate, attempt):
    with pytest.raises(Damaged) as refusal:
        await attempt()
    with pytest.raises(Conflict):
        gate.agree(refusal.value.facts["damage"], ObjectKey("PersistentVolumeClaim", "a", "other"))
    with pytest.raises(Damaged):
        await attempt()
    gate.agree(refusal.value.facts["damage"], None)
    await attempt()
    return refusal.value


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("way", ["rewind", "new volume"])
async def test_a_point_gives_the_right_bytes_or_leaves_the_named_file(project, way, seed):
    rng, live, volumes = Random(f"{way} {seed}"), project.live, project.volumes
    await project.take("one")
    wanted = files(project.tree, live)
    damaged = damage_some(await project.path("one"), rng)
    await project.take("two")
    assert files(project.tree, await project.path("two")) == wanted
    edit(live, rng)
    await project.take("present")
    present = files(project.tree, live)

    if way == "rewind":
        restore = partial(project.begin_restore, "one", "present")
    else:
        finish = partial(switch.switch, snapshot=project.snapshot, keep=False)
        restore = partial(
            volumes.replacement.restore_all, [project.rig.volume()], {project.uid: "one"}, finish
        )
    error = await refused_and_agreed(volumes.damage, restore)

    if way == "rewind":
        await project.restored()
    else:
        live = max(project.rig.directory.glob("pvc-*"), key=lambda path: len(path.name))
    restored = files(project.tree, live)
    assert any(is_named(name, error) for name in damaged)
    for name in restored.keys() | wanted.keys():
        if restored.get(name) != wanted.get(name):
            assert is_named(name, error, damaged)
            assert name not in present or restored.get(name) == present[name]


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("way", ["rewind", "new volume"])
async def test_a_flipped_bit_is_named_and_never_restored(project, way, seed):
    rng, live, volumes = Random(f"flip {way} {seed}"), project.live, project.volumes
    await project.take("one")
    await volumes.copies.checks.complete_digests(copy_name(project.uid, "one"))
    wanted = files(project.tree, live)
    data = await project.path("one")
    flipped = {f"dir/{number}" for number in rng.sample(range(4), 2)}
    for name in flipped:
        flip(data / name, rng.randrange(len(name)))
    edit(live, rng)
    await project.take("present")
    present = files(project.tree, live)

    async def restore():
        volume = project.rig.volume()
        if way == "rewind":
            await project.survey("one", request="r")
            await project.begin_restore("one", "present", "r")
        else:
            finish = partial(switch.switch, snapshot=project.snapshot, keep=False)
            await volumes.replacement.restore_all([volume], {project.uid: "one"}, finish)

    error = await refused_and_agreed(volumes.damage, restore)
    if way == "rewind":
        await project.restored()
    else:
        live = max(project.rig.directory.glob("pvc-*"), key=lambda path: len(path.name))
    assert all(repr(name) in error.message for name in flipped)
    assert files(project.tree, live) == wanted | {name: present[name] for name in flipped}


@pytest.mark.parametrize("seed", seeds(2))
async def test_a_replica_and_its_trash_entry_are_right_or_name_the_file(project, pair, seed):  # noqa: F811
    rng, copies = Random(seed), pair.far.copies
    gate = DamageGate(copies._context, copies)
    pair.name = "replica-c"
    await pair.send()
    wanted = files(pair.near.tree, pair.source)
    damaged = damage_some(data := await copies.path(pair.name), rng)
    error = await refused_and_agreed(gate, partial(gate.check, data, "the replica"))
    assert any(is_named(name, error) for name in damaged)

    await copies.checks.refetch(pair.name)
    await pair.send()
    assert files(pair.far.tree, await copies.path(pair.name)) == wanted
    await copies.discard(pair.name)
    (entry,) = await pair.far.volumes.trash()
    assert await gate.check(entry.path, "the entry") == []

    damaged = damage_some(entry.path, rng)
    error = await refused_and_agreed(gate, partial(gate.check, entry.path, "the entry"))
    restored = files(pair.far.tree, await pair.far.volumes.restore(entry.name, successor(pair)))
    for name in restored.keys() | wanted.keys():
        assert restored.get(name) == wanted.get(name) or is_named(name, error, damaged)
    assert not list((entry.directory / on_disk.TRASH).iterdir())


async def test_an_agreement_covers_only_the_damage_that_was_shown(project):
    await project.take("one")
    gate, data = project.volumes.damage, await project.path("one")
    damage(data / "dir.txt", "truncate")
    await refused_and_agreed(gate, partial(gate.check, data, "it"))
    assert await gate.check(data, "it", within="dir") == []
    damage(data / "dir/0", "remove")
    with pytest.raises(Damaged, match="'dir/0' is missing"):
        await gate.check(data, "it")


async def test_a_check_counts_only_for_the_request_that_made_it(project):
    await project.take("one")
    gate, data = project.volumes.damage, await project.path("one")
    of = project.volumes.findings.of
    for request in ("first", ""):
        assert await gate.check(data, "it", findings=of(request)) == []
    damage(data / "dir/0", "remove")
    assert await gate.check(data, "it", findings=of("first")) == []
    for request in ("second", "second", ""):
        with pytest.raises(Damaged, match="'dir/0' is missing"):
            await gate.check(data, "it", findings=of(request))


async def test_a_point_without_a_listing_is_neither_restored_nor_linked(project):
    await project.take("one")
    os.truncate((await project.path("one")).with_name("listing"), 40)
    with pytest.raises(Damaged, match="listing that cannot be read") as refusal:
        await project.begin_restore("one", "one")
    assert not refusal.value.facts
    await project.take("two")
    assert files(project.tree, await project.path("two")) == files(project.tree, project.live)


async def test_an_entry_that_a_release_has_trashed_is_used_without_a_comparison(project):
    await project.take("one")
    await project.volumes.copies.discard((await project.path("one")).parents[1].name)
    (entry,) = await project.volumes.trash()
    shutil.rmtree(entry.path.with_name(f".{entry.name}"))
    assert await project.volumes.damage.check(entry.path, "the entry") == []
