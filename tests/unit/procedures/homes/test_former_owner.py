"""Root gives a project's new folder and files to the login that owned them before."""

from __future__ import annotations

import os
import pwd

import pytest
from attrs import evolve

from edgek.api.stored.project_record import ProjectRecord
from edgek.host.install import project_home
from edgek.host.install.grants import folder as folder_grant
from edgek.host.install.grants import ledger
from edgek.procedures.homes import home
from edgek.projects.compose import own_files
from edgek.projects.compose.reading import loading
from edgek.sources.tree import Tree

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")

HERE = home.HomeHost("attic", None)
FILES = {"compose.yaml": b"services: {web: {image: web}}", ".env": b"A=1"}
LOGINS = [
    pwd.struct_passwd((name, "x", uid, uid + 1, "", f"/home/{name}", "/bin/sh"))
    for name, uid in (("root", 0), ("daemon", 2), ("edgek", 899), ("pi", 1234))
]


@pytest.fixture(autouse=True)
def host_with_grants(monkeypatch):
    monkeypatch.setattr(pwd, "getpwnam", {it.pw_name: it for it in LOGINS}.__getitem__)
    monkeypatch.setattr(pwd, "getpwuid", {it.pw_uid: it for it in LOGINS}.__getitem__)
    monkeypatch.setattr(pwd, "getpwall", lambda: LOGINS)
    monkeypatch.setattr(project_home, "gives_grants", lambda: True)
    monkeypatch.setattr(project_home, "why_not_granted", lambda _: "")
    monkeypatch.setattr(folder_grant, "subordinate_ids", lambda _: [(100000, 65536)])
    monkeypatch.setattr(ledger, "recorded", list)
    monkeypatch.delenv("SUDO_UID", raising=False)
    monkeypatch.delenv("SUDO_GID", raising=False)


def recorded(folder, env_uid=1234) -> ProjectRecord:
    folder.mkdir()
    for name, content in FILES.items():
        (folder / name).write_bytes(content)
    for name, uid in ((".", 1234), ("compose.yaml", 1234), (".env", env_uid)):
        os.chown(folder / name, uid, -1)
    project = loading.load([f"{folder}/compose.yaml"], Tree(), {})
    return evolve(own_files.collect(project, Tree()), by_administrator=True)


def restore(record, path) -> tuple[set[int], str]:
    plan = home.plan(HERE, record, str(path), [])
    home.prepare(HERE, plan)
    return {(path / name).stat().st_uid for name in (".", *FILES)}, "\n".join(plan.lines)


def test_the_owner_gets_the_files_and_can_pass_the_folder_above(tmp_path):
    owners, lines = restore(recorded(tmp_path / "old"), tmp_path / "apps/blog")
    assert owners == {1234}
    assert "belongs to pi" in lines
    assert "chown" not in lines
    above = (tmp_path / "apps").stat()
    assert (above.st_uid, above.st_gid, above.st_mode & 0o777) == (0, 1235, 0o750)


@pytest.mark.parametrize(
    ("env_uid", "changes"),
    [
        (0, {}),
        (1234, {"by_administrator": False}),
        (1234, {"owner": "daemon"}),
        (1234, {"owner": "stranger"}),
    ],
)
def test_otherwise_root_keeps_them_and_says_so(tmp_path, env_uid, changes):
    record = evolve(recorded(tmp_path / "old", env_uid), **changes)
    owners, lines = restore(record, tmp_path / "blog")
    assert owners == {0}
    assert "They belong to root" in lines
