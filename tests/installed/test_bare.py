"""From a Debian without Python or Podman to a running cluster, by a clone, the file or the .deb."""

from __future__ import annotations

import ctypes
import hashlib
import json
import re
import shlex
import shutil
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from scripts.lib import runtime
from tests.installed.harness import bare, cache
from tests.installed.harness.cache import sh
from tests.installed.harness.first_install import APT, assert_serves
from tests.installed.harness.host import AS_EDGEK, PATIENCE_S, Host
from tests.installed.harness.tours import INSTALL, QUICKSTART, SECOND_HOST, tours
from tests.support.paths import ROOT
from tests.support.polling import until, until_equal

CLONE = "/home/pi/edgek"
PR_CAPBSET_DROP, CAP_IPC_LOCK, CAP_SYS_NICE, CAP_SYS_RESOURCE = 24, 14, 23, 24
# Only a hang takes this long. Beside other tests, apt and pip get a fraction of a core.
HANG_S = 1500
FENCER = "$(systemctl show --value --property=MainPID edgek-fencer)"
# Holds the lock of apt and dpkg for five seconds, as unattended-upgrades does.
LOCK = """setsid -f perl -MFcntl -e 'open F, ">/var/lib/dpkg/lock-frontend";
    fcntl F, F_SETLKW, $lock = pack("s x30", F_WRLCK); sleep 5' > /dev/null 2>&1"""


@pytest.fixture(scope="module")
def file(rigs) -> Path:
    return cache.one_file("amd64")


@pytest.fixture(scope="module")
def package(file, tmp_path_factory) -> Path:
    return pack(file.read_bytes(), tmp_path_factory.mktemp("deb"))


def pack(content: bytes, folder: Path) -> Path:
    (folder / "file").write_bytes(content)
    return Path(sh(ROOT / "scripts/lib/deb.sh", folder / "file").strip())


def on_a_terminal(host: Host, line: str, keys: str = "") -> str:
    script = f"script -qec {shlex.quote(line)}"
    return host.run(f"runuser -l pi -c {shlex.quote(script)}", keys, timeout_s=HANG_S)


def assert_services_are_off(host: Host) -> None:
    host.run("which haproxy age restic")
    units = "'haproxy*' 'podman*' 'netavark*'"
    assert host.run(f"systemctl list-units --no-legend --state=active {units}") == ""
    assert host.run(r"find /etc/systemd -type l | grep -E 'haproxy|podman|netavark' || :") == ""


def provide_downloads(host: Host) -> None:
    """Give a rig, which reaches no mirror, what scripts/build would download."""
    downloads = "/home/pi/.cache/edgek-build"
    host.run(f"mkdir -p {downloads}")
    for arch in runtime.MACHINES:
        sh("cp", "-a", cache.runtime(arch), host.path(downloads))
    host.run(f"touch {downloads}/*")


def on_each_debian(story: str):
    """Run a test on Debian 13 as this story, and on Debian 12 in the long tier."""
    versions = [
        pytest.param(13, marks=pytest.mark.story(story)),
        pytest.param(12, marks=pytest.mark.long),
    ]
    return pytest.mark.parametrize("debian", versions, indirect=True)


@pytest.fixture(scope="module")
def debian(request) -> int:
    return request.param


@pytest.fixture(scope="module")
def quickstart(boot, debian) -> Iterator[tuple[Host, str]]:
    """A host with only Python on which pi has run the README's quickstart, and what it printed."""
    first = boot(f"clone{debian}", debian=debian)
    first.copy_working_tree(CLONE)
    first.add_python()
    provide_downloads(first)
    first.run("chown -R pi: /home/pi; ! which python3 && ! which podman")
    (step,) = tours()[QUICKSTART]
    yield first, on_a_terminal(first, f"cd {CLONE}; {step.command}")
    first.down()


@on_each_debian("quickstart")
@pytest.mark.timeout(1800)
def test_the_readme_leads_from_a_clone_to_the_sample(quickstart):
    first, said = quickstart
    url = re.search(r"The sample answers at (\S+)", said)[1]
    assert first.run(f"curl -fsS -m 30 {url}").startswith("hello-")
    if first.attempt("systemd-run --wait chrt --rr 10 true").returncode == 0:
        assert "SCHED_RR" in first.run(f"chrt --pid {FENCER}")
        assert "real-time" not in first.attempt("edgek doctor").stdout


@on_each_debian("second host")
@pytest.mark.timeout(1800)
def test_the_readme_adds_a_bare_host_over_ssh(quickstart, boot, debian):
    first, attic = quickstart[0], boot(f"attic{debian}", debian=debian)
    first.run(f"echo {attic.address} attic >> /etc/hosts")
    for step in tours()[SECOND_HOST]:
        on_a_terminal(first, f"cd {CLONE}; {step.command}")
    both = {f"clone{debian}": "alive", f"attic{debian}": "alive"}
    until_equal(attic.members, both, PATIENCE_S)
    assert_serves(attic)
    assert first.run(f"find {CLONE} ! -user pi") == ""
    attic.down()


@pytest.mark.long
def test_it_installs_where_priorities_and_higher_limits_are_denied(boot, file):
    def boot_as_lxc() -> Host:
        for capability in (CAP_IPC_LOCK, CAP_SYS_NICE, CAP_SYS_RESOURCE):
            assert ctypes.CDLL(None).prctl(PR_CAPBSET_DROP, capability, 0, 0, 0) == 0
        return boot("denied", debian=12)

    with ThreadPoolExecutor(1) as pool:  # Only that thread and its children lose them.
        host = pool.submit(boot_as_lxc).result()
    shutil.copy(file, host.path("/srv/edgek"))
    host.run("/srv/edgek install --packages --sample", timeout_s=HANG_S)
    assert_serves(host)
    assert "SCHED_OTHER" in host.run(f"systemctl is-active edgek-fencer; chrt --pid {FENCER}")
    report = json.loads(host.attempt("edgek doctor -o json").stdout)
    assert "installation" in report["passed"]
    assert "real-time" in report["notes"][0]


@pytest.mark.long
def test_two_commands_give_a_cluster_that_outlives_an_upgrade_of_debian(boot, file, capsys):
    first, attic = boot("shelf", debian=12), boot("attic", debian=12)
    shutil.copy(file, first.path("/home/pi"))
    first.run(f"echo {attic.address} attic >> /etc/hosts; ! which python3 && ! which podman")
    install, add = (step.command for step in tours()[INSTALL])
    first.run(LOCK)

    began = time.monotonic()
    assert "Install them?" in on_a_terminal(first, install, "y\n")
    on_a_terminal(first, add)
    assert_serves(attic)
    took = time.monotonic() - began
    used = sum(int((h.cgroup / "cpu.stat").read_text().split()[1]) for h in (first, attic)) / 1e6
    with capsys.disabled():
        print(
            f"\nThe two commands took {took:.0f} s, and both hosts {used:.0f} s of processor time."
        )
    for host in (first, attic):
        assert_services_are_off(host)

    assert first.run("podman --version").startswith("podman version 4.3")
    first.run("sed -i s/bookworm/trixie/ /etc/apt/sources.list")
    first.run(f"apt-get update && {APT} dist-upgrade", timeout_s=HANG_S)
    assert first.run("podman --version").startswith("podman version 5.4")
    first.reboot()
    assert first.run("cat /etc/debian_version").startswith("13.")
    first.run("systemctl is-active edgek && ! systemctl is-active haproxy")
    here = f"{AS_EDGEK} podman ps --format '{{{{.Names}}}}'"
    first.run("edgek scale deployment hello --replicas 4")
    until(lambda: "hello" in first.attempt(here).stdout, "a pod on the upgraded host", PATIENCE_S)
    first.settle()
    assert_serves(first)


@pytest.mark.long
def test_the_package_installs_upgrades_and_leaves_the_data(boot, file, package, tmp_path):
    host = boot("packaged", debian=13)
    # Zeros after the archive make it another program, as far as an installation can tell.
    content = file.read_bytes()
    payload = content[content.index(b"\x1f\x8b") :]
    old, new = (hashlib.sha256(data).hexdigest().encode() for data in (payload, payload + b"\0"))
    content = content.replace(old, new).replace(b"\nversion=", b"\nversion=9", 1)
    newer = pack(content + b"\0", tmp_path)
    for path in (file, package, newer):
        shutil.copy(path, host.path("/srv"))

    host.run(f"apt-get update && {APT} install /srv/{package.name} busybox-static")
    host.run("edgek wait --for=condition=Ready node/packaged --timeout=1s")
    assert_services_are_off(host)
    assert "dpkg" not in host.run("edgek install --sample")
    assert host.run("command -v edgek; find /usr/local -name '*edgek*'") == "/usr/bin/edgek\n"
    workloads, units = host.workloads(), host.invocations()

    failed = host.attempt(f"flock /run/lock/edgek-install.lock env {APT} install /srv/{newer.name}")
    assert (failed.returncode, host.invocations()) == (100, units)
    host.run(re.search("sudo dpkg --configure.*", failed.stdout + failed.stderr)[0])
    assert host.run("cat /opt/edgek/venv/.edgek-source") == new.decode()
    assert host.invocations() != units
    assert "sudo apt install ./edgek_" in host.run(f"/srv/{file.name} install")
    assert host.workloads() == workloads

    uids = host.uids("nodes,deployments")
    assert "apt remove" not in host.run(f"{APT} remove edgek")
    assert not host.exists("/opt/edgek")
    assert host.attempt("systemctl is-active edgek").returncode != 0
    assert "stay in /var/lib/edgek" in host.run(f"{APT} purge edgek")
    host.run(f"{APT} install /srv/{newer.name}")
    assert host.uids("nodes,deployments") == uids
    host.run(re.search("sudo apt remove.*", host.run("edgek uninstall --purge --yes"))[0] + " -y")


@pytest.mark.long
def test_pods_run_again_after_an_uninstall_without_a_reboot(boot, file):
    host = boot("again", debian=12)  # Podman 4.3 cannot recover from locks that were left over.
    shutil.copy(file, host.path("/srv/edgek"))
    host.run("/srv/edgek install --packages --sample")
    pods = host.uids("pods")
    host.run("edgek uninstall && /srv/edgek install")
    assert_serves(host)
    host.settle()
    assert host.uids("pods") == pods


@pytest.mark.long
def test_the_package_starts_nothing_in_a_chroot(package, tmp_path):
    script = f"""mkdir upper work root
        mount -t overlay overlay -o volatile,lowerdir={bare.system(12)},upperdir=upper,workdir=work root
        cp {package} root/srv
        mount -t proc -o ro proc root/proc
        chroot root sh -ec 'apt-get update; {APT} install /srv/*.deb'
        ! grep -E 'edgek|haproxy|podman' root/proc/[0-9]*/comm
        """  # noqa: E501
    output = sh("unshare", "-mpnuf", "sh", "-ec", script, cwd=tmp_path)
    assert "sudo /usr/lib/edgek/edgek install" in output
    assert not list(tmp_path.glob("upper/etc/systemd/system/*/haproxy.service"))
    assert not (tmp_path / "upper/var/lib/edgek").exists()
