"""The real Podman starts for the first time after a boot, and its disk is full."""

import shutil
import subprocess
import sys

import pytest

from tests.support.pods.podman_host import IMAGE, LAUNCHER, USER, PodmanHost
from tests.support.storage.disks import mount_disk

pytestmark = pytest.mark.podman


@pytest.fixture
def host(tmp_path):
    host = PodmanHost("full")
    mount_disk(host.home, tmp_path / "disk")
    try:
        with host:
            yield host
    finally:
        subprocess.run(["umount", host.home], check=True)
        host.home.rmdir()


def reboot(host):
    subprocess.run([LAUNCHER, "--stop", "--user", USER, "--home", host.home], check=True)
    shutil.rmtree(host.runtime)


def test_it_keeps_the_overlay_file_system_of_the_kernel(host):
    reboot(host)
    for size in ("1M", "1k"):
        subprocess.run(["dd", "if=/dev/zero", f"of={host.home}/{size}", f"bs={size}"], check=False)
        subprocess.run(["sync", "--file-system", host.home], check=True)
    assert shutil.disk_usage(host.home).free < 4096
    host.run(sys.executable, "-I", "-m", "edgek.host.runtime.podman.full_disk")
    host.podman("info")
    (host.home / "1M").unlink()
    mounts = host.podman("run", "--rm", "--network=none", IMAGE, "cat", "/proc/mounts")
    assert mounts.split()[1:3] == ["/", "overlay"]
