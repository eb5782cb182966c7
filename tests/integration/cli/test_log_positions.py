"""A follower's place in a log outlasts a clock that goes back."""

from contextlib import aclosing
from urllib.parse import parse_qs

import pytest
import trio

from edgek.cli.compose import services
from edgek.cli.compose.inspect import logs
from edgek.pods.logs import resuming
from edgek.pods.logs.lines import Assembler
from edgek.pods.logs.reader import LogOptions, read_log

POD = {"metadata": {"namespace": "default", "name": "web"}}


class Host:
    """A client that answers from files, with the agent's reader."""

    def __init__(self, folder):
        self.folder, self.run = folder, 0

    def prints(self, hour, *texts, tag="F"):
        with (self.folder / f"{self.run}.log").open("a") as file:
            file.writelines(f"2027-01-01T{hour:02}:00:00Z stdout {tag} {text}\n" for text in texts)

    def stream(self, target, _accept):
        self.query = parse_qs(target.partition("?")[2])
        return self

    def lines(self):
        run = self.run - (self.query["previous"] == ["true"])
        return trio.run(self._read, run).splitlines() if run >= 0 else []

    async def _read(self, run):
        tail = int(self.query["tailLines"][0]) if "tailLines" in self.query else None
        options = LogOptions(timestamps=True, tail=tail, after=tuple(self.query.get("after", ())))
        async with aclosing(read_log(self.folder / f"{run}.log", options)) as chunks:
            return b"".join([chunk async for chunk in chunks])


def reader(tail=None):
    return logs._Log(services.Container("web-1", "web", "web", POD), logs.Span(tail=tail))


def text(lines):
    return " ".join(line.text.decode() for line in lines)


@pytest.mark.parametrize(("tail", "history"), [(None, "a b c d"), (3, "b c d"), (1, "d"), (0, "")])
def test_no_line_is_lost_or_repeated_while_the_clock_goes_back(tmp_path, tail, history):
    host, log = Host(tmp_path), reader(tail)
    host.prints(20, "a", "b")
    host.run = 1
    host.prints(19, "c", "d")
    assert text(log.history(host)) == history
    host.prints(19, "e")
    host.prints(10, "f")
    assert text(log.unread(host)) == "e f"
    for hour in range(9, 2, -1):
        host.prints(hour + 9, "last")
        host.run += 1
        host.prints(hour, "first")
        assert text(log.unread(host)) == "last first"
        assert text(log.unread(host)) == ""


def test_the_end_of_a_long_line_is_not_counted_as_a_line(tmp_path):
    host, log = Host(tmp_path), reader()
    host.prints(1, "lo", tag="P")
    host.prints(2, "ng", "a")
    assert text(log.unread(host)) == "long a"
    host.prints(2, "b")
    assert text(log.unread(host)) == "b"


def test_a_line_is_found_wherever_the_pieces_are_cut(monkeypatch):
    monkeypatch.setattr(resuming, "PIECE_BYTES", 7)
    monkeypatch.setattr(resuming, "OVERLAP_BYTES", 12)
    data = b"".join(b"%d x\n" % n for n in range(10, 40))
    for n in range(30):
        stamps = [b"10", b"%d" % (n + 10), b"1"]
        found = resuming.find(lambda length, at: data[at : at + length], len(data), stamps)
        assert found == (5 * n, max(0, 5 * n - 5), stamps[1])


def test_since_only_chooses_the_first_line():
    lines = b"".join(b"1970-01-01T00:00:0%dZ stdout F %d\n" % (n, n) for n in (1, 6, 2))
    assert Assembler(since=5).feed(lines) == b"6\n2\n"
    live = Assembler(since=9)
    live.go_live()
    assert live.feed(lines) == b"1\n6\n2\n"
