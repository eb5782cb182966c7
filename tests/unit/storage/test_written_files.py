"""Which of a container's own files are worth a warning."""

import os
import time

from edgek.storage import written_files
from edgek.storage.trees.by_descriptor import opened


def test_mounts_links_passing_files_and_old_files_do_not_count(tmp_path):
    for name in ("etc/app.conf", "etc/hosts", "data/rows", "tmp/x", "app/__pycache__/x", "a.pid"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "link").symlink_to("data")
    started = written_files.start_of(os.getpid())
    with opened(str(tmp_path), os.O_PATH) as top:
        found = written_files.changed(top, {"/", "/data", "/etc/hosts"}, started)
        assert [path for _, path in found] == ["/etc/app.conf"]
        assert list(written_files.changed(top, (), time.time() + 1)) == []
