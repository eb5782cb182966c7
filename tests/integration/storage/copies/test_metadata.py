"""Metadata that the real workers cannot copy from within their user namespaces."""

import errno
import os
import stat
import struct
import subprocess
import sys
from functools import partial

import pytest
import trio

from edgek.api.kinds.persistentvolume import PLACED, REWINDING
from edgek.controllers.storage import switch
from edgek.errors import Unavailable
from edgek.storage import archive
from edgek.storage.copies.interface import copy_name
from edgek.storage.programs import python_module
from edgek.storage.worker import attributes, jobs, listing
from edgek.storage.worker.attributes import ACL, DEVICE, OWNER
from edgek.storage.worker.transfer.damage import Damage
from edgek.storage.worker.transfer.skipped import read_skipped
from tests.integration.storage.copies.copying import disk, pair, pytestmark  # noqa: F401
from tests.support.storage.acls import acl
from tests.support.storage.copy_workers import Broken, Point

SAMBA = b"security.NTACL"
DEFAULT_ACL = b"system.posix_acl_default"
LOGIN = 1000  # a user of the host whom no container has
SKIPPED = {
    b"data/dev/again": {DEVICE},
    b"data/dev/random": {DEVICE},
    b"data/share": {SAMBA, DEFAULT_ACL},
    b"data/share/letter": {SAMBA},
    b"data/share/private": {ACL},
}


def mark(top):
    for name in ("dev", "share"):
        (top / name).mkdir()
    for name in ("share/letter", "share/private", "plain"):
        (top / name).write_text("one")
    for name in ("share", "share/letter"):
        os.setxattr(top / name, SAMBA, b"rights")
        os.setxattr(top / name, "user.colour", b"blue")
    os.setxattr(top / "share/private", ACL, acl(group=6, mask=6, others=4, users={LOGIN: 0}))
    os.setxattr(top / "share", DEFAULT_ACL, acl(group=5, mask=7, others=0, users={LOGIN: 7}))
    device(top / "dev/random")
    os.link(top / "dev/random", top / "dev/again")


def device(path):
    os.mknod(path, stat.S_IFCHR | 0o666, os.makedev(1, 9))


def mode(path):
    return stat.S_IMODE(path.stat().st_mode)


async def generation(both):
    return (await both.far.copies.path(both.name)).parent


async def test_a_replica_skips_and_names_and_then_stays_as_it_is(pair):  # noqa: F811
    top = pair.source
    pair.name = "replica-c"
    mark(top)
    os.link(top / "share/letter", top / "share/twin")
    (top / "theirs").write_text("one")
    os.chown(top / "theirs", LOGIN, LOGIN)
    expected = SKIPPED | {b"data/share/twin": {SAMBA}, b"data/theirs": {OWNER}}
    await trio.sleep(0.1)  # The files must not count as just changed.
    with (top / "share/letter").open("a"), (top / "share/private").open("a"):
        copy = await pair.send(verify=True)
        first = await generation(pair)
        assert copy.atomic
        assert copy.skipped.startswith("metadata of 7 files, such as './dev/again' (device node), ")
        assert read_skipped(first) == expected
        assert Damage(first).problems == {}
        assert (first / "data/share/letter").read_text() == "one"
        assert os.listxattr(first / "data/share/letter") == ["user.colour"]
        assert mode(first / "data/share/private") == 0o600

        again = await pair.send(verify=True)
        assert (again.written_bytes, again.skipped) == (0, copy.skipped)
        assert await generation(pair) == first

    (top / "plain").write_bytes(os.urandom(2 << 20))
    pair.sent, pair.cut_at = 0, 1 << 20
    with pytest.raises(Unavailable):
        await pair.send()
    (top / "dev/again").unlink()
    del expected[b"data/dev/again"]
    pair.cut_at = float("inf")
    await pair.send()
    assert read_skipped(await generation(pair)) == expected

    os.setxattr(top / "share/private", ACL, acl(group=6, mask=6, others=4, users={100007: 0}))
    (top / "dev/random").unlink()
    del expected[b"data/share/private"], expected[b"data/dev/random"]
    copy = await pair.send()
    assert read_skipped(await generation(pair)) == expected
    assert mode(await generation(pair) / "data/share/private") == 0o664

    await pair.far.copies.discard(pair.name)
    kept = (pair.far.rig.directory / ".edgek").rglob("*.json")
    assert any(copy.skipped in file.read_text() for file in kept)


async def test_a_restore_leaves_what_its_point_has_skipped(pair):  # noqa: F811
    top, rig, volumes = pair.source, pair.near.rig, pair.near.volumes
    volumes.copies = pair.near.copies
    vars(volumes).pop("snapshots", None)
    uid = pair.volume.claim_uid()
    mark(top)
    (top / "edited").write_text("one")
    os.setxattr(top / "edited", ACL, acl(group=4, mask=6, others=4, users={LOGIN: 6}))
    before = pair.near.tree(top)
    foreseen = await volumes.points.unportable(rig.volume())
    await trio.sleep(0.1)
    await volumes.points.take([rig.volume()], "one", lambda _: [])
    (top / "edited").write_text("two")
    os.setxattr(top / "edited", ACL, acl(group=4, mask=6, others=4, users={LOGIN: 0}))
    (top / "share/private").chmod(0o600)
    (top / "share/new").touch()
    os.setxattr(top / "share/letter", "user.colour", b"red")
    os.setxattr(top / "plain", SAMBA, b"later")
    (top / "jail").mkdir()
    (top / "jail/file").touch()
    device(top / "jail/null")
    await volumes.points.take([rig.volume()], "two", lambda _: [])
    await volumes.points.take([rig.volume()], "three", lambda _: [])
    third = (await volumes.copies.path(copy_name(uid, "three"))).parent
    assert read_skipped(third).items() >= SKIPPED.items()

    def finish(successors):
        return switch.switch(successors, volumes._context.snapshot, keep=False)

    findings = volumes.findings.of("")
    await volumes.rewinds.survey(rig.volume(), "one", (), findings)
    await volumes.rewinds.restore(
        [rig.volume()], "one", finish, saved={uid: "three"}, findings=findings
    )
    with trio.fail_after(60):
        while REWINDING in rig.volume().metadata.annotations:  # noqa: ASYNC110
            await trio.sleep(0.05)
    after = pair.near.tree(top)
    assert {name for name in after if after[name] != before.get(name)} == {
        *("edited", "plain", "jail", "jail/null")
    }
    assert before.keys() <= after.keys()
    assert os.getxattr(top / "plain", SAMBA) == b"later"
    assert ((top / "edited").read_text(), mode(top / "edited")) == ("one", 0o600)
    assert foreseen.startswith("metadata of 6 files")
    note = rig.volume().metadata.annotations[PLACED]
    assert f"The point lacks {foreseen}." in note
    assert note.endswith("have lost an ACL or attributes: 'edited'.")


async def test_a_duplicate_of_live_files_skips_the_same(pair, tmp_path):  # noqa: F811
    mark(pair.source)
    draft = tmp_path / "draft"
    await pair.near.copies.workers.run(
        "copy", jobs.DUPLICATE(source=str(pair.source), draft=str(draft))
    )
    assert (draft / "share/private").read_text() == "one"
    assert mode(draft / "share/private") == 0o600
    assert os.listxattr(draft / "share/letter") == ["user.colour"]
    assert os.listdir(draft / "dev") == []


async def test_data_that_is_put_into_a_folder_leaves_its_metadata(pair, tmp_path):  # noqa: F811
    top, source = pair.source, tmp_path / "source"
    mark(top)
    await pair.near.copies.workers.run("copy", jobs.DUPLICATE(source=str(top), draft=str(source)))
    (source / "dev").rmdir()
    before = pair.near.tree(top)
    (top / "plain").write_text("two")
    (top / "share/new").touch()
    os.setxattr(top / "share/letter", "user.colour", b"red")
    await pair.near.copies.workers.run(
        "put", jobs.PUT(folder=str(top), source=str(source), parts=[""])
    )
    assert pair.near.tree(top) | {".": before["."]} == before


@pytest.mark.parametrize("own", [[], ["plain"]])
async def test_a_file_that_is_put_over_an_acl_gains_no_right(pair, tmp_path, own):  # noqa: F811
    top, source = pair.source, tmp_path / "source"
    mark(top)
    (top / "plain").chmod(0o664)
    await pair.near.copies.workers.run("copy", jobs.DUPLICATE(source=str(top), draft=str(source)))
    (top / "plain").write_text("two")
    os.setxattr(top / "plain", ACL, acl(group=4, mask=6, others=0, users={LOGIN: 6}))
    job = {"folder": str(top), "source": str(source), "parts": [""], "spared": []}
    losing = partial(pair.near.copies.workers.query, "compare", jobs.LOSING_METADATA(**job))
    assert (await losing())["first"] == ["plain"]
    os.link(source / "share/letter", source / "share/twin")
    (source / "share/private").chmod(0o666)
    assert (await losing())["first"] == ["plain", "share/letter", "share/private"]
    await pair.near.copies.workers.run("put", jobs.PUT(**job, own=own))
    assert ((top / "plain").read_text(), mode(top / "plain")) == ("one", 0o640)
    assert mode(top / "share/private") == 0o600


def test_a_replaced_file_keeps_what_can_be_set_also_through_a_crash(tmp_path):
    (top := tmp_path / "source").mkdir()
    (file := top / "file").write_text("one")
    os.setxattr(file, "user.large", b"value")
    point = Point(top, tmp_path / "class", "snapshot-1")
    refuse = "from edgek.storage.worker import attributes; attributes.try_set = lambda *_: False"
    assert "user.large" in point.renew(first=refuse)["skipped"]
    file.write_text("two")
    with pytest.raises(Broken, match="code 9"):
        point.rewind(None, first="import os; os.rename = lambda *_: os._exit(9)")
    point.rewind(None)
    assert (file.read_text(), os.getxattr(file, "user.large")) == ("one", b"value")


def test_an_attribute_is_too_large_only_on_a_disk_with_room(tmp_path):
    with disk(tmp_path / "disk", "ext4", "64M") as place:
        (file := place / "file").touch()
        path = os.fsencode(file)
        entry = listing.entry(path, file.stat())
        refused = {b"user.large": bytes(6000), b"btrfs.compression": b"zlib"}
        assert attributes.apply(path, entry, {**refused, b"user.small": b"1"}) == set(refused)
        assert os.listxattr(file) == ["user.small"]
        subprocess.run(["dd", "if=/dev/zero", f"of={place}/rest"], capture_output=True)
        with pytest.raises(OSError, match="No space"):
            attributes.apply(path, entry, {b"user.medium": bytes(3000)})


@pytest.mark.parametrize("call", ["getxattr", "setxattr"])
@pytest.mark.parametrize("code", [errno.EIO, errno.EDQUOT, errno.EROFS])
def test_a_failing_disk_or_a_quota_is_never_skipped(tmp_path, monkeypatch, call, code):
    def fail(*_, **__):
        raise OSError(code, os.strerror(code))

    os.setxattr(tmp_path, "user.one", b"1")
    monkeypatch.setattr(os, call, fail)
    path = os.fsencode(tmp_path)
    with pytest.raises(OSError, match=os.strerror(code)):
        attributes.apply(path, listing.entry(path, tmp_path.stat()), {b"user.two": b"2"})


def test_a_skipped_acl_leaves_no_inherited_one(tmp_path):
    os.setxattr(tmp_path, DEFAULT_ACL, acl(group=7, mask=7, others=7, users={LOGIN: 7}))
    (file := tmp_path / "file").touch()
    path = os.fsencode(file)
    assert attributes.apply(path, listing.entry(path, file.stat()), {ACL: None}) == {ACL}
    assert (os.listxattr(file), mode(file)) == ([], 0o600)


async def test_an_unreadable_attribute_and_an_owner_that_a_host_lacks(pair):  # noqa: F811
    (file := pair.source / "program").write_text("one")
    file.chmod(0o755)
    # This capability belongs to the root of a namespace that is not the workers'.
    os.setxattr(file, "security.capability", struct.pack("<6I", 0x03000000, 1, 0, 0, 0, LOGIN))
    assert (await pair.send()).skipped == "metadata of './program' (security.capability)"
    script = (
        "import os, sys; from edgek.storage.worker import attributes, listing; "
        "path = os.fsencode(sys.argv[1]); entry = listing.entry(path, os.stat(path)); "
        "print(attributes.apply(path, entry._replace(uid=7, mode=0o104774), {}))"
    )
    (other := pair.source / "other").touch()
    argv = ["unshare", "--map-root-user", sys.executable, "-c", script, other]
    assert (await trio.run_process(argv, capture_stdout=True)).stdout == b"{b'owner'}\n"
    assert mode(other) == 0o744


def test_an_archive_with_an_acl_that_cannot_be_set_is_unpacked(tmp_path):
    (tmp_path / "tree").mkdir()
    mark(tmp_path / "tree")
    argv = ["unshare", "--map-root-user", *python_module(archive.__name__)]
    packed = subprocess.run([*argv, "pack", tmp_path / "tree"], capture_output=True, check=True)
    subprocess.run([*argv, "unpack", tmp_path / "out"], input=packed.stdout, check=True)
    assert (tmp_path / "out/share/private").read_text() == "one"
    assert mode(tmp_path / "out/share/private") == 0o600


@pytest.mark.parametrize("is_linked", [False, True])
def test_a_fetched_copy_leaves_the_rights_of_an_acl_that_it_lacks(tmp_path, is_linked):
    """It has no record of what was skipped, and only the mode for a file without the ACL."""
    (top := tmp_path / "source").mkdir()
    (file := top / "file").write_text("one")
    file.chmod(0o640)
    if is_linked:
        os.link(file, top / "twin")
    point = Point(top, tmp_path / "class", "snapshot-1")
    point.renew()
    os.setxattr(file, ACL, rights := acl(group=4, mask=6, others=0, users={LOGIN: 6}))
    unmapped = "from edgek.storage.worker import attributes as a; a.is_irreplaceable = lambda *_: 1"
    point.rewind(None, first=unmapped)
    assert (os.getxattr(file, ACL), mode(file)) == (rights, 0o660)


async def test_skipped_metadata_excuses_no_added_rights(pair):  # noqa: F811
    mark(pair.source)
    await pair.send()
    stored = await generation(pair)
    (stored / "data/share/private").chmod(0o777)
    assert list(Damage(stored).problems) == [b"data/share/private"]


async def test_a_pass_says_how_to_give_back_what_it_may_not_change(pair):  # noqa: F811
    pair.name = "replica-c"
    mark(pair.source)
    await pair.send()
    stored = await generation(pair)
    os.chown(stored / "data/share/letter", LOGIN, LOGIN)  # These workers have root in their map.
    listing.delete(os.fsencode(stored.parent / "spare"))
    (pair.source / "plain").write_text("two")
    with pytest.raises(Unavailable) as refusal:
        await pair.send()
    assert f"`sudo chown -hR --from=root edgek: {stored.parent}`" in refusal.value.message
