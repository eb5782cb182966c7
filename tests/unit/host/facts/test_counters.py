"""A container's counters under cAdvisor's names, from the kernel's files."""

from edgek.host.facts.counters import of_container, of_network
from tests.unit.host.files import group as group
from tests.unit.host.files import write

NET_DEV = """\
Inter-|   Receive                                                |  Transmit
 face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo
    lo:     900      90    0    0    0     0          0         0      900      90    0    0    0
  eth0:12345678      20    1    2    0     0          0         0     3000      30    3    4    0
"""


def test_with_every_controller(tmp_path, group):
    cpu = "usage_usec 2500000\nuser_usec 2000000\nsystem_usec 500000\nnr_periods 40\n"
    write(group, **{
        "cpu.stat": f"{cpu}nr_throttled 4\nthrottled_usec 250000\nnr_bursts 0\n",
        "memory.current": "9000\n",
        "memory.stat": "anon 5000\nfile 3000\nanon_thp 1\ninactive_file 1000\n",
        "memory.swap.current": "64\n",
        "memory.events": "max 9\noom 2\noom_kill 1\n",
        "io.stat": "8:0 rbytes=100 wbytes=200 rios=1 wios=2 dbytes=0 dios=0\n7:0 \n",
    })  # fmt: skip
    (tmp_path / "sys/dev/block").mkdir(parents=True)
    (tmp_path / "sys/dev/block/8:0").symlink_to("../../devices/block/sda")
    disk = {"device": "/dev/sda"}
    assert list(of_container(7, tmp_path)) == [
        ("container_cpu_usage_seconds_total", {"cpu": "total"}, 2.5),
        ("container_memory_working_set_bytes", {}, 8000),
        ("container_processes", {}, 1),
        ("container_cpu_user_seconds_total", {}, 2.0),
        ("container_cpu_system_seconds_total", {}, 0.5),
        ("container_cpu_cfs_periods_total", {}, 40),
        ("container_cpu_cfs_throttled_periods_total", {}, 4),
        ("container_cpu_cfs_throttled_seconds_total", {}, 0.25),
        ("container_memory_usage_bytes", {}, 9000),
        ("container_memory_rss", {}, 5000),
        ("container_memory_cache", {}, 3000),
        ("container_memory_swap", {}, 64),
        ("container_oom_events_total", {}, 1),
        ("container_fs_reads_bytes_total", disk, 100),
        ("container_fs_writes_bytes_total", disk, 200),
        ("container_fs_reads_total", disk, 1),
        ("container_fs_writes_total", disk, 2),
    ]


def test_the_counters_of_a_shared_cgroup_are_not_the_containers(tmp_path):
    write(tmp_path, proc__7__cgroup="0::/all\n", proc__7__task__7__children="")
    write(tmp_path / "sys/fs/cgroup/all", **{"cgroup.procs": "7\n", "memory.current": "9000\n"})
    assert [value for _, _, value in of_container(7, tmp_path)] == [0, 0, 1]


def test_a_container_that_has_ended_has_none(tmp_path):
    assert [*of_container(7, tmp_path), *of_network(7, tmp_path)] == []


def test_the_network_without_the_loopback(tmp_path):
    write(tmp_path, proc__7__net__dev=NET_DEV)
    assert list(of_network(7, tmp_path)) == [
        (f"container_network_{name}_total", {"interface": "eth0"}, value)
        for name, value in {
            "receive_bytes": 12345678, "receive_packets": 20, "receive_errors": 1,
            "receive_packets_dropped": 2, "transmit_bytes": 3000, "transmit_packets": 30,
            "transmit_errors": 3, "transmit_packets_dropped": 4,
        }.items()
    ]  # fmt: skip
