"""Podman's store on installed hosts: its driver on Debian 12, and a ruined image with Podman 5."""

from __future__ import annotations

import json

import pytest

from tests.installed.harness import cache, environments
from tests.installed.harness.first_install import APT, PYTHONS, assert_serves
from tests.installed.harness.host import AS_EDGEK, PATIENCE_S, Host
from tests.support import release
from tests.support.paths import ROOT
from tests.support.polling import until

pytestmark = pytest.mark.long
STORE = "/var/lib/edgek/.local/share/containers/storage"
CONF = "/var/lib/edgek/.config/containers/storage.conf"
PACKAGE = "/opt/edgek/venv/lib/python3*/site-packages/edgek"
PROGRAM = f"{PACKAGE}/host/runtime/podman/store/conversion.py"
HALT = 'Path("/tmp/halted").write_text(str(os.getpid())); os.kill(os.getpid(), 19)'
KILL = """edgek image convert &
until test -s /tmp/halted; do kill -0 $!; sleep 0.2; done
kill -9 $! $(cat /tmp/halted); rm /tmp/halted"""


def driver(host: Host) -> str:
    return json.loads(host.run(f"{AS_EDGEK} podman info -f json"))["store"]["graphDriverName"]


def images(host: Host) -> dict[str, object]:
    listed = json.loads(host.run(f"{AS_EDGEK} podman images --all --format json"))
    return {i["Id"]: (i.get("Names"), i["Digest"], i["RepoDigests"]) for i in listed}


def convert_until(host: Host, line: str) -> None:
    """Kill the command just before this line of the conversion."""
    host.run(f"cp {PROGRAM} whole.py; sed -i '/^    {line}/i\\    {HALT}' {PROGRAM}")
    host.run(KILL)
    host.run(f"cp whole.py {PROGRAM}")
    assert "sudo edgek image convert" in host.attempt("edgek doctor").stdout


def assert_gives_up_on_a_podman_that_cannot_start(host: Host) -> None:
    option = '[storage.options.overlay]\nignore_chown_errors = "true"\n'
    host.run(f"cp {CONF} whole.conf; cat >>{CONF}", option)
    done = host.attempt("edgek image convert")
    assert done.returncode == 1
    assert "Podman did not answer" in done.stderr
    assert "vfs driver does not support" in host.run(done.stderr.partition("run: sudo ")[2])
    host.run(f"cp whole.conf {CONF}")


@pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git")
@pytest.mark.timeout(1500)
def test_debian_12_gets_overlay_by_a_conversion_or_a_new_installation(boot, tmp_path):
    host = boot("vfs", debian=12)
    wheels = cache.dependencies(PYTHONS[12])
    cache.sh("cp", "-rT", "--remove-destination", wheels, host.path("/opt/wheels"))
    cache.sh("git", "-C", ROOT, "archive", "-o", tmp_path / "old.tar", release.LEVEL_4)
    host.unpack(tmp_path / "old.tar", "/srv/old")
    host.run(f"{APT} update; {APT} install --no-install-recommends python3-venv")
    host.run("python3 -m venv v && v/bin/pip install --no-compile /srv/old")
    host.run("v/bin/edgek install --packages --sample", timeout_s=600)
    host.run("edgek image import /opt/images/redis.tar")
    assert driver(host) == "vfs"
    before, workloads = images(host), host.workloads()

    host.fetch_wheel()
    assert "sudo edgek image convert" in host.run("v/bin/edgek install")
    assert host.workloads() == workloads

    convert_until(host, "for name in _DATABASES")
    assert_gives_up_on_a_podman_that_cannot_start(host)
    convert_until(host, '_delete(._folders(old.root, "vfs"))')
    host.run("edgek image convert")
    assert (driver(host), images(host)) == ("overlay", before)
    assert "ignore_chown_errors" in host.run(f"cat {CONF}")
    assert host.run(f"find {STORE} -maxdepth 1 -name 'vfs*'") == ""
    assert "convert" not in host.attempt("edgek doctor").stdout
    assert_serves(host)
    host.settle()

    host.run("edgek uninstall --purge --yes; v/bin/edgek install")
    assert driver(host) == "overlay"


@pytest.mark.timeout(900)
def test_podman_5_recovers_from_layers_whose_files_are_all_empty(boot):
    host = boot("ruined")
    environments.install(host, "--sample")
    host.run("systemctl stop edgek user@$(id -u edgek)")
    host.run(f"find {STORE}/overlay -mindepth 2 -type f -exec truncate -s0 {{}} +")
    host.run(f"rm -rf {STORE}/overlay-layers/edgek-intact-layers")
    host.reboot()
    until(
        lambda: "damaged and kept" in host.attempt("edgek status").stdout, "the report", PATIENCE_S
    )
    host.run("edgek image ls")
    host.run("edgek install --sample")
    assert_serves(host)
    host.settle()
