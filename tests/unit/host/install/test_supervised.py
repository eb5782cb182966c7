"""Root follows no link that the user edgek has left in its own folders."""

import os
import pwd
from contextlib import suppress

import pytest

from edgek.host.install import supervised


@pytest.mark.parametrize("name", ["agent.log", "supervisor.pid"])
def test_a_start_writes_through_no_link(tmp_path, monkeypatch, name):
    monkeypatch.setattr(supervised, "USER", pwd.getpwuid(os.getuid()).pw_name)
    monkeypatch.setattr(supervised, "ENV_TOOL", "echo")
    monkeypatch.setattr(supervised, "prefer", lambda _: None)
    host = supervised.Host(state_dir=tmp_path, run_dir=tmp_path, manifests_dir=tmp_path)
    program = tmp_path / "program"
    program.write_text("root runs this")
    (tmp_path / name).symlink_to(program)
    with suppress(supervised.InstallError):
        supervised._spawn(host, "supervisor.pid", host.log).wait()
    assert program.read_text() == "root runs this"
