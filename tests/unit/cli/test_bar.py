"""The progress bar of a transfer."""

import io
import sys

from edgek.cli import options
from edgek.cli.output.bar import progress_bar


def test_a_phase_of_unknown_size_does_not_show_the_size_of_the_one_before(monkeypatch):
    screen = io.StringIO()
    monkeypatch.setattr(options, "on_terminal", lambda _: True)
    monkeypatch.setattr(sys, "__stderr__", screen)
    for name, value in {"TTY_COMPATIBLE": "1", "FORCE_COLOR": "1", "TERM": "xterm"}.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("COLUMNS", "100")
    with progress_bar() as bar:
        bar.show("Exporting", 12 << 20, 12 << 20)
        bar.show("Finishing", 0, 0)
    assert "0/? bytes" in screen.getvalue().rpartition("Finishing")[2]
