"""A project's new home on a host without grants. `tests/installed/test_replace.py` has the rest."""

from __future__ import annotations

import os
import pwd
from pathlib import Path

import pytest
from attrs import evolve

from edgek.api.stored.project_record import NO_PROFILE, TOO_LARGE, ProjectRecord
from edgek.client.failure import Failure
from edgek.host.install import project_home
from edgek.host.install.grants import folder as folder_grant
from edgek.procedures.homes import home
from edgek.projects.compose.reading import loading
from edgek.sources.tree import Tree
from edgek.storage.layout import on_disk

HERE = home.HomeHost("attic", None)
COMPOSE = b"services:\n  web: {image: 'web:${TAG}'}\n  tool: {image: tool, profiles: [tools]}\n"
RECORD = ProjectRecord(
    project="blog",
    folder="/home/owner/blog",
    files={"compose.yaml": COMPOSE, ".env": b"TAG=1\nPASSWORD=sesame", "app/Dockerfile": b"FROM a"},
    left_out={},
    root_names=("compose.yaml", ".env"),
    options={"filename": ("compose.yaml",)},
    variables={},
    by_administrator=True,
)
CLAIM = {
    "kind": "PersistentVolumeClaim",
    "metadata": {"annotations": {"edgek.dev/folder": "/home/owner/blog/data"}},
    "spec": {},
}


@pytest.fixture(autouse=True)
def without_grants(monkeypatch):
    monkeypatch.setattr(project_home, "gives_grants", lambda: False)


def make(path, record=RECORD):
    return home.prepare(HERE, home.plan(HERE, record, str(path), [CLAIM]))


def files_in(folder):
    return {str(p.relative_to(folder)): p.read_bytes() for p in folder.rglob("*") if p.is_file()}


def test_a_plan_changes_nothing_and_the_files_are_written_once(tmp_path):
    path = tmp_path / "apps" / "blog"
    plan = home.plan(HERE, RECORD, str(path), [CLAIM])
    assert list(tmp_path.iterdir()) == []
    assert "sesame" not in f"{plan.lines} {plan.document()}"
    assert home.prepare(HERE, plan) == []
    assert files_in(path) == RECORD.files
    assert not (path / ".env").stat().st_mode & 0o007
    assert home.prepare(HERE, plan) == []
    assert home.plan(HERE, RECORD, str(path), [CLAIM]).lines == []


def test_what_differs_is_kept_aside_and_no_link_is_followed(tmp_path):
    path, outside = tmp_path / "blog", tmp_path / "outside"
    path.mkdir()
    outside.write_bytes(b"theirs")
    (path / ".env").symlink_to(outside)
    (path / "compose.yaml").write_bytes(b"edited")
    (path / "compose.yaml.before-edgek").write_bytes(b"older")
    assert make(path) == [
        f"The former {path}/.env on attic is kept as .env.before-edgek.",
        f"The former {path}/compose.yaml on attic is kept as compose.yaml.before-edgek-2.",
    ]
    assert outside.read_bytes() == b"theirs"
    assert files_in(path) == RECORD.files | {
        ".env.before-edgek": b"theirs",
        "compose.yaml.before-edgek": b"older",
        "compose.yaml.before-edgek-2": b"edited",
    }


def test_a_linked_directory_is_refused_also_after_the_plan(tmp_path):
    path, outside = tmp_path / "blog", tmp_path / "outside"
    path.mkdir()
    outside.mkdir()
    plan = home.plan(HERE, RECORD, str(path), [])
    (path / "app").symlink_to(outside)
    with pytest.raises(Failure, match="A link or a file is in the way"):
        home.plan(HERE, RECORD, str(path), [])
    with pytest.raises(Failure, match="A link or a file is in the way"):
        home.prepare(HERE, plan)
    assert list(outside.iterdir()) == []


def test_the_new_folder_means_the_project_that_was_applied(tmp_path):
    tag = "a\"$b\\'c\n#"
    record = evolve(
        RECORD,
        files={"prod.yaml": COMPOSE, ".env": b"TAG=1\nOTHER=${SHELLS}"},
        options={"filename": ("prod.yaml",), "profile": ("tools",)},
        variables={"TAG": tag, "SHELLS": "x", "PWD": "/home/owner/blog"},
    )
    path = tmp_path / "elsewhere"
    make(path, record)
    project = loading.load([], Tree(), {}, folder=str(path))
    assert project.name == "blog"
    images = {name: service["image"] for name, service in project.doc["services"].items()}
    assert images == {"web": f"web:{tag}", "tool": "tool"}
    assert b"PWD" not in (path / ".env").read_bytes()


def test_a_named_env_file_is_in_the_command(tmp_path):
    files = {"compose.yaml": COMPOSE, "prod.env": b"TAG=2\n"}
    record = evolve(RECORD, files=files, options=RECORD.options | {"env-file": ("prod.env",)})
    plan = home.plan(HERE, record, str(tmp_path / "my blog"), [])
    assert plan.command == f"cd '{tmp_path}/my blog' && edgek compose --env-file prod.env up -d"
    assert b'COMPOSE_PROJECT_NAME="blog"' in plan.request.files["prod.env"]


def test_the_plan_shows_a_strangers_files_and_names_what_is_left_out(tmp_path):
    record = evolve(RECORD, by_administrator=False, author="eve", left_out={"big.env": TOO_LARGE})
    text = "\n".join(home.plan(HERE, record, str(tmp_path / "blog"), []).lines)
    assert "applied by eve, who is no administrator" in text
    assert "  |   web: {image: 'web:${TAG}'}" in text
    assert "PASSWORD=..." in text
    assert "big.env is not written: it was too large to record." in text


@pytest.mark.parametrize("name", ["compose.yaml", "docker-compose.yml", "app/notes"])
def test_a_strangers_files_go_only_into_a_folder_of_their_own(tmp_path, name):
    record, path = evolve(RECORD, by_administrator=False), tmp_path / "blog"
    plan = home.plan(HERE, record, str(path), [CLAIM])
    (path / name).parent.mkdir(parents=True)
    (path / name).write_bytes(b"theirs")
    with pytest.raises(Failure, match="holds other files"):
        home.plan(HERE, record, str(path), [CLAIM])
    with pytest.raises(Failure, match="holds other files"):
        home.prepare(HERE, plan)
    assert files_in(path) == {name: b"theirs"}


def test_a_strangers_files_are_completed_beside_the_projects_data(tmp_path):
    path = tmp_path / "blog"
    (path / "data").mkdir(parents=True)
    (path / "data/rows").write_bytes(b"")
    (path / "compose.yaml").write_bytes(COMPOSE)
    (path / "..env.edgek-new").write_bytes(b"interrupted")
    make(path, evolve(RECORD, by_administrator=False))
    assert files_in(path) == RECORD.files | {"data/rows": b""}


def test_a_disk_that_is_not_mounted_and_a_lack_of_room_are_refused(tmp_path, monkeypatch):
    disk = tmp_path / "disk"
    disk.mkdir()
    path = str(disk / "blog")
    with pytest.raises(Failure, match="free, and blog needs"):
        home.plan(HERE, RECORD, path, [], needs_bytes=1 << 60)
    monkeypatch.setattr(project_home, "_OF_THE_SYSTEM", (folder_grant.disk_of(disk),))
    with pytest.raises(Failure, match=f"No disk is mounted at {disk}"):
        home.plan(HERE, RECORD, path, [], former_disk=str(disk))
    Path(path).mkdir()
    assert home.plan(HERE, RECORD, path, [], former_disk=str(disk)).path == path
    (tmp_path / "fstab").write_text(f"LABEL=data {disk} ext4 nofail 0 2\n")
    monkeypatch.setattr(folder_grant, "FSTAB", tmp_path / "fstab")
    with pytest.raises(Failure, match="which is not mounted"):
        home.plan(HERE, RECORD, path, [])


def test_a_surviving_volume_is_found_with_its_size_and_its_snapshots(tmp_path):
    (tmp_path / on_disk.COPIES / "snapshot-uid-monday").mkdir(parents=True)
    (tmp_path / "db").mkdir()
    (tmp_path / "db" / "rows").write_bytes(os.urandom(1 << 20))
    os.utime(tmp_path / "db" / "rows", (0, 1000))
    db, gone = home.examine(HERE, [str(tmp_path / "db"), str(tmp_path / "gone")]).values()
    assert (db["changedAt"], db["foundBytes"] >> 20, db["isKnownDisk"]) == (1000, 1, True)
    assert (gone["changedAt"], gone["foundBytes"]) == (None, None)
    assert "snapshot-uid-monday" in gone["snapshots"]


def test_the_plan_dates_the_data_that_is_already_there(tmp_path):
    data = tmp_path / "blog" / "data"
    (data / "empty").mkdir(parents=True)
    assert home.plan(HERE, RECORD, str(data.parent), [CLAIM]).changed_at() == {}
    (data / "db").touch()
    os.utime(data / "db", (0, 1000))
    assert home.plan(HERE, RECORD, str(data.parent), [CLAIM]).changed_at() == {str(data): 1000}


@pytest.mark.parametrize("env", [b"TAG=1\n", b"TAG=1\nCOMPOSE_PROFILES=tools\n"])
def test_an_adoption_without_profiles_changes_only_an_env_file_that_has_some(tmp_path, env):
    path, options = tmp_path / "blog", RECORD.options | {"profile": (NO_PROFILE,)}
    make(path, evolve(RECORD, files=RECORD.files | {".env": env}, options=options))
    assert ((path / ".env").read_bytes() == env) == (b"PROFILES" not in env)
    assert list(loading.load([f"{path}/compose.yaml"], Tree(), {}).doc["services"]) == ["web"]


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_the_directories_above_the_data_get_the_owner_of_the_folder(tmp_path, monkeypatch):
    monkeypatch.setattr(project_home, "gives_grants", lambda: True)
    monkeypatch.setattr(project_home, "why_not_granted", lambda _: "")
    agent = pwd.struct_passwd(("edgek", "x", 999, 998, "", "/", "/bin/false"))
    monkeypatch.setattr(folder_grant, "_agent", lambda: agent)
    monkeypatch.setattr(folder_grant, "subordinate_ids", lambda _: [(100000, 65536)])
    path, outside = tmp_path / "blog", tmp_path / "outside"
    (path / "old").mkdir(parents=True)
    outside.mkdir()
    (path / "link").symlink_to(outside)
    os.chown(path, 1234, 1235)
    data = ["data/db/16", "data/www", "old/a", "all", "all/in/it", "link/a/b", f"{outside}/a/b"]
    project_home.write(project_home.HomeRequest(str(path), {}, data))
    owners = {str(p.relative_to(path)): (p.stat().st_uid, p.stat().st_gid) for p in path.rglob("*")}
    assert owners == {"data": (1234, 1235), "data/db": (1234, 1235), "old": (0, 0), "link": (0, 0)}
    assert list(outside.iterdir()) == []
