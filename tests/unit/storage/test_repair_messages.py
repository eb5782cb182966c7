"""What restic 0.14 and 0.18 say halfway through the repair of a repository."""

import os
from pathlib import Path

import pytest

from edgek.storage.offsite.restic import Restic

DENIED = b": open /tmp/repository/index/f532ee15e403: permission denied\n"


def failure(repository, said):
    return Restic(repository, [], {}, Path(os.devnull)).failure(said)


def test_a_blob_whose_pack_was_moved_away_is_damage():
    found = failure("/usb", b"Unknown blob a30b\nruntime.goexit\n\truntime/asm_amd64.s:1594\n")
    assert found.reason == "Damaged"
    assert found.message.endswith("(restic: Unknown blob a30b)")


@pytest.mark.parametrize(
    ("repository", "call", "is_advised"),
    [("/my usb", b"Load", True), ("/my usb", b"Save", False), ("sftp:me@nas:b", b"Load", False)],
)
def test_an_index_that_root_has_written_gets_a_command(repository, call, is_advised):
    found = failure(repository, call + b"(<index/f532ee15e4>, 0, 0) returned error" + DENIED)
    assert ("run `sudo chown -R edgek: '/my usb'`" in found.message) is is_advised
    assert ("check the credentials" in found.message) is not is_advised
