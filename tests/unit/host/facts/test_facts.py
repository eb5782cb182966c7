"""Facts of a host laid out in a directory: limits honoured, missing files forgiven."""

import pytest

from edgek.host.facts.facts import read_facts
from edgek.host.facts.ipv6 import ipv6_missing


@pytest.fixture
def host(tmp_path):
    def put(path, text):
        file = tmp_path / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    put("proc/cpuinfo", "processor : 0\nmodel : x\n\nprocessor : 1\n")
    put("proc/meminfo", "MemTotal:        2048000 kB\nMemFree: 1 kB\n")
    put("proc/sys/kernel/random/boot_id", "b-o-o-t\n")
    put("etc/machine-id", "m\n")
    put("etc/os-release", 'NAME=x\nPRETTY_NAME="Debian GNU/Linux 12 (bookworm)"\n')
    return put


def read(path, **how):
    return read_facts(pods_max=110, root=path, uid=1000, **how)


def amounts(resources):
    return {name: str(quantity) for name, quantity in resources.items()}


def test_a_machine_without_limits(host, tmp_path):
    facts = read(tmp_path)
    whole = {"cpu": "2", "memory": "2048000Ki", "pods": "110"}
    assert amounts(facts.capacity) == amounts(facts.allocatable) == whole
    info = facts.info
    assert (info.boot_id, info.machine_id) == ("b-o-o-t", "m")
    assert info.os_image == "Debian GNU/Linux 12 (bookworm)"


def test_the_limit_of_the_container_we_run_in(host, tmp_path):
    host("sys/fs/cgroup/cpu.max", "150000 100000\n")
    host("sys/fs/cgroup/memory.max", "1048576000\n")
    facts = read(tmp_path)
    assert amounts(facts.allocatable) == {"cpu": "1500m", "memory": "1024000Ki", "pods": "110"}
    assert amounts(facts.capacity)["cpu"] == "2"


def test_the_slice_of_the_user_whose_podman_runs_the_pods(host, tmp_path):
    host("sys/fs/cgroup/user.slice/user-1000.slice/memory.max", "524288000\n")
    host("sys/fs/cgroup/user.slice/user-1000.slice/cpu.max", "max 100000\n")
    host("sys/fs/cgroup/user.slice/user-7.slice/memory.max", "1\n")
    assert amounts(read(tmp_path).allocatable)["memory"] == "512000Ki"


def test_what_is_reserved_of_the_machine_is_not_taken_from_a_slice(host, tmp_path):
    reserve = {"memory_reserved": 48_000 * 1024}
    assert amounts(read(tmp_path, **reserve).allocatable)["memory"] == "2000000Ki"
    assert amounts(read(tmp_path, **reserve).capacity)["memory"] == "2048000Ki"
    host("sys/fs/cgroup/user.slice/user-1000.slice/memory.max", "524288000\n")
    assert amounts(read(tmp_path, **reserve).allocatable)["memory"] == "512000Ki"
    host("sys/fs/cgroup/memory.max", "102400000\n")
    assert amounts(read(tmp_path, **reserve).allocatable)["memory"] == "52000Ki"


def test_a_limit_above_the_machine_is_no_limit(host, tmp_path):
    host("sys/fs/cgroup/memory.max", str(1 << 50))
    assert amounts(read(tmp_path).allocatable)["memory"] == "2048000Ki"


def test_missing_and_odd_files_are_forgiven(tmp_path):
    facts = read(tmp_path)
    assert facts.info.os_image == facts.info.machine_id == ""
    assert amounts(facts.capacity)["memory"] == "0Ki"
    (tmp_path / "sys/fs/cgroup").mkdir(parents=True)
    (tmp_path / "sys/fs/cgroup/cpu.max").write_bytes(b"\xff\x00 nonsense")
    assert read(tmp_path).allocatable["cpu"] == facts.capacity["cpu"]


def test_this_very_machine():
    facts = read_facts(pods_max=7)
    assert facts.capacity["cpu"].milli >= 1000
    assert int(facts.capacity["memory"]) > 1 << 26
    assert facts.info.kernel_version


@pytest.mark.parametrize(
    ("switches", "said"),
    [
        ({"all": "0", "default": "0"}, ""),
        ({"all": "1", "default": "1"}, "net.ipv6.conf.all.disable_ipv6 is set"),
        ({"all": "0", "default": "1"}, "net.ipv6.conf.default.disable_ipv6 is set"),
        ({}, "the kernel has no IPv6 support"),
    ],
)
def test_a_host_says_why_it_carries_no_ipv6(tmp_path, switches, said):
    for name, value in switches.items():
        place = tmp_path / "ipv6" / "conf" / name
        place.mkdir(parents=True)
        (place / "disable_ipv6").write_text(f"{value}\n")
    assert ipv6_missing(tmp_path) == said
