"""The installation raises the limits that are too low for a full host, and lowers none."""

from edgek.host.install import limits
from edgek.host.install.record import InstallRecord


def test_only_low_limits_are_raised_and_they_stay_in_the_file(tmp_path):
    inotify = tmp_path / "proc/sys/fs/inotify/max_user_instances"
    pipes = tmp_path / "proc/sys/fs/pipe-user-pages-soft"
    neighbours = tmp_path / "proc/sys/net/ipv4/neigh/default/gc_thresh3"
    for path, value in ((inotify, "128"), (pipes, "0"), (neighbours, "99999")):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(value)
    record = InstallRecord(tmp_path)
    for _ in range(2):
        limits.raise_all(record)
        assert [path.read_text() for path in (inotify, pipes, neighbours)] == ["1024", "0", "99999"]
        assert record.at(limits.FILE).read_text() == "fs.inotify.max_user_instances = 1024\n"
    record.remove_all()
    assert not record.at(limits.FILE).exists()
