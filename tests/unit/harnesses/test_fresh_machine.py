"""On a machine that has the user edgek, only the tests on real hosts see it."""

import os
import subprocess
import sys

import pytest

from tests.support import privileges
from tests.support.paths import ROOT

pytestmark = pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())

INSTALLED = """
mkdir etc && cp -a /etc/. etc && mount --bind etc /etc
echo edgek:x:1907:1908::/:/bin/false >> /etc/passwd
printf 'edgek:x:1908:\\ncameras:x:1909:edgek,root\\n' >> /etc/group
printf 'edgek:700000:65536\\n1907:800000:65536\\npi:900000:65536\\n' | tee /etc/subuid > /etc/subgid
mount -t tmpfs none /var/lib
mkdir -p /etc/edgek /var/lib/edgek && touch /etc/edgek/agent.toml /var/lib/edgek/store
"$@"
exit
"""
COMMON = """
import grp, os, pwd, subprocess
from pathlib import Path
import pytest, trio

def output(command):
    return subprocess.run(command, shell=True, capture_output=True, text=True).stdout

def names():
    return [entry[0] for entry in pwd.getpwall() + grp.getgrall()]

AT_IMPORT = names()
"""
SEES = """
def test_it():
    assert AT_IMPORT.count("edgek") == 2
    assert trio.run(trio.to_thread.run_sync, pwd.getpwnam, "edgek").pw_uid == 1907
    assert output("id -u edgek; ls /etc/edgek") == "1907\\nagent.toml\\n"
    assert os.listdir("/var/lib/edgek") == ["store"]
    assert Path("conftest.py").exists()
"""
HIDDEN_FROM_PYTHON = """
def test_python():
    assert "root" in names() and "edgek" not in names() + AT_IMPORT
    lookups = {pwd.getpwnam: "edgek", pwd.getpwuid: 1907, grp.getgrnam: "edgek", grp.getgrgid: 1908}
    for look_up, key in lookups.items():
        with pytest.raises(KeyError):
            trio.run(trio.to_thread.run_sync, look_up, key)
"""
HIDDEN_FROM_PROGRAMS = """
def test_programs():
    # As useradd does, the machine replaces the file. Its mounts are those of the parent.
    replace = "cp /etc/passwd /etc/passwd+ && mv /etc/passwd+ /etc/passwd"
    subprocess.run(["nsenter", "-m", "-t", str(os.getppid()), "sh", "-c", replace], check=True)
    assert output("getent passwd edgek; getent group edgek cameras") == "cameras:x:1909:root\\n"
    assert output("cat /etc/subuid /etc/subgid") == "pi:900000:65536\\n" * 2
    assert not os.path.exists("/etc/edgek") and not os.listdir("/var/lib/edgek")
"""
WITHOUT_NAMESPACES = ["setpriv", "--bounding-set=-sys_admin", "--inh-caps=-sys_admin"]
TIERS = ("unit", "installed", "shell", "simulation", "site", "reference")


@pytest.mark.parametrize(
    ("hidden", "prefix"),
    [
        pytest.param(HIDDEN_FROM_PYTHON + HIDDEN_FROM_PROGRAMS, [], id="root"),
        pytest.param(HIDDEN_FROM_PYTHON, WITHOUT_NAMESPACES, id="without-namespaces"),
    ],
)
def test_one_process_hides_and_shows_the_user_by_turns(tmp_path, hidden, prefix):
    (tmp_path / "conftest.py").write_text((ROOT / "tests/conftest.py").read_text())
    files = [tmp_path / tier / f"test_{tier}.py" for tier in TIERS]
    for tier, file in zip(TIERS, files, strict=True):
        file.parent.mkdir()
        file.write_text(COMMON + (SEES if tier in ("installed", "site") else hidden))
    machine = ["unshare", "--mount", "--net", "sh", "-ec", INSTALLED, "sh"]
    subprocess.run(
        [*machine, *prefix, sys.executable, "-m", "pytest", *files],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        check=True,
    )
