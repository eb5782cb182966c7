"""Where the files of Portainer's stacks are found, and the folders that they get."""

import errno
import os
import pwd

import pytest

from edgek.client.failure import Failure
from edgek.procedures.adopt.project import images, portainer, source
from edgek.procedures.docker import docker
from edgek.procedures.hosts import local_files
from edgek.projects.compose.reading import loading
from edgek.sources.tree import Tree
from tests.unit.procedures.adopt.containers import container

PLAIN = "services: {app: {image: app}}"


class PortainerHost:
    """A host with Portainer's container, whose volume has the stack 7."""

    def __init__(self, top):
        self.data, self.stored = top / "data/compose/7", top / "volume/compose/7"
        self.stacks = top / "home/stacks"
        mounts = {str(top / "data"): top / "volume"}
        self.manager = container("", Image="portainer/portainer-ce:lts", binds=mounts)

    def stack(self, files, inner="", named="docker-compose.yml", name="wiki", **actual):
        for path, text in files.items():
            put(self.stored / path, text)
        folder = self.data / inner
        found = [container("wiki", "app", folder, named and folder / named, **actual)]
        return portainer.find(found, [*found, self.manager], name)


def put(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def read(stack, name="wiki"):
    return source.read(stack.containers[0], stack.containers, {"app"}, stack, name, ())


def as_compose_up_reads(folder):
    usual = [str(path) for path in folder.glob("docker-compose.yml")]
    return loading.load(usual, Tree(), {}, folder=str(folder))


@pytest.fixture
def host(tmp_path, monkeypatch):
    owner = pwd.struct_passwd(("pi", "", os.getuid(), os.getgid(), "", f"{tmp_path}/home", ""))
    monkeypatch.setattr(pwd, "getpwuid", lambda _: owner)
    monkeypatch.setattr(docker, "PORTAINER_DATA", tmp_path / "data")
    monkeypatch.setattr(docker, "run", lambda *_: "")
    monkeypatch.setattr(images, "describe", lambda _: {"sha256:1": {"Config": {}}})
    return PortainerHost(tmp_path)


@pytest.mark.parametrize(("inner", "named"), [("", "docker-compose.yml"), ("", ""), ("v3", "")])
def test_a_stack_gets_a_folder_with_its_stored_and_recovered_variables(host, inner, named):
    password = "a$b\"c' \\n\n#"
    text = "services: {app: {image: app, environment: {A: $A, B: $B}}}"
    files = {f"./{inner}/docker-compose.yml": text, f"./{inner}/stack.env": "A=1"}
    stack = host.stack(files, inner, named, Env=["A=1", f"B={password}"])
    planned = read(stack)
    folder = host.stacks / "wiki"
    assert not planned.differences
    assert planned.command == f"sudo edgek compose --project-directory {folder} up -d"
    assert not host.stacks.exists()
    stack.write()
    assert sorted(os.listdir(folder)) == [".env", "docker-compose.yml"]
    assert (folder / ".env").stat().st_mode & 0o777 == 0o600
    written = as_compose_up_reads(folder)
    assert written.doc["services"]["app"]["environment"] == {"A": "1", "B": password}
    assert "a$b" not in "".join(stack.notes())


def test_relative_mounts_stay_in_place_and_get_none_of_the_repositorys_files(host):
    put(host.data / "config/app.ini", "live")
    files = {
        "docker-compose.yml": "services: {app: {image: app, volumes: [./config:/config]}}",
        "config/app.ini": "from git",
        "config/more.ini": "from git",
        "README": "",
    }
    stack = host.stack(files, binds={"/config": host.data / "config"})
    assert not read(stack).differences
    stack.write()
    assert (host.stacks / "wiki").resolve() == host.data
    assert sorted(os.listdir(host.data)) == [".env", "README", "config", "docker-compose.yml"]
    assert [path.read_text() for path in (host.data / "config").iterdir()] == ["live"]
    assert as_compose_up_reads(host.data).name == "wiki"


def test_a_git_stack_needs_no_option_for_its_file_or_its_new_name(host):
    text = "services: {app: {image: app, env_file: ../stack.env}}"
    files = {"site/prod.yml": text, "site/docker-compose.yml": "wrong", "stack.env": "A=1\n"}
    stack = host.stack(files, "site", "prod.yml", name="pages", Env=["A=1"])
    folder = host.stacks / "pages/site"
    assert read(stack, "pages").command.endswith(f"compose --project-directory {folder} up -d")
    stack.write()
    written = as_compose_up_reads(folder)
    assert (written.name, written.doc["services"]["app"]["environment"]) == ("pages", {"A": "1"})


def test_no_file_of_the_owners_is_lost(host):
    put(host.stacks / "wiki/compose.yaml", "another project")
    host.stack({"docker-compose.yml": PLAIN}).write()
    assert os.listdir(host.stacks / "wiki") == ["compose.yaml"]
    file = host.stacks / "wiki-portainer/docker-compose.yml"
    file.write_text("edited")
    again = host.stack({})
    assert any(f"before-TIME: {file}" in note for note in again.notes())
    for _ in range(2):
        again.write()
    assert [path.read_text() for path in sorted(file.parent.glob("d*"))] == [PLAIN, "edited"]
    assert as_compose_up_reads(file.parent).name == "wiki"


def test_a_full_disk_leaves_the_variables_in_their_place(host, monkeypatch):
    def fails_for_env(path, *content, **how):
        if path == file:
            raise OSError(errno.ENOSPC, "No space left on device")
        write(path, *content, **how)

    host.stack({"docker-compose.yml": PLAIN}).write()
    file = host.stacks / "wiki/.env"
    edited = file.read_text() + "A=1\n"
    file.write_text(edited)
    write = portainer.atomic.write
    monkeypatch.setattr(portainer.atomic, "write", fails_for_env)
    with pytest.raises(OSError, match="No space"):
        host.stack({}).write()
    assert file.read_text() == edited
    assert host.stack({}).folder == file.parent


def test_no_link_is_followed_in_the_repository_or_the_folder(host, tmp_path):
    put(tmp_path / "other", "SECRET=1")
    host.stored.mkdir(parents=True)
    (host.stored / ".env").symlink_to(tmp_path / "other")
    stack = host.stack({"docker-compose.yml": PLAIN})
    stack.write()
    file = host.stacks / "wiki/docker-compose.yml"
    assert "SECRET" not in file.with_name(".env").read_text()
    file.unlink()
    file.symlink_to(tmp_path / "other")
    with pytest.raises(Failure, match="symbolic link"):
        stack.write()
    assert (tmp_path / "other").read_text() == "SECRET=1"


@pytest.mark.parametrize("place", ["home/stacks", "home/stacks/wiki", "data/compose/7"])
def test_no_folder_is_made_behind_a_containers_link(host, tmp_path, monkeypatch, place):
    link, outside = tmp_path / place, tmp_path / "outside"
    outside.mkdir()
    link.parent.mkdir(parents=True)
    link.symlink_to(outside)
    actual = {"binds": {"/a": host.data.parent / "8/a"}} if link == host.data else {}
    assert host.stack({"docker-compose.yml": PLAIN}, **actual).top.is_relative_to(outside)
    monkeypatch.setattr(local_files, "granted_folders", lambda: [str(link.parent)])
    with pytest.raises(Failure, match="a container may have made"):
        host.stack({}, **actual).write()
    assert not os.listdir(outside)


def test_a_link_that_appears_after_the_plan_changes_nothing(host, tmp_path):
    stack = host.stack({"docker-compose.yml": PLAIN})
    (tmp_path / "outside").mkdir()
    host.stacks.parent.symlink_to(tmp_path / "outside")
    with pytest.raises(Failure, match="now leads to"):
        stack.write()
    assert not os.listdir(tmp_path / "outside")


def test_the_stack_of_a_portainer_on_another_host_is_adopted_from_its_text(host):
    put(host.data / "pages/one", "1")
    actual = {"Env": ["A=1"], "binds": {"/pages": host.data / "pages"}}
    with pytest.raises(Failure, match=f"editor as {host.data}/docker-compose.yml"):
        host.stack({}, **actual)
    text = "services: {app: {image: app, environment: [A], volumes: [./pages:/pages]}}"
    put(host.data / "docker-compose.yml", text)
    for _ in range(2):
        stack = host.stack({}, **actual)
        assert not read(stack).differences
        stack.write()
    assert sorted(os.listdir(host.data)) == [".env", "docker-compose.yml", "pages"]


def test_only_a_project_of_nothing_but_a_manager_stays():
    every = [
        container("portainer", Image="portainer/portainer-ee:2"),
        container("dockge", Image="louislam/dockge:1"),
        container("tools", "agent", Image="portainer/agent"),
        container("tools", "web", Image="nginx"),
        container("backup", Image="savagesoftware/portainer-backup"),
    ]
    assert portainer.managing_projects(every) == {"portainer", "dockge"}
