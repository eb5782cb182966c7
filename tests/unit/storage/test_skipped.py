"""The record of skipped metadata, and the mode of a file that has lost its ACL."""

import gzip

import pytest

from edgek.storage.worker.attributes import ACL, DEVICE, OWNER, without_acl
from edgek.storage.worker.transfer.skipped import read_skipped, summary, write_skipped
from tests.support.paths import FIXTURES
from tests.support.storage.acls import acl


def test_the_stored_record_is_read_and_written_as_it_was(tmp_path):
    skipped = read_skipped(FIXTURES / "copies")
    assert skipped == {
        b"data/dev/urandom": {DEVICE},
        b"data/photo": {b"security.NTACL", ACL},
        b"data/r\xe9sum\xe9\n2": {OWNER},
    }
    assert read_skipped(tmp_path) == {}
    write_skipped(tmp_path, skipped)
    written, stored = (top / "skipped" for top in (tmp_path, FIXTURES / "copies"))
    assert gzip.decompress(written.read_bytes()) == gzip.decompress(stored.read_bytes())


def test_a_summary_is_short_and_printable():
    name = b"\x1b[2J\n\xff" * 500
    text = summary({b"data/%d%s" % (n, name): {b"user." + name} for n in range(2000)})
    assert text.startswith("metadata of 2,000 files, such as './0")
    assert text.isprintable()
    assert len(text) < 2000
    assert summary({}) == ""


@pytest.mark.parametrize(
    ("mode", "lost", "left"),
    [
        (0o664, acl(group=4, mask=6, others=4, users={1: 6}), 0o644),
        (0o664, acl(group=6, mask=6, others=4, users={1: 0}), 0o600),
        (0o666, acl(group=6, mask=6, others=6, groups={1: 4}), 0o644),
        (0o646, acl(group=7, mask=4, others=6, users={1: 6}), 0o644),
        (0o2675, acl(group=0, mask=7, others=5, users={1: 7}), 0o2605),
        (0o666, b"", 0o600),
        (0o666, b"not an ACL", 0o600),
    ],
)
def test_nobody_gains_a_right_when_an_acl_is_lost(mode, lost, left):
    assert without_acl(mode, lost) == left
