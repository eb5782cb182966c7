"""`edgek node add` and `edgek node upgrade` with a real sshd and a real sudo."""

from __future__ import annotations

import json
import re
import shlex
import shutil

import pytest

from edgek import __version__
from tests.installed.harness import cache
from tests.support import release
from tests.support.paths import ROOT

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git"),
]


def as_pi(line: str) -> str:
    return f"runuser -l pi -c {shlex.quote(line)}"


@pytest.fixture
def released(boot, monkeypatch, tmp_path):
    """Two hosts with sshd and the last release, which was installed from a wheel."""
    system = cache.system_with_ssh()
    monkeypatch.setattr(cache, "system", lambda: system)
    cache.sh("git", "-C", ROOT, "archive", "-o", tmp_path / "release.tar", release.LAST)
    first, shed = boot("first"), boot("shed")
    first.unpack(tmp_path / "release.tar", "/srv/release")
    first.run("python3 -m venv v && v/bin/pip install --no-compile /srv/release")
    cache.sh("cp", "-a", first.path("/root/v"), shed.path("/root/v"))
    first.run("v/bin/edgek install")
    shed.run("v/bin/edgek install --sample")
    shed.run("edgek join - --import", first.run("edgek token create"))
    return first, shed


def test_a_released_cluster_is_upgraded_and_gets_a_bare_host(boot, released):
    file, (first, shed), attic = cache.one_file(), released, boot("attic", debian=13)
    # pi is not in the group edgek on first, is root on shed, and needs a password on attic.
    first.run("useradd -m pi; echo 'pi ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/pi")
    key = first.run(
        as_pi("mkdir .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cat .ssh/*.pub")
    )
    shed.run("mkdir -p .ssh; cat > .ssh/authorized_keys", key)
    attic.run("cat > /home/pi/.ssh/authorized_keys", key)
    attic.run("rm /etc/sudoers.d/pi; echo pi:sesame | chpasswd")
    for host in (shed, attic):
        known = f"{host.address} {host.run('cat /etc/ssh/ssh_host_ed25519_key.pub')}"
        first.run(as_pi("cat >> .ssh/known_hosts"), known)
    first.run(as_pi("cat > .ssh/config"), f"Host attic\nHostName {attic.address}\n")
    shutil.copy(file, first.path("/srv/edgek"))

    shed.settle()
    workloads = shed.workloads()
    assert "cannot reach the member shed" in first.attempt(as_pi("/srv/edgek node upgrade")).stderr
    first.run(as_pi(f"/srv/edgek node upgrade root@{shed.address}"))
    members = json.loads(first.run("edgek members -o json"))["members"]
    assert [member["version"] for member in members] == [__version__] * 2
    assert shed.workloads() == workloads
    assert "Logging in" not in first.run(as_pi("edgek node upgrade"))

    first.run("rm /srv/edgek")
    assert "a password needs a terminal" in first.attempt(as_pi("edgek node add attic")).stderr
    typist = "until grep -q 'Password for' typed; do sleep 0.2; done; sleep 0.5; echo sesame"
    wait = "until grep -q 'Script done' typed; do sleep 0.2; done"
    add = shlex.quote(as_pi("edgek node add attic"))
    said = first.run(f"touch typed; ({typist}; {wait}) | script -efc {add} typed")
    assert "node attic is ready" in said
    assert attic.run("journalctl -u ssh").count("Accepted") == 2, "one login for each command"
    assert attic.run("find /tmp /var/tmp /home -name 'edgek*'") == ""
    assert not re.search("edgek1_|sesame", attic.run("journalctl") + first.run("journalctl") + said)
    assert "already a member" in first.run(as_pi(f"sudo edgek node add root@{shed.address}"))
    assert first.run("find /tmp -name 'edgek-ssh*'") == ""
