"""The outages and acknowledged writes that are read from the log of the site's visitor."""

import json
from dataclasses import asdict

from tests.site.visitor import Log, Outage, Write

WRITES = [
    Write("a", 0, 4, ""),
    Write("b", 5, 15, "timed out"),
    Write("c", 16, 17, "HTTP 502"),
    Write("d", 18, 19, ""),
    Write("e", 20, 22, ""),
    Write("f", 23, 24, "HTTP 500"),
]


def test_an_outage_lasts_from_the_first_failure_to_the_next_acknowledgement():
    ended, lasting = Outage(5, 19, "timed out"), Outage(23, None, "HTTP 500")
    assert Log(WRITES).outages() == [ended, lasting]
    assert Log(WRITES).outages(since=18) == [ended, lasting]
    assert Log(WRITES).outages(since=30) == [lasting]


def test_a_write_counts_from_when_it_was_sent():
    assert [write.name for write in Log(WRITES).acknowledged(since=1)] == ["d", "e"]
    assert Log(WRITES).slowest_s() == 4
    assert Log(WRITES).slowest_s(since=1) == 2


def test_a_line_that_is_being_written_is_left_out(tmp_path):
    file = tmp_path / "log"
    file.write_text(json.dumps(asdict(WRITES[0])) + '\n{"name": "b", "se')
    assert Log.read(file).writes == WRITES[:1]
