"""The progress bar of a transfer."""

import io
import sys
import time

import pytest

from edgek.cli import options
from edgek.cli.output.bar import progress_bar

MIB = 1 << 20


class Screen(io.StringIO):
    def isatty(self):
        return True

    def last_line(self):
        return self.getvalue().rpartition("\r")[2]


@pytest.fixture
def screen(monkeypatch):
    made = Screen()
    monkeypatch.setattr(options, "on_terminal", lambda _: True)
    monkeypatch.setattr(sys, "__stderr__", made)
    monkeypatch.setenv("COLUMNS", "100")
    return made


def test_a_bar_counts_bytes_and_is_erased_at_its_end(screen):
    with progress_bar("Copying", 12 * MIB) as bar:
        bar.advance(3 * MIB)
        bar.advance(3 * MIB)
        assert "50%  6 MiB of 12 MiB" in screen.last_line()
    assert screen.getvalue().endswith("\n\033[F\033[K")


def test_a_phase_of_unknown_size_does_not_show_the_size_of_the_one_before(screen):
    with progress_bar() as bar:
        bar.show("Exporting", 12 * MIB, 12 * MIB)
        bar.show("Finishing", 0, 0)
        assert "Finishing" in screen.last_line()
        assert screen.last_line().rstrip().endswith("]  0 B")


def test_a_phase_of_unknown_size_may_stand_still(screen, monkeypatch):
    with progress_bar("Finishing") as bar:
        later = time.time() + 5
        monkeypatch.setattr(time, "time", lambda: later)
        bar.show("Finishing", 0, 0)
        assert screen.last_line().rstrip().endswith("]  0 B")


def test_a_phase_that_begins_again_counts_from_there(screen):
    with progress_bar() as bar:
        bar.show("Copying", 12 * MIB, 12 * MIB)
        bar.show("Copying", 3 * MIB, 12 * MIB)
        assert "25%" in screen.last_line()


def test_a_phase_cannot_control_the_terminal(screen):
    with progress_bar("a\033[2J\nb"):
        assert r"a\x1b[2J\nb" in screen.last_line()


def test_nothing_is_drawn_without_a_terminal(capfd):
    with progress_bar("Copying", MIB) as bar:
        bar.advance(MIB)
        bar.show("Finishing", 0, 0)
    assert capfd.readouterr() == ("", "")
