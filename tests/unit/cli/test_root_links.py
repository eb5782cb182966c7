"""Root's commands write through no symbolic link that a container may have made."""

import io
import os
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import click
import pytest

from edgek.cli.compose.inspect import config
from edgek.cli.compose.programs import cp as compose_cp
from edgek.cli.console import Terminal
from edgek.cli.containers import container_path
from edgek.cli.manifests import schema
from edgek.cli.volumes import archives, files
from edgek.client.failure import Failure
from edgek.client.routes.volumes import FilesAddress
from edgek.host.facts import grant_file
from edgek.procedures.backups import age, archive, writing
from edgek.procedures.kit import kits
from edgek.procedures.up.mount_question import make_folder
from edgek.storage.files.records import Records
from edgek.storage.trees.errors import Refused

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="the rule is root's")

SUBORDINATE_ID = 231_072


class Container:
    """A path in a container, which is a local one."""

    def __init__(self, path: Path) -> None:
        self.path, self.is_folder = path, path.is_dir()

    @contextmanager
    def download(self, *_, **_options):
        sent = io.BytesIO()
        container_path.send(Records(io.BytesIO(), sent), self.path)
        yield Records(io.BytesIO(sent.getvalue()), io.BytesIO())


def copy_out(source: Path, target: Path) -> None:
    copy = compose_cp._Copy("web", str(source), str(target), False, False)
    compose_cp._download(Container(source), copy)


def run(command: click.Command, *words: object) -> None:
    command.main(list(map(str, words)), standalone_mode=False)


@pytest.fixture
def site(tmp_path, monkeypatch):
    """A granted folder, a folder without a grant, one of the system, and a container's file."""
    found = SimpleNamespace(**{name: tmp_path / name for name in ("granted", "other", "system")})
    for folder in vars(found).values():
        folder.mkdir()
    found.dump = tmp_path / "dump"
    found.dump.write_text("from the container")
    entry = SimpleNamespace(grant=SimpleNamespace(type="folder", name=str(found.granted)))
    monkeypatch.setenv("EDGEK_GRANTS_FILE", str(found.dump))
    monkeypatch.setattr(grant_file, "read", lambda _: [entry])
    return found


@pytest.fixture(params=["compose cp", "volume cp", "export", "backup", "kit", "config", "schema"])
def write(request, site, monkeypatch):
    """A function that has a command write a local file."""

    def exported(_place, _query, about, _show):
        about["sizeBytes"] = 1
        yield b"x"

    monkeypatch.setattr(files, "session", Container(site.dump).download)
    monkeypatch.setattr(archives, "exported", exported)
    monkeypatch.setattr(archives.snapshots, "atomicity", lambda _: "")
    monkeypatch.setattr(archive, "verify", lambda *_: SimpleNamespace(missing=(), volumes=()))
    monkeypatch.setattr(age, "encrypting", lambda *_: io.BytesIO())
    monkeypatch.setattr(kits, "encode", lambda _: b"x")
    return {
        "compose cp": lambda path: copy_out(site.dump, path),
        "volume cp": lambda path: files.download(
            FilesAddress("claim", "a", "b", "dump"), str(path)
        ),
        "export": lambda path: run(archives.export, "data", path, "-n", "a"),
        "backup": lambda path: writing._create(
            writing.BackupFileOptions(str(path), b""), lambda _: {}, Terminal()
        ),
        "kit": lambda path: kits.write(path, None),
        "config": lambda path: config._save(str(path), "x"),
        "schema": lambda path: run(schema.schema, "--save", path),
    }[request.param]


@pytest.mark.parametrize("written", ["link/file", "link"])
@pytest.mark.parametrize("place", ["granted", "other"])
def test_a_link_of_a_container_is_not_followed(site, write, place, written):
    link = getattr(site, place) / "link"
    link.symlink_to(site.system if "/" in written else site.system / "file")
    if place == "other":  # In a granted folder, a container's root can be the host's.
        os.lchown(link, SUBORDINATE_ID, SUBORDINATE_ID)
    with pytest.raises((Failure, Refused), match="link is a symbolic link"):
        write(link.parent / written)
    assert not os.listdir(site.system)


def test_roots_own_link_to_a_folder_is_followed(site, write):
    (site.other / "usb").symlink_to("../system")
    write(site.other / "usb/file")
    assert os.listdir(site.system) == ["file"]


@pytest.mark.parametrize("leads_to", ["", "file"])
def test_a_link_that_one_copy_has_left_leads_no_later_one_astray(site, leads_to):
    (site.granted / "dump").symlink_to(site.system / leads_to)
    copy_out(site.granted / "dump", site.other / "dump")
    assert (site.other / "dump").readlink() == site.system / leads_to
    with pytest.raises(Failure, match="is a symbolic link"):
        copy_out(site.dump, site.other / "dump")
    assert not os.listdir(site.system)


def test_a_copy_does_not_follow_the_link_that_an_older_version_has_left(site):
    (site.other / "dump").symlink_to(site.system / "file")
    with pytest.raises(Failure, match="is a symbolic link"):
        copy_out(site.dump, site.other / "dump")
    assert not os.listdir(site.system)


def test_no_folder_is_made_behind_a_link(site):
    (site.granted / "data").symlink_to(site.system)
    with pytest.raises(Failure, match="is a symbolic link"):
        make_folder(site.granted / "data/new")
    assert not os.listdir(site.system)
    make_folder(site.granted / "new/deeper")
    assert (site.granted / "new/deeper").is_dir()


def test_standard_output_can_be_named():
    argv = [Path(sys.executable).with_name("edgek"), "schema", "--save", "/dev/stdout"]
    assert subprocess.check_output(argv).startswith(b"{")
