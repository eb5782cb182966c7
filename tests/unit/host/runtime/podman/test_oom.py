"""Which container an OOM kill is laid to. tests/machine causes real ones."""

import shutil

from edgek.host.runtime.podman.oom import OomKills


def count(cgroup, kills):
    cgroup.mkdir(exist_ok=True)
    (cgroup / "memory.events").write_text(f"max 9\noom 9\noom_kill {kills}\noom_group_kill 0\n")


def test_a_kill_belongs_to_the_container_it_happened_in(tmp_path):
    count(tmp_path, 2)  # from before this agent
    kills = OomKills(tmp_path, ["aa", "bb", "cc"])
    count(tmp_path / "libpod-bb.scope", 1)  # a child process of bb, which runs on
    count(tmp_path, 3)
    assert not kills.last_exit_was_oom(["bb", "cc"])
    shutil.rmtree(tmp_path / "libpod-bb.scope")
    assert kills.last_exit_was_oom(["cc"])
    assert not kills.last_exit_was_oom([])


def test_without_a_memory_controller_nothing_was_killed(tmp_path):
    assert not OomKills(tmp_path, []).last_exit_was_oom([])
