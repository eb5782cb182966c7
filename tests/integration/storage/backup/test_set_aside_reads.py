"""The freeze of a backup reads an open file once, and not its copy as well."""

import os
import time
from pathlib import Path
from random import Random

import pytest

from edgek.storage.offsite import set_aside
from edgek.storage.worker import blocks, listing
from tests.integration.storage.copies.copying import MIB, put

BIG = Path("data/big")


@pytest.fixture
def recorder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(set_aside, "PLACE", str(tmp_path))
    for name in ("_FILES", "_WALKED"):
        monkeypatch.setattr(set_aside, name, str(tmp_path / name))
    BIG.parent.mkdir()
    BIG.write_bytes(Random(0).randbytes(8 * MIB))
    with BIG.open("ab") as file:
        if blocks.may_clone(file.fileno()):
            pytest.skip("a disk with reflinks reads nothing")
        recorder = set_aside.Recorder("")
        recorder.survey(watches=True)
        recorder.record(0, None)
        yield recorder
    recorder.end_watch()


def assert_copied():
    entry = listing.entry(bytes(BIG), BIG.stat())
    assert Path(set_aside.copy_path(entry)).read_bytes() == BIG.read_bytes()


def test_only_the_changed_chunks_of_the_copy_are_read(recorder, monkeypatch):
    counted = []

    def pread(*arguments, real=os.pread):
        counted.append(len(data := real(*arguments)))
        return data

    put(BIG, MIB, b"new")
    monkeypatch.setattr(os, "pread", pread)
    recorder.record(0, time.time() + 1)
    assert sum(counted) // MIB == 8
    assert_copied()


def test_content_that_was_cut_off_and_returns_is_copied_again(recorder):
    content = BIG.read_bytes()
    os.truncate(BIG, 2 * MIB + 5)
    recorder.record(0, None)
    put(BIG, 0, content)
    recorder.record(0, time.time() + 1)
    assert_copied()
