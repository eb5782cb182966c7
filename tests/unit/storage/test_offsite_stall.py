"""What counts as restic's progress, and the size that a snapshot records."""

import os

import pytest

from edgek.storage.offsite import sizes
from edgek.storage.offsite.layout import Saved
from edgek.storage.offsite.stall import STALL_S, Counters, Detector
from edgek.storage.worker import listing


def stalled_at(read_per_s=0, processor_per_s=0.0, retry_every=0, collects_every=0):
    """Return the second of an hour at which a process with these rates counts as stalled."""
    detector = Detector(STALL_S, 0.0)
    read_bytes, processor_s = 0, 0.0
    for second in range(1, 3600):
        has_retried = bool(retry_every) and second % retry_every == 0
        read_bytes += read_per_s + 6000 * has_retried
        processor_s += processor_per_s + 2 * (bool(collects_every) and second % collects_every == 0)
        counters = Counters(read_bytes, 300 * second, processor_s)
        if detector.is_stalled(counters, second, has_retried=has_retried):
            return second
    return None


@pytest.mark.parametrize(
    "idle", [{}, {"read_per_s": 24}, {"retry_every": 40}, {"collects_every": 120}]
)
def test_timers_retries_and_garbage_collections_are_no_progress(idle):
    assert stalled_at(**idle) == STALL_S


@pytest.mark.parametrize("busy", [{"read_per_s": 50}, {"processor_per_s": 0.2}])
def test_a_very_slow_link_and_a_long_computation_are_progress(busy):
    assert stalled_at(**busy) is None


def test_the_pause_of_a_limited_download_is_no_stall():
    detector = Detector(STALL_S, 0.0, bytes_per_s=10_000)
    burst = Counters(8_000_000, 0, 0.0)
    stalls = (s for s in range(1, 3600) if detector.is_stalled(burst, s, has_retried=False))
    assert next(stalls) == 1 + 800 + STALL_S


def recorded(folder):
    tag = sizes.Tally(listing.walk(os.fsencode(folder))).tag()
    return sizes.recorded(Saved("id", 0.0, "host", ("edgek", tag)))


def test_a_size_counts_a_file_with_two_names_once_and_leaves_out_holes(tmp_path):
    assert recorded(tmp_path) == (0, 0)
    with (tmp_path / "disk.img").open("wb") as image:
        image.truncate(500 << 20)
    assert recorded(tmp_path) == (500 << 20, 1)
    (tmp_path / "photo").write_bytes(b"12345")
    os.link(tmp_path / "photo", tmp_path / "album")
    assert recorded(tmp_path) == ((500 << 20) + 5, 5)


@pytest.mark.parametrize("tag", ["size=", "size=1", "size=-1:2", f"size={'9' * 5000}:1", "edgek"])
def test_a_snapshot_without_a_valid_size_has_none(tag):
    assert sizes.recorded(Saved("id", 0.0, "host", (tag,))) is None
