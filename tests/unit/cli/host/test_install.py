"""`edgek install`, apart from its steps."""

import signal
from unittest.mock import Mock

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
    monkeypatch.setattr(install, "_check_members", Mock())
    before = signal.getsignal(signal.SIGHUP)
    try:
        install.install.callback(None, False, None)
    finally:
        signal.signal(signal.SIGHUP, before)
    assert done
