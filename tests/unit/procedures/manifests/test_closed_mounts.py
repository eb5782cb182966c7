"""A mount is closed if the service's user has less of it than under Docker."""

import tempfile
from pathlib import Path

import pytest

from edgek.procedures.manifests import closed_mounts
from edgek.procedures.manifests.closed_mounts import User, check


@pytest.fixture
def films(monkeypatch):
    monkeypatch.setattr(closed_mounts, "USER", "no-such-user")
    with tempfile.TemporaryDirectory(dir="/tmp") as top:
        (films := Path(top, "films")).mkdir()
        (films / "a").touch()
        (films / "lost+found").mkdir(0o700)
        for path in (films.parent, films, films / "a"):
            path.chmod(0o755)
        yield films


def test_an_open_folder_needs_no_grant_to_be_read(films):
    assert check(films, "app", writes=False) is None


@pytest.mark.parametrize(("private", "is_useless"), [("..", True), (".", True), ("a", False)])
def test_a_private_path_at_above_or_below_a_mount_closes_it(films, private, is_useless):
    (films / private).chmod(0o750)
    closed = check(films, "app", writes=False)
    assert (closed.folder, closed.is_useless) == (films, is_useless)


def test_what_docker_denies_too_needs_no_grant(films):
    films.chmod(0o750)
    assert check(films, "app", User(4321), writes=False) is None
    assert check(films, "app", User(4321, (films.stat().st_gid,)), writes=False)


def test_a_writable_file_is_opened_by_the_grant_of_its_folder(films):
    closed = check(films / "a", "app", writes=True)
    assert (closed.folder, closed.is_useless) == (films, False)


def test_no_grant_is_named_for_a_system_folder(films, monkeypatch):
    monkeypatch.setattr(closed_mounts, "is_personal", lambda _: False)
    assert check(films, "app", writes=True).folder is None
    assert check(films / "a", "app", writes=True) is None
