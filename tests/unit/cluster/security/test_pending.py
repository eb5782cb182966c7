"""A join agreed to, applied at the next start: after a crash at any step it ends the same."""

import json
import os
import shutil
import subprocess
import sys

import pytest

from edgek.cluster.fencing import disk as fencing
from edgek.cluster.security import authority, identity, keyring, nodekey, pending, trust
from edgek.cluster.security.joining import Seed, Welcome
from edgek.cluster.security.trust import Trust
from edgek.errors import Invalid, StoreUnavailable
from edgek.util import files

CLUSTER = "7d3e3d0c-3b63-4a60-a4f0-0e3c2a8fdc7e"


@pytest.fixture(scope="module")
def welcome():
    ca = authority.make(CLUSTER)
    ring = keyring.KeyRing(7, (bytes(32),))
    seeds = (Seed("n1", "fedcba9876543210", "10.0.0.1", 7946, 7373),)
    return Welcome(CLUSTER, ca.certificate, ca.key, ring.document(), seeds, {"kind": "Member"})


@pytest.fixture
def host(tmp_path, welcome):
    """A lone node with a store and a token, that has agreed to a join."""
    who = identity.ensure(tmp_path, "n2")
    lone = Trust(tmp_path, who)
    lone.tokens.issue(ttl_s=60, uses=1, now=0.0)
    (tmp_path / pending.STORE).mkdir()
    (tmp_path / pending.STORE / "data.mdb").write_text("old")
    (tmp_path / fencing.NAME).write_text("votes of another cluster's member")
    pending.write(tmp_path, "n2", pending.next_key(tmp_path), welcome)
    return tmp_path, who


def picture(place):
    """What is on disk, without drafts of a write that was cut."""
    return {
        str(p.relative_to(place)): p.read_bytes()
        for p in sorted(place.rglob("*"))
        if p.is_file() and not p.name.endswith(".new")
    }


def check(place, before, key):
    who = identity.ensure(place, "n2")
    assert who.cluster_id == CLUSTER
    assert who.node_key == nodekey.identity_of(key.public) != before.node_key
    found = Trust(place, who)
    assert found.key == key
    assert found.ring.version == 7
    assert [s.name for s in found.seeds()] == ["n1"]
    assert found.tokens.issued.records == ()
    assert not (place / pending.STORE).exists()
    assert not (place / fencing.NAME).exists()
    assert (place / pending.STORE_BEFORE / "data.mdb").read_text() == "old"
    assert pending.former_clusters(place) == (before.cluster_id,)
    assert not (place / pending.FILE).exists()
    assert not (place / pending.KEY_FILE).exists()


def test_the_next_start_is_the_new_member(host):
    place, before = host
    check(place, before, pending.next_key(place))
    assert identity.ensure(place, "n2").cluster_id == CLUSTER, "and every one after it"


class Crash(BaseException):
    pass


def test_a_crash_before_or_after_any_step_ends_the_same(host, tmp_path_factory, monkeypatch):
    """Power goes at the nth thing that is done to the disk: written, renamed, removed, synced."""
    source, before = host
    key = pending.next_key(source)
    after_it = list(_crashes(source, before, key, tmp_path_factory, monkeypatch))
    assert len(after_it) > 20, "every step was met"


def _crashes(source, before, key, tmp_path_factory, monkeypatch):
    for n in range(1000):
        place = tmp_path_factory.mktemp("crash") / "state"
        shutil.copytree(source, place)
        place.chmod(0o700)
        with monkeypatch.context() as patched:
            steps = _die_at(patched, n)
            try:
                identity.ensure(place, "n2")
                done = True
            except Crash:
                done = False
        check(place, before, key)
        if done:
            return
        yield steps


def _die_at(patched, n):
    left = [n]

    def dying(call):
        def step(*args, **kw):
            if left[0] == 0:
                raise Crash
            left[0] -= 1
            return call(*args, **kw)

        return step

    for name in ("rename", "replace", "unlink", "fsync", "open"):
        patched.setattr(os, name, dying(getattr(os, name)))
    patched.setattr(shutil, "rmtree", dying(shutil.rmtree))
    return n


def test_a_store_that_the_new_member_made_is_never_moved_away(host):
    """A crash after the identity is written, and something has opened a store: it stays."""
    place, _ = host
    saved = (place / pending.FILE).read_bytes()
    identity.ensure(place, "n2")
    (place / pending.STORE).mkdir()
    (place / pending.STORE / "data.mdb").write_text("new")
    files.write_private(place / pending.FILE, saved)
    identity.ensure(place, "n2")
    assert (place / pending.STORE / "data.mdb").read_text() == "new"
    assert (place / pending.STORE_BEFORE / "data.mdb").read_text() == "old"


def test_a_second_join_keeps_the_newest_old_store(host, welcome):
    place, _ = host
    identity.ensure(place, "n2")
    (place / pending.STORE).mkdir()
    (place / pending.STORE / "data.mdb").write_text("newer")
    pending.write(place, "n2", pending.next_key(place), welcome)
    identity.ensure(place, "n2")
    assert (place / pending.STORE_BEFORE / "data.mdb").read_text() == "newer"


def test_a_full_disk_is_named_and_the_next_start_goes_on(host, monkeypatch):
    place, before = host
    key = pending.next_key(place)
    with monkeypatch.context() as patched:

        def full(_fd):
            raise OSError(28, "No space left on device")

        patched.setattr(os, "fsync", full)
        with pytest.raises(StoreUnavailable, match="No space left"):
            identity.ensure(place, "n2")
    check(place, before, key)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"{}",
        b'{"format": 1}',
        b'{"format": 1, "identity": 5}',
        b'{"format": 1, "identity": {"a": 1}, "key": "", "welcome": {}}',
    ],
)
def test_a_broken_pending_join_is_named_and_touches_nothing(host, data):
    place, before = host
    (place / pending.FILE).write_bytes(data)
    was = picture(place)
    with pytest.raises(Invalid, match=r"join\.pending"):
        identity.ensure(place, "n2")
    assert picture(place) == was
    (place / pending.FILE).unlink()
    assert identity.ensure(place, "n2") == before


def test_the_key_to_join_with_stays_until_it_is_used(tmp_path):
    identity.ensure(tmp_path, "n2")
    key = pending.next_key(tmp_path)
    assert pending.next_key(tmp_path) == key
    assert nodekey.ensure(tmp_path) != key


def test_clusters_that_were_left_are_remembered_up_to_a_limit(tmp_path):
    folder = tmp_path / trust.FOLDER
    for n in range(pending.FORMER_MAX + 3):
        pending._remember_former(folder, f"c{n}", now="x")
    assert len(pending.former_clusters(tmp_path)) == pending.FORMER_MAX
    assert pending.former_clusters(tmp_path)[-1] == f"c{pending.FORMER_MAX + 2}"
    pending._remember_former(folder, "x", now="c10")
    assert pending.former_clusters(tmp_path)[-1] == "x"
    assert "c10" not in pending.former_clusters(tmp_path), "it is there again"
    (folder / pending.FORMER_FILE).write_text(json.dumps({"format": 9}))
    assert pending.former_clusters(tmp_path) == ()


def test_a_start_whose_files_are_there_does_not_load_cryptography(tmp_path):
    """10 MB and a tenth of a second that a lone node does not pay before it is ready."""
    code = (
        "import sys, time; from pathlib import Path; from edgek.cluster.security import identity;"
        "from edgek.config import Config; from edgek.agent.peers.task import Peers;"
        "from edgek.cluster.security.trust import Trust;"
        "place = Path(sys.argv[1]); who = identity.ensure(place, 'n2'); trust = Trust(place, who);"
        "Peers(Config(node_name='n2'), trust, None, None, roster=None, address=str,"
        " now=time.time);"
        "print(trust.key.public, 'cryptography' in sys.modules)"
    )
    said = [
        subprocess.run(
            [sys.executable, "-c", code, str(tmp_path)], check=True, capture_output=True, text=True
        ).stdout.split()
        for _ in range(2)
    ]
    assert said[0][0] == said[1][0]
    assert [loaded for _, loaded in said] == ["True", "False"]
