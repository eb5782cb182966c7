"""`edgek install`, apart from its steps."""

import json
import signal
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from edgek.cli.host import install


def test_a_lost_connection_does_not_stop_an_upgrade(monkeypatch):
    done = []

    def steps(report, ready, also_needed):
        assert signal.getsignal(signal.SIGHUP) == signal.SIG_IGN
        with monkeypatch.context() as lost:
            lost.setattr(install.click, "echo", Mock(side_effect=BrokenPipeError))
            report("Putting the previous version back")
        done.append(True)

    monkeypatch.setattr(install.volatile, "find", lambda _: "")
    monkeypatch.setattr(install.host, "install", steps)
    monkeypatch.setattr(install, "has_systemd", lambda: True)
    monkeypatch.setattr(install, "_wait_for_node", lambda: "n1")
    monkeypatch.setattr(install, "run", Mock(return_value=Mock(stdout="")))
    before = signal.getsignal(signal.SIGHUP)
    try:
        install.install.callback(None, False, None)
    finally:
        signal.signal(signal.SIGHUP, before)
    assert done


@pytest.mark.parametrize(("levels", "asked"), [([3], False), ([3, 3], False), ([3, 2], True)])
def test_it_asks_for_rsync_only_beside_a_member_that_copies_with_it(levels, asked, monkeypatch):
    rows = [{"name": f"n{n}", "witness": False, "featureLevel": v} for n, v in enumerate(levels)]
    answer = Mock(stdout=json.dumps({"me": "n0", "members": rows}))
    monkeypatch.setattr(install.volatile, "find", lambda _: "")
    monkeypatch.setattr(install.host, "install", Mock())
    monkeypatch.setattr(install, "has_systemd", lambda: False)
    monkeypatch.setattr(install, "_wait_for_node", lambda: "n0")
    monkeypatch.setattr(install, "run", Mock(return_value=answer))
    monkeypatch.setattr(install.packages, "locate", lambda _: None)
    done = CliRunner().invoke(install.install)
    assert done.exit_code == 0
    assert ("install rsync\n" in done.output) == asked
