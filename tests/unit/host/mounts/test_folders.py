"""Which view of a granted folder a container gets, and which grant a pod asks for."""

import json
from pathlib import Path

import pytest
from attrs import evolve

from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.controllers.scheduler.folders import needs
from edgek.host.facts import grant_file
from edgek.host.mounts import as_root, folders
from edgek.host.mounts.folders import Folder, Folders
from edgek.host.mounts.model import Mount, PathRefused, SubPath
from tests.support.pods.podman_rig import make_pod


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setattr(folders, "VIEWS", tmp_path / "views")
    folder = Folder(tmp_path / "media", 1000, (1000,), (1000, 0, 33), "/mnt/disk")
    for place in (folder.path, *map(folder.view, folder.uids)):
        place.mkdir(parents=True)
    return folder


def shared(folder, source, user=0, part="", **env):
    mount = Mount("/m", source, False, SubPath(part, False, True) if part else None, True)
    return Folders([folder.grant()]).sharing(user, env)(mount, part)


@pytest.mark.parametrize(
    ("user", "puid", "view"),
    [(0, "", 1000), (None, "", 1000), (0, "0", 0), (0, "33", 33), (33, "1000", 33), (0, "x", 1000)],
)
def test_the_view_is_that_of_the_user_who_will_write(folder, user, puid, view):
    mount = shared(folder, folder.path / "a", user, PUID=puid)
    assert (mount.source, mount.maker) == (folder.view(view) / "a", folder.view(0) / "a")


def test_other_users_and_other_paths_are_left_as_they_were(folder):
    assert shared(folder, folder.path, 7).source == folder.path
    for path in (folder.path.parent, Path(f"{folder.path}2")):
        assert shared(folder, path).source == path
    with pytest.raises(PathRefused, match=r"host folder .*media --uid 7"):
        shared(folder, folder.path / "unreachable", 7)


def test_a_sub_path_can_lead_into_the_folder(folder):
    mount = shared(folder, folder.path.parent, part="media/films")
    assert (mount.source, mount.part.path) == (folder.view(1000), "films")


def test_no_pod_gets_the_empty_mount_point_of_a_view(folder):
    folder.view(0).chmod(0)
    with pytest.raises(PathRefused, match="Mount its disk"):
        shared(folder, folder.path)


def test_a_link_that_only_the_view_shows_is_not_followed(folder):
    (folder.view(0) / "link").symlink_to("/etc")
    with pytest.raises(PathRefused, match="symbolic link"):
        Folders([folder.grant()]).reach(folder.path / "link/new")


def test_a_static_volume_does_not_take_the_grants_mounts_for_its_disk(folder):
    points = (str(folder.path), str(folder.view(0)), "/srv")
    assert [*map(Folders([folder.grant()]).disk, points)] == ["/mnt/disk", "/mnt/disk", "/srv"]


@pytest.mark.parametrize(
    ("path", "mount", "folder"),
    [("/srv/a b", {}, "'/srv/a b'"), ("/srv/a", {"readOnly": True}, None),
     ("/home/pi/a", {"readOnly": True}, "/home/pi/a"), ("/home/pi", {}, None),
     ("/home/pi", {"subPath": "a"}, "/home/pi/a"), ("/home/pi/.ssh", {}, None), ("/", {}, None),
     ("/etc/localtime", {}, None), ("/dev/dri", {}, None), ("/mnt/edgek-shares/nas", {}, None),
     ("/root/a", {}, "/root/a"), ("/root", {}, None), ("/root/.ssh", {}, None),
     ("/home/pi/bin", {}, None), ("/opt/edgek/a", {}, None)],
)  # fmt: skip
def test_a_pod_asks_only_for_a_folder_that_can_be_granted(path, mount, folder):
    mounts, env = [{"name": "v", "mountPath": "/v", **mount}], [{"name": "PUID", "value": "33"}]
    volumes = [{"name": "v", "hostPath": {"path": path}}]
    found = needs(make_pod(container={"volumeMounts": mounts, "env": env}, volumes=volumes), None)
    expected = [(f"sudo edgek host folder {folder} --uid 33", False)] if folder else []
    assert [(need.command, need.required) for need in found] == expected


@pytest.mark.parametrize(
    ("puid", "labels", "flag"),
    [("", {}, "--keep-owners"), ("33", {}, "--uid 33"),
     ("33", {COMPOSE_SERVICE: "a"}, "--keep-owners")],
)  # fmt: skip
def test_a_pod_asks_to_keep_owners_unless_its_manifest_names_a_user(puid, labels, flag):
    mounts, env = [{"name": "v", "mountPath": "/v"}], [{"name": "PUID", "value": puid}]
    volumes = [{"name": "v", "hostPath": {"path": "/srv/a"}}]
    pod = make_pod(container={"volumeMounts": mounts, "env": env}, volumes=volumes)
    (need,) = needs(evolve(pod, metadata=evolve(pod.metadata, labels=labels)), None)
    assert need.command == f"sudo edgek host folder /srv/a {flag}"


@pytest.fixture
def keeping(folder):
    keeping = Folder(folder.path, 0, (0,), (0,), "/", keeps_owners=True)
    keeping.view(0).mkdir()  # It is not the view of the other kind.
    return keeping


@pytest.mark.parametrize(("user", "puid"), [(0, ""), (0, "1000"), (999, ""), (None, "")])
def test_every_user_gets_the_one_view_that_keeps_owners(keeping, user, puid):
    mount = shared(keeping, keeping.path / "a", user, "new", PUID=puid)
    assert (mount.source, mount.part.mode) == (keeping.view(0) / "a", 0o755)


def test_an_older_agent_does_not_take_a_grant_that_keeps_owners_for_a_logins(keeping, tmp_path):
    entries = [grant_file.GrantEntry(keeping.grant())]
    grant_file.write(file := tmp_path / "grants.json", entries)
    assert json.loads(file.read_text())["grants"][0]["type"] != folders.FOLDER
    assert grant_file.read(file) == entries
    assert Folder.of(entries[0].grant) == keeping


def test_the_helper_creates_a_missing_source_as_docker_does_and_stays_in_the_view(tmp_path):
    (view := tmp_path / "view").mkdir(0o700)
    (view / "out").symlink_to(tmp_path)
    (view / "in").symlink_to("a")

    def ask(path, kind):
        return as_root.answer({"do": "host_path", "view": str(view), "path": path, "kind": kind})

    assert ask("a/b", "") == {"ok": 0o40755}
    assert ask("a/file", "FileOrCreate") == ask("a/file", "") == {"ok": 0o100644}
    assert "No such file" in ask("a/other", "Directory")["error"]
    assert "symbolic link" in ask("in/b", "Directory")["error"]
    for kind in ("", "FileOrCreate"):
        assert "leads out" in ask("out/made", kind)["error"]
    assert not (tmp_path / "made").exists()
