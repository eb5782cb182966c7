"""The lines of the journal's file, and what is read from a damaged one."""

from pathlib import Path
from random import Random
from zlib import crc32

import orjson
import pytest

from edgek.cluster.journal import bounds, records
from edgek.cluster.journal.file import JournalFile
from edgek.cluster.journal.records import Entry, Held, Loss, Mark, Question

SAMPLES = Path(__file__).parents[4] / "fixtures/events"
ENTRY = Entry(
    "attic", 1_800_000_000_000, 2, 1_800_000_360_000, 0, 1_800_000_000_000, 1_800_000_360_000, 5,
    "field", "uid-field", "Pod", "collector-x2k", "uid-pod", "Deployment", "collector", "uid-top",
    "Warning", "Exited", "It exited with code 28.", "pods", {"edgek.dev/exit-code": "28"},
    7_200_000, 1_800_000_360_000,
)  # fmt: skip
LOSS = Loss("attic", "PowerCut", 1_800_000_400_000, 1_800_009_000_000, 7_300_000, 1, copy_on="b")
MARK = Mark("boot", 7_250_000, 7_300_000, 60, 1_800_009_000_000, 1_800_009_000_000, 1, "b", True)
MESSAGES = [Question("field", 1_800_000_000_000, 3_600_000), Held("attic", 1_800_000_360_000)]


def test_the_samples_open_whole():
    file = JournalFile(SAMPLES / "1.journal")
    assert records.decode(file.read()) == ([ENTRY, LOSS, MARK], 0)
    assert file.scan() == MARK
    assert records.decode((SAMPLES / "1.messages").read_bytes()) == (MESSAGES, 0)


def test_a_tail_that_is_torn_anywhere_loses_only_itself(tmp_path):
    whole, tail = records.encode(ENTRY) + records.encode(MARK), records.encode(LOSS)
    for length in range(0, len(tail), 7):
        (tmp_path / "j").write_bytes(whole + tail[:length] + b"\0" * (length % 3))
        file = JournalFile(tmp_path / "j")
        assert file.scan() == MARK
        assert records.decode(file.read()) == ([ENTRY, MARK], 0)
        file.append(tail)
        assert file.read() == whole + tail


@pytest.mark.parametrize("seed", range(5))
def test_damage_loses_only_the_lines_that_it_touches(seed):
    rng = Random(seed)
    written = [ENTRY._replace(counter=n) for n in range(10)]
    for _ in range(200):
        data = bytearray(b"".join(map(records.encode, [*written, MARK])))
        at = rng.randrange(len(data) // 2)
        data[at : at + rng.randrange(1, 50)] = b"\xff" + rng.randbytes(rng.randrange(50))
        found, damaged = records.decode(bytes(data))
        assert damaged
        assert 8 <= len(found[:-1]) <= 9
        assert all(it in written for it in found[:-1])


@pytest.mark.parametrize("seed", range(5))
def test_a_line_with_a_right_sum_and_wrong_fields_is_left_out(seed):
    rng = Random(seed)
    odd = [None, 1.5, [], [[]], {"a": 1}]
    for _ in range(200):
        row = orjson.loads(records.encode(rng.choice([ENTRY, LOSS, MARK]))[records.BODY_AT :])
        at = rng.randrange(len(row))
        changed = [*row[:at], rng.choice(odd), *row[at + 1 :]]
        body = orjson.dumps(rng.choice([changed, row[:at], rng.choice(odd)]))
        body = body[: rng.choice([None, -1])]
        assert records.decode(b"%08x %b\n" % (crc32(body), body)).records == []


def test_a_run_stands_for_the_copies_of_its_repeats():
    def single(ms):
        return ENTRY._replace(stamp_ms=ms, last_stamp_ms=ms, last_counter=2, repeats=1)

    inside, after = single(ENTRY.stamp_ms + 1), single(ENTRY.last_stamp_ms + 1)
    assert bounds.distinct([after, inside, single(ENTRY.stamp_ms), ENTRY, after]) == [ENTRY, after]
