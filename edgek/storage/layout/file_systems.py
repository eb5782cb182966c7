"""Decides what a mount supports, from its type, its options and the results of a probe.

Source: rename(2), link(2), fcntl(2), nfs(5), mount.cifs(8), mergerfs(1).
"""

from __future__ import annotations

from collections.abc import Mapping

from edgek.storage.layout.mounts import HostMount

POOL = "fuse.mergerfs"
_BINDFS = "bindfs"  # stands for the type of a granted folder's view that bindfs serves
_POSIX = {"atomic_rename": True, "locks": True, "hard_links": True}
_FAT = {"atomic_rename": True, "locks": True, "hard_links": False, "reflinks": False}
_NFS = {"atomic_rename": True, "locks": True}
_SMB = {"locks": None}  # Its locks are mandatory, so a trial can pass although programs fail.
# The kernel keeps the locks itself. A rename takes several steps if its target is open or on
# another disk of a pool.
_FUSE = {"locks": True, "reflinks": False}
# What is certain for a type. A missing feature can be tried out. That does not hold for None, nor
# for renames, whose success does not show that they are atomic.
_BY_TYPE: Mapping[str, Mapping[str, bool | None]] = {
    **dict.fromkeys(("ext2", "ext3", "ext4", "f2fs", "tmpfs"), _POSIX | {"reflinks": False}),
    **dict.fromkeys(("bcachefs", "overlay", "xfs", "zfs"), _POSIX),
    "btrfs": _POSIX | {"reflinks": True},
    **dict.fromkeys(("exfat", "msdos", "vfat"), _FAT),
    **dict.fromkeys(("nfs", "nfs4"), _NFS),
    **dict.fromkeys(("cifs", "smb3"), _SMB),
    **dict.fromkeys((POOL, _BINDFS), _FUSE),
}
_TRIED = ("locks", "hard_links", "reflinks")
_LOCAL_LOCKS = frozenset(("nolock", "local_lock=all", "local_lock=posix", "nobrl"))


def needs_trial(mount: HostMount) -> bool:
    return not _BY_TYPE.get(mount.type, {}).keys() >= set(_TRIED)


def features(
    disk: HostMount, seen: HostMount, found: Mapping[str, bool], *, shared: bool
) -> dict[str, bool | None]:
    """Return the fields of a `NodeVolume` for a path on `disk`. Containers get it through `seen`,
    which differs for a granted folder. `found` has the results of the disk's probe."""
    known: dict[str, bool | None] = {"atomic_rename": None}
    known |= {name: found.get(name) for name in _TRIED}
    known |= _BY_TYPE.get(disk.type, {})
    if _LOCAL_LOCKS.intersection(disk.options):  # The server and its other clients do not see them.
        known["locks"] = False
    if seen.type.startswith("fuse") and seen.device != disk.device:
        known |= {"atomic_rename": None, **_BY_TYPE[_BINDFS]}
    if shared and seen.type.startswith("fuse") and known["locks"]:
        known["locks"] = None  # They may hold only on this node.
    return known


def of_pool(settings: Mapping[str, str], branches: list[HostMount | None]) -> dict[str, bool]:
    """Return the features that follow from a mergerfs pool's settings and disks. With a policy that
    preserves paths, a link fails unless its directory is on the file's disk, so none is certain.
    Those are the create policies `ep*` and `msp*`, unless `ignorepponrename` is on."""
    links = {_BY_TYPE.get(disk.type, {}).get("hard_links") if disk else None for disk in branches}
    if links == {False}:
        return {"hard_links": False}
    policy = settings.get("func.create", "")
    is_free = bool(policy) and not policy.startswith(("ep", "msp"))
    works = links == {True} and (is_free or settings.get("ignorepponrename") == "true")
    return {"hard_links": True} if works else {}
