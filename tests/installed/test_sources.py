"""Every way to get edgek carries all that an installation needs, and none loses people's files."""

from __future__ import annotations

import shlex
import shutil

import pytest

from tests.installed.harness import cache
from tests.installed.harness.cache import one_file
from tests.installed.harness.host import Host
from tests.support.paths import ROOT

CHECKOUT = "/opt/edgek"  # where the installation goes, too
# It gets as far as a port that is closed.
REGISTER = """
import trio
from cryptography.hazmat.primitives import serialization as s
from cryptography.hazmat.primitives.asymmetric import ec
from edgek.controllers.certificates.acme import model, process
key = ec.generate_private_key(ec.SECP256R1())
pem = key.private_bytes(s.Encoding.PEM, s.PrivateFormat.PKCS8, s.NoEncryption()).decode()
try:
    trio.run(process.run, model.Register(model.Account("https://127.0.0.1:9/", pem)))
except model.AcmeFailed as error:
    print(error)
"""
pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def host(boot) -> Host:
    host = boot("sources")
    host.copy_working_tree(CHECKOUT)
    commit = "git -c user.name=Test -c user.email=test@example.org commit -qm 'The working tree'"
    host.run(f"cd {CHECKOUT} && git init -q && git add -A && {commit}")
    return host


def assert_carried(host: Host, root: str) -> None:
    """The units, the manual and the sample below `root` are those of the working tree."""
    units = [path for path in (ROOT / "systemd").rglob("*") if path.is_file()]
    pages = list((ROOT / "edgek/docs").glob("*.md"))
    assert units
    assert pages
    places = f"{root}/etc {root}/usr/lib/{{systemd,sysusers.d,tmpfiles.d}} {root}/var/lib/edgek"
    for unit in units:
        same = f"-exec cmp -s {{}} {CHECKOUT}/{unit.relative_to(ROOT)} ';' -print"
        assert host.attempt(f"find {places} -name {unit.name} {same}").stdout, unit
    share = root + host.run(f"readlink {root}/opt/edgek/share").strip()
    host.run(f"diff -r {CHECKOUT}/edgek/docs {share}/docs")
    host.run(f"cmp {CHECKOUT}/fixtures/hello/hello.yaml {share}/hello.yaml")
    host.run(f"diff -r {CHECKOUT}/edgek/host/install/hello/notes {share}/notes")


def test_a_git_url_carries_everything_and_root_only_writes_files(host):
    host.run(f"python{cache.PYTHON} -m venv v")
    host.run(f"v/bin/pip install --no-compile git+file://{CHECKOUT}")
    host.run("v/bin/edgek install --root /root/image")
    assert_carried(host, "/root/image")
    assert host.attempt("id edgek").returncode != 0
    for path in ("/opt/edgek/venv", "/etc/systemd/system/edgek.service", "/usr/local/bin/edgek"):
        assert not host.exists(path)


def test_the_single_file_installs_a_node_that_no_longer_needs_it(host):
    shutil.copy(one_file(), host.path("/root/edgek"))
    host.run("./edgek install --sample")
    host.run("rm edgek && systemctl restart edgek")
    assert_carried(host, "")
    host.settle()
    assert "sources" in host.run("edgek exec deploy/hello -- wget -qO- http://hello/")
    sandbox = "-p User=edgek -p ProtectSystem=strict -p 'SystemCallFilter=~@resources @privileged'"
    python = f"systemd-run -qP {sandbox} /opt/edgek/venv/bin/python"
    assert "Connection refused" in host.run(f"{python} -c {shlex.quote(REGISTER)}")
    host.run("edgek uninstall --purge --yes")


def test_quickstart_down_leaves_a_checkout_in_opt_and_other_files_of_a_person(host):
    host.run(f"{CHECKOUT}/scripts/quickstart", timeout_s=600)
    own = (
        f"{CHECKOUT}/notes.txt",
        "/etc/edgek/hello.yaml",
        "/etc/systemd/system/edgek.service.d/50-mine.conf",
    )
    for path in own:
        host.run(f"echo '# mine' > {path}")
    host.run(f"{CHECKOUT}/scripts/quickstart --down")
    for path in own:
        assert host.run(f"cat {path}") == "# mine\n"
    changes = host.run(f"git -C {CHECKOUT} status --porcelain --untracked-files=all")
    assert changes.splitlines() == ["?? notes.txt"]
    assert host.attempt("systemctl is-active edgek").returncode != 0
