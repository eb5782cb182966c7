import os

import pytest

from edgek.util import atomic


@pytest.mark.parametrize("shared", [False, True])
def test_a_draft_is_private_and_a_failure_leaves_only_the_old_file(tmp_path, shared):
    path = tmp_path / "key"
    path.write_bytes(b"old")

    def interrupted():
        with atomic.draft(path, shared=shared) as file:
            file.write(b"new")
            assert os.fstat(file.fileno()).st_mode & 0o077 == 0
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        interrupted()
    assert [(p.name, p.read_bytes()) for p in tmp_path.iterdir()] == [("key", b"old")]


def test_a_readable_draft_of_a_crash_is_not_used_again(tmp_path):
    (tmp_path / ".key.new").touch(0o644)
    atomic.write(tmp_path / "key", b"secret")
    assert [(p.name, p.stat().st_mode & 0o777) for p in tmp_path.iterdir()] == [("key", 0o600)]


@pytest.mark.parametrize("shared", [False, True])
def test_a_link_is_replaced_and_never_followed(tmp_path, shared):
    (tmp_path / "link").symlink_to("target")
    with atomic.draft(tmp_path / "link", shared=shared) as file:
        file.write(b"new")
    assert (tmp_path / "link").read_bytes() == b"new"
    assert not (tmp_path / "target").exists()


@pytest.mark.parametrize("synced", [False, True])
def test_the_file_is_synced_before_the_rename_and_the_folder_after(tmp_path, monkeypatch, synced):
    path, seen = tmp_path / "file", []
    monkeypatch.setattr(os, "fsync", lambda fd: seen.append(path.exists()))
    atomic.write(path, b"new", synced=synced)
    assert seen == ([False, True] if synced else [])
