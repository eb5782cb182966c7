"""volumes.prepare: every kind of volume, what is missing, updates in place, no way out."""

import base64
import os
import socket
import stat
from pathlib import Path

import pytest

from edgek.api.container import Container, ObjectFieldSelector, VolumeMount
from edgek.api.core import ConfigMap, Secret
from edgek.api.meta import ObjectMeta
from edgek.api.pod import Pod, PodSpec
from edgek.api.volume import (
    ConfigMapVolumeSource,
    DownwardAPIVolumeFile,
    DownwardAPIVolumeSource,
    EmptyDirVolumeSource,
    HostPathVolumeSource,
    KeyToPath,
    ProjectedVolumeSource,
    SecretProjection,
    SecretVolumeSource,
    Volume,
    VolumeProjection,
)
from edgek.config import Config
from edgek.errors import ConfigError
from edgek.host.mounts.contents import Sources
from edgek.host.mounts.model import Mount
from edgek.host.mounts.prepare import LEASE_PLACE, TOKEN_FILE, prepare, write_token


@pytest.fixture
def world(tmp_path):
    return MountSources(tmp_path)


class MountSources:
    def __init__(self, path):
        self.path = path
        self.config = Config(node_name="node-a", state_dir=path / "state", run_dir=path / "run")
        self.resolv = path / "resolv.conf"
        self.resolv.write_text("nameserver 192.0.2.1\nsearch lan\n")
        self.configmaps = {}
        self.secrets = {}

    def configmap(self, name, *, binary=None, **data):
        self.configmaps["shop", name] = ConfigMap(
            metadata=ObjectMeta(name=name, namespace="shop"), data=data, binary_data=binary or {}
        )

    def secret(self, name, **data):
        encoded = {k: base64.b64encode(v).decode() for k, v in data.items()}
        self.secrets["shop", name] = Secret(
            metadata=ObjectMeta(name=name, namespace="shop"), data=encoded
        )

    def prepare(self, *volumes, mounts=None, uid="u-1", annotations=None, **spec):
        if mounts is None:
            mounts = tuple(VolumeMount(name=v.name, mount_path=f"/{v.name}") for v in volumes)
        pod = Pod(
            metadata=ObjectMeta(
                name="web-0", namespace="shop", uid=uid, annotations=annotations or {}
            ),
            spec=PodSpec(
                containers=(Container(name="c", volume_mounts=mounts),),
                volumes=volumes,
                **spec,
            ),
        )
        return prepare(
            pod,
            Sources(lambda *key: self.configmaps.get(key), lambda *key: self.secrets.get(key)),
            self.config,
            pod_ips=("10.42.0.5", "fd00::5"),
            node_resolv=self.resolv,
        )


def source(prepared, destination):
    return next(m.source for m in prepared.mounts["c"] if m.destination == destination)


def test_empty_dir_is_open_to_any_user_and_keeps_its_content(world):
    volume = Volume(name="data", empty_dir=EmptyDirVolumeSource())
    where = source(world.prepare(volume), "/data")
    assert stat.S_IMODE(where.stat().st_mode) == 0o777
    (where / "kept").write_bytes(b"x")
    assert source(world.prepare(volume), "/data") == where
    assert (where / "kept").exists()


def test_an_empty_dir_that_a_container_has_closed_stays_closed(world):
    volume = Volume(name="data", empty_dir=EmptyDirVolumeSource())
    where = source(world.prepare(volume), "/data")
    where.chmod(0o700)
    world.prepare(volume)
    assert stat.S_IMODE(where.stat().st_mode) == 0o700


def test_only_the_agents_user_may_walk_to_a_pods_volumes(world):
    where = source(world.prepare(Volume(name="d", empty_dir=EmptyDirVolumeSource())), "/d")
    assert stat.S_IMODE((world.config.state_dir / "pods" / "u-1").stat().st_mode) == 0o700
    assert where.is_relative_to(world.config.state_dir / "pods" / "u-1" / "volumes")


def test_configmap_shows_text_and_binary_read_only(world):
    world.configmap("cm", a="1", binary={"b": base64.b64encode(b"\xff\0").decode()})
    got = world.prepare(Volume(name="v", config_map=ConfigMapVolumeSource(name="cm")))
    mount = next(m for m in got.mounts["c"] if m.destination == "/v")
    assert mount.read_only
    assert (mount.source / "a").read_text() == "1"
    assert (mount.source / "b").read_bytes() == b"\xff\0"


def test_secret_stands_on_the_run_directory_only(world):
    world.secret("s", password=b"hunter2")
    volume = Volume(name="v", secret=SecretVolumeSource(secret_name="s", default_mode=0o400))
    where = source(world.prepare(volume), "/v")
    assert where.is_relative_to(world.config.run_dir)
    assert (where / "password").read_bytes() == b"hunter2"
    assert stat.S_IMODE((where / "password").stat().st_mode) == 0o400
    on_disk = [p for p in world.config.state_dir.rglob("*") if p.is_file()]
    assert not any(b"hunter2" in p.read_bytes() for p in on_disk)


def test_a_projection_and_a_pods_own_fields_never_reach_a_disk(world):
    world.secret("s", password=b"hunter2")
    source_of = VolumeProjection(secret=SecretProjection(name="s"))
    item = DownwardAPIVolumeFile(
        path="n", field_ref=ObjectFieldSelector(field_path="metadata.name")
    )
    volumes = (
        Volume(name="p", projected=ProjectedVolumeSource(sources=(source_of,))),
        Volume(name="d", downward_api=DownwardAPIVolumeSource(items=(item,))),
    )
    got = world.prepare(*volumes)
    assert (source(got, "/p") / "password").read_bytes() == b"hunter2"
    assert (source(got, "/d") / "n").read_text() == "web-0"
    for mount in got.mounts["c"][:2]:
        assert mount.read_only
        assert mount.source.is_relative_to(world.config.run_dir)


def test_a_changed_object_changes_the_files_under_the_same_mount(world):
    volume = Volume(name="v", config_map=ConfigMapVolumeSource(name="cm"))
    world.configmap("cm", a="1")
    where = source(world.prepare(volume), "/v")
    world.configmap("cm", a="2")
    assert source(world.prepare(volume), "/v") == where
    assert (where / "a").read_text() == "2"


def test_what_is_missing_is_named_and_old_files_stay(world):
    volume = Volume(name="v", config_map=ConfigMapVolumeSource(name="cm"))
    first = world.prepare(volume)
    assert first.missing == ('MountVolume.SetUp failed for volume "v": configmap "cm" not found',)
    world.configmap("cm", a="1")
    where = source(world.prepare(volume), "/v")
    world.configmaps.clear()
    assert world.prepare(volume).missing
    assert (where / "a").read_text() == "1"


def test_optional_volumes_are_empty_until_the_object_comes(world):
    volumes = (
        Volume(name="v", config_map=ConfigMapVolumeSource(name="cm", optional=True)),
        Volume(name="s", secret=SecretVolumeSource(secret_name="s", optional=True)),
    )
    got = world.prepare(*volumes)
    assert got.missing == ()
    world.secret("s", k=b"v")
    where = source(world.prepare(*volumes), "/s")
    assert where == source(got, "/s")
    assert (where / "k").read_bytes() == b"v"


def test_items_that_leave_the_volume_are_refused(world):
    world.configmap("cm", a="1")
    items = (KeyToPath(key="a", path="../../escape"),)
    got = world.prepare(Volume(name="v", config_map=ConfigMapVolumeSource(name="cm", items=items)))
    assert "must be relative and stay inside the volume" in got.missing[0]
    assert not list(world.path.rglob("escape"))


@pytest.mark.parametrize("uid", ["../x", "..", "", "a/b", "a\0b"])
def test_a_uid_never_becomes_another_path(world, uid):
    with pytest.raises(ConfigError, match="cannot be part of a path"):
        world.prepare(uid=uid)


@pytest.mark.parametrize(
    ("kind", "make", "words"),
    [
        ("", Path.mkdir, None),
        ("", None, None),
        ("Directory", Path.mkdir, None),
        ("Directory", Path.touch, "is not a Directory"),
        ("Directory", None, "No such file"),
        ("DirectoryOrCreate", None, None),
        ("DirectoryOrCreate", Path.touch, "is not a DirectoryOrCreate"),
        ("File", Path.touch, None),
        ("File", Path.mkdir, "is not a File"),
        ("FileOrCreate", None, None),
        ("FileOrCreate", Path.mkdir, "is not a FileOrCreate"),
        ("Socket", Path.touch, "is not a Socket"),
        ("CharDevice", Path.touch, "is not a CharDevice"),
        ("Nonsense", Path.touch, "type 'Nonsense' is unknown"),
    ],
)
def test_host_path_types(world, kind, make, words):
    place = world.path / "host"
    if make is not None:
        make(place)
    got = world.prepare(
        Volume(name="v", host_path=HostPathVolumeSource(path=str(place), type=kind))
    )
    if words is None:
        assert got.missing == ()
        assert source(got, "/v") == place
        assert place.exists()
    else:
        assert words in got.missing[0]


def test_only_where_paths_alone_are_missing_nobody_tells_when_they_come(world):
    absent = HostPathVolumeSource(path=str(world.path / "none"), type="Directory")
    path = Volume(name="v", host_path=absent)
    files = Volume(name="w", config_map=ConfigMapVolumeSource(name="none"))
    assert world.prepare(path).retry
    assert not world.prepare(path, files).retry
    assert not world.prepare().retry


def test_a_path_that_must_exist_is_not_created_and_may_be_a_file(world):
    place = world.path / "data"
    volume = Volume(name="v", host_path=HostPathVolumeSource(path=str(place)))
    strict = {"edgek.dev/existing-paths": "v"}
    assert str(place) in world.prepare(volume, annotations=strict).missing[0]
    assert not place.exists()
    place.touch()
    assert world.prepare(volume, annotations=strict).missing == ()


def test_a_host_path_that_cannot_be_made_comes_with_the_command(world):
    source = HostPathVolumeSource(path="/proc/no such")  # not even root can make it
    got = world.prepare(Volume(name="v", host_path=source))
    assert "`sudo mkdir -p '/proc/no such'`" in got.missing[0]
    assert got.retry


def test_system_files_that_the_host_lacks_keep_no_pod_from_starting(world, monkeypatch):
    zone = world.path / "timezone"
    modules = world.path / "modules"
    (world.path / "localtime").symlink_to("../usr/share/zoneinfo/Europe/Oslo")
    monkeypatch.setattr("edgek.host.mounts.system_files.TIMEZONE", str(zone))
    monkeypatch.setattr("edgek.host.mounts.system_files.LOCALTIME", str(world.path / "localtime"))
    monkeypatch.setattr("edgek.host.mounts.system_files._OPTIONAL", (str(modules),))
    volume = Volume(name="v", host_path=HostPathVolumeSource(path=str(zone)))
    assert source(world.prepare(volume), "/v").read_text() == "Europe/Oslo\n"
    zone.write_text("Asia/Tokyo\n")
    assert source(world.prepare(volume), "/v") == zone
    got = world.prepare(Volume(name="v", host_path=HostPathVolumeSource(path=str(modules))))
    assert not got.missing
    assert not modules.exists()


def test_host_path_socket_and_device(world):
    place = world.path / "s"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(os.fspath(place))
        ok = world.prepare(
            Volume(name="v", host_path=HostPathVolumeSource(path=str(place), type="Socket"))
        )
    assert ok.missing == ()
    null = HostPathVolumeSource(path="/dev/null", type="CharDevice")
    assert world.prepare(Volume(name="v", host_path=null)).missing == ()


@pytest.mark.parametrize("path", ["relative", "/a/../b"])
def test_host_paths_are_absolute_and_plain(world, path):
    got = world.prepare(Volume(name="v", host_path=HostPathVolumeSource(path=path)))
    assert "must be absolute" in got.missing[0]


def test_host_path_can_be_mounted_read_only(world):
    (world.path / "h").mkdir()
    volume = Volume(name="v", host_path=HostPathVolumeSource(path=str(world.path / "h")))
    mounts = (VolumeMount(name="v", mount_path="/v", read_only=True),)
    got = world.prepare(volume, mounts=mounts)
    assert Mount("/v", world.path / "h", True, host_path=True) in got.mounts["c"]


def test_etc_files_follow_the_dns_policy(world):
    got = world.prepare()
    assert source(got, "/etc/resolv.conf").read_text() == (
        "nameserver 10.43.0.10\n"
        "search shop.svc.cluster.local svc.cluster.local cluster.local lan\n"
        "options ndots:5\n"
    )
    assert "10.42.0.5\tweb-0\n" in source(got, "/etc/hosts").read_text()
    default = world.prepare(dns_policy="Default")
    assert source(default, "/etc/resolv.conf").read_text() == ("nameserver 192.0.2.1\nsearch lan\n")


def test_a_container_may_bring_its_own_hosts_or_all_of_etc(world):
    (world.path / "h").mkdir()
    volume = Volume(name="v", host_path=HostPathVolumeSource(path=str(world.path / "h")))
    own = world.prepare(volume, mounts=(VolumeMount(name="v", mount_path="/etc/hosts"),))
    assert sorted(m.destination for m in own.mounts["c"]) == ["/etc/hosts", "/etc/resolv.conf"]
    whole = world.prepare(volume, mounts=(VolumeMount(name="v", mount_path="/etc/"),))
    assert [m.destination for m in whole.mounts["c"]] == ["/etc/"]


def test_repeating_it_rewrites_nothing(world):
    def written():
        found = source(world.prepare(), "/etc/hosts").stat()
        return found.st_ino, found.st_mtime_ns  # reading it may change its time of access

    assert written() == written()


def test_a_hosts_file_that_a_container_has_grown_is_not_read_whole(world):
    place = source(world.prepare(), "/etc/hosts")
    before = place.read_bytes()
    os.truncate(place, 1 << 42)
    assert source(world.prepare(), "/etc/hosts").read_bytes() == before


def test_hostname_is_the_specs_or_the_pods(world):
    got = world.prepare(hostname="db", subdomain="pg")
    text = source(got, "/etc/hosts").read_text()
    names = "db.pg.shop.svc.cluster.local\tdb\n"
    assert text.endswith(f"\n10.42.0.5\t{names}fd00::5\t{names}")


def test_a_fenced_pod_finds_its_newest_token_and_cannot_write_it(tmp_path):
    config = Config(node_name="n", state_dir=tmp_path / "state", run_dir=tmp_path / "run")
    own = Container(
        name="own", image="i", volume_mounts=(VolumeMount(name="v", mount_path=f"{LEASE_PLACE}/"),)
    )
    pod = Pod(
        metadata=ObjectMeta(name="db", namespace="shop", uid="u-9"),
        spec=PodSpec(
            containers=(Container(name="main", image="i"), own),
            volumes=(Volume(name="v", empty_dir=EmptyDirVolumeSource()),),
        ),
    )

    def mounted(container, *, fenced):
        made = prepare(
            pod, Sources(dict.get, dict.get), config, pod_ips=("10.42.0.2",), fenced=fenced
        )
        return [m for m in made.mounts[container] if m.destination.rstrip("/") == LEASE_PLACE]

    assert mounted("main", fenced=False) == []
    (mount,) = mounted("main", fenced=True)
    assert mount.read_only
    assert [m.read_only for m in mounted("own", fenced=True)] == [False], "its own is left alone"
    assert list(mount.source.iterdir()) == [], "no token before there is a lease"
    for token in (7, 8):
        write_token(config, "u-9", token)
        assert (mount.source / TOKEN_FILE).read_text() == f"{token}\n"
    assert stat.S_IMODE(mount.source.stat().st_mode) == 0o755
    assert stat.S_IMODE((mount.source / TOKEN_FILE).stat().st_mode) == 0o644
