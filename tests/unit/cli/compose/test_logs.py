"""A log's reader goes on at the right line, also among lines that have the same time."""

from itertools import islice

import pytest

from edgek.cli.compose import services
from edgek.cli.compose.inspect import logs

LINES = [f"2026-01-01T00:00:00.{n // 4}Z {n}".encode() for n in range(12)]


class Log(logs._Log):
    def __init__(self, written, tail=None):
        super().__init__(services.Container("web-1", "web", "web", {}), logs.Span(tail=tail))
        self.written = written

    def _request(self, _client, query):
        if query["previous"] == "false":
            yield from self.written[-int(query.get("tailLines", 0)) :]


def numbers(lines):
    return [int(line.text) for line in lines]


def test_an_interrupted_read_loses_and_repeats_nothing():
    for cut in range(13):
        log = Log([*LINES[:5], b"5", *LINES[6:]])
        assert numbers([*islice(log.unread(None), cut), *log.unread(None)]) == list(range(12))


@pytest.mark.parametrize("tail", [0, 2, 5])
def test_a_burst_goes_on_after_its_tail(tail):
    log = Log(LINES[:7], tail)
    assert numbers(log.history(None)) == list(range(7 - tail, 7))
    log.written = LINES
    assert numbers(log.unread(None)) == list(range(7, 12))
