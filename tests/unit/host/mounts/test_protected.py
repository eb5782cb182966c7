"""Which host paths are refused, masked and pinned."""

import os
from pathlib import Path

import pytest

from edgek.config import Config
from edgek.host.mounts import as_root
from edgek.host.mounts.model import Mount, PathRefused
from edgek.host.mounts.protected import Protected


def node(top, *exposed):
    for name in ("state/pods/old/volumes", "state/pods/new", "run", "etc", "user/podman", "disk"):
        (top / name).mkdir(parents=True)
    (top / "state/pods/new/volumes").symlink_to("../../pod-volumes/new")
    config = Config(
        node_name="n",
        state_dir=top / "state",
        run_dir=top / "run",
        manifests_dir=top / "etc",
        podman_socket=top / "user/podman/podman.sock",
        host_paths_exposed=tuple(str(top / name) for name in exposed),
    )
    return Protected.of(config, (str(top / "images"),), ((str(top / "disk"), False),))


def mount(source, at="/host", **more):
    return Mount(at, source, False, host_path=True, **more)


@pytest.mark.parametrize(
    "name",
    ["state", "state/secrets.key", "state/volumes/pvc-1", "state/pods/old/volumes",
     "state/pods/new/volumes/empty-dir", "run/edgek.sock", "etc/agent.toml", "user/bus",
     "images/overlay", "disk", "disk/pvc-1/file", "disk/.edgek/trash", "/proc/self/environ"],
)  # fmt: skip
def test_protected_places_are_refused_also_through_links(tmp_path, name):
    protected = node(tmp_path)
    (tmp_path / "link").symlink_to(tmp_path / name)
    for path in (tmp_path / name, tmp_path / "link"):
        with pytest.raises(PathRefused, match="host_paths_exposed"):
            protected.guard(mount(path))


@pytest.mark.parametrize("name", ["stateless", "disk/media", "/proc/sys", "/proc/net"])
def test_other_paths_are_mounted_as_they_are(tmp_path, name):
    protected, given = node(tmp_path), mount(tmp_path / name)
    assert (protected.guard(given), list(protected.masks([given]))) == (given, [])


def test_a_parent_is_masked_except_for_logs(tmp_path):
    masks = list(node(tmp_path).masks([mount(tmp_path)]))
    assert all(mask.read_only for mask in masks)
    assert {m.destination: str(m.source.relative_to(tmp_path / "state")) for m in masks} == {
        **{f"/host/{name}": "masks/empty" for name in ("disk", "etc", "run", "user")},
        "/host/state": "masks/state",
        "/host/state/pods": "pods",
        "/host/state/pods/old/volumes": "masks/empty",
    }


def test_the_containers_own_mount_takes_the_place_of_a_mask(tmp_path):
    mounts = [mount(tmp_path), Mount("/host/run/", Path("/elsewhere"), False)]
    masked = [mask.destination for mask in node(tmp_path).masks(mounts)]
    assert ("/host/run" in masked, "/host/etc" in masked) == (False, True)


def test_the_configuration_exposes_only_what_it_lists(tmp_path):
    protected = node(tmp_path, "run/edgek.sock", "etc")
    assert protected.check(tmp_path / "run/edgek.sock") == tmp_path / "run/edgek.sock"
    with pytest.raises(PathRefused):
        protected.check(tmp_path / "run")
    masked = [mask.destination for mask in protected.masks([mount(tmp_path)])]
    assert ("/host/run" in masked, "/host/etc" in masked) == (True, False)


def test_a_provisioned_volume_is_allowed_unless_it_is_something_else(tmp_path):
    protected = node(tmp_path)
    assert protected.guard(mount(tmp_path / "disk/pvc-1", own=True)).own
    (tmp_path / "disk/pvc-2").symlink_to("pvc-1")
    for name in ("disk/pvc-2", "state/store"):
        with pytest.raises(PathRefused):
            protected.guard(mount(tmp_path / name, own=True))


def test_a_parent_of_podmans_storage_is_never_pinned(tmp_path):
    assert not node(tmp_path, "").needs_pin(mount(tmp_path), tmp_path / "link")


def test_a_path_that_becomes_a_link_after_the_check_is_not_mounted(tmp_path):
    protected, data = node(tmp_path), tmp_path / "shared" / "data"
    data.mkdir(parents=True)
    data.parent.chmod(0o777)
    assert protected.needs_pin(protected.guard(mount(data)), data)
    data.rmdir()
    data.symlink_to(tmp_path / "state")
    with pytest.raises(as_root.OperationRefused, match="has become a link"):
        as_root.bind(str(data), "", str(tmp_path / "pin"), make=False, exact=True)


def test_podmans_locks_are_refused_and_masked_in_the_shared_memory(tmp_path, monkeypatch):
    protected, locks = node(tmp_path), Path(f"/dev/shm/libpod_rootless_lock_{os.getuid()}")
    monkeypatch.setattr("edgek.host.mounts.protected._exists", lambda place: place == locks)
    with pytest.raises(PathRefused):
        protected.guard(mount(locks))
    for source, at, shm in (("/dev/shm", "/dev/shm", "/dev/shm"), ("/dev", "/host", "/host/shm")):
        (mask,) = protected.masks([protected.guard(mount(Path(source), at))])
        assert (mask.destination, mask.read_only) == (f"{shm}/{locks.name}", True)
    assert not list(protected.masks([mount(Path("/dev"), "/dev")])), "the pod's own covers it"


@pytest.fixture
def view(tmp_path, monkeypatch):
    monkeypatch.setattr("edgek.host.mounts.protected.VIEWS", tmp_path / "views")
    view = tmp_path / "views/owners"
    for name in (".edgek-snapshots/replicas/pvc-1", "data"):
        (view / name).mkdir(parents=True)
    (view / "link").symlink_to(".edgek-snapshots")
    (view / "self").symlink_to(".")
    return view


@pytest.mark.parametrize("name", [".edgek-snapshots", ".edgek-snapshots/new", "link/replicas"])
def test_the_replicas_of_a_grant_are_refused_as_a_path_and_as_a_sub_path(tmp_path, view, name):
    protected = node(tmp_path)
    for source, part in ((view / name, ""), (view, name)):
        with pytest.raises(PathRefused, match="replicas"):
            protected.guard_replicas(mount(source), part)
    own = mount(view / ".edgek-snapshots/replicas/pvc-1", own=True)
    assert protected.guard_replicas(own, "") == own


@pytest.mark.parametrize(("part", "is_masked"), [("", True), ("self", True), ("data", False)])
def test_they_are_masked_in_a_mount_of_the_whole_grant(tmp_path, view, part, is_masked):
    protected = node(tmp_path)
    guarded = protected.guard_replicas(mount(view), part)
    masks = protected.with_replica_masks([], [guarded])
    wanted = ["/host/.edgek-snapshots"] if is_masked else []
    assert [mask.destination for mask in masks] == wanted
