"""`edgek install`, apart from its steps."""

import signal
from unittest.mock import Mock

import pytest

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


@pytest.mark.parametrize("is_upgrade", [False, True])
def test_only_a_first_installation_ends_with_first_steps(is_upgrade, monkeypatch, tmp_path, capsys):
    monkeypatch.setattr(install.record, "FILE", tmp_path / "record")
    if is_upgrade:
        install.record.FILE.touch()
    for check in ("_check_platform", "_check_state_lasts", "_check_members"):
        monkeypatch.setattr(install, check, Mock())
    monkeypatch.setattr(install.host, "install", lambda *_, **__: install.record.FILE.touch())
    monkeypatch.setattr(install, "has_systemd", lambda: False)
    monkeypatch.setattr(install, "_wait_for_node", lambda: "n1")
    install.install.callback(None, False, None)
    said = capsys.readouterr().out
    assert "is running as node n1" in said
    assert ("edgek adopt" in said) != is_upgrade
