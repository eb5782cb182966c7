"""A project with many directories comes back from a NAS that is 30 ms away, or that hangs."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from edgek.host.install import sample
from tests.e2e.conftest import NAME, Node, hosts
from tests.site import nights, photos
from tests.site.nas import Nas, Switch, lacking, running
from tests.support.storage.offsitekit import backup_schedule

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(not shutil.which("restic"), reason="restic is not installed"),
]
CLUSTER = f"{NAME}d"
FILES = 1000  # in about 1,250 directories
SERVICE = {
    "image": sample.IMAGE,
    "init": True,
    "entrypoint": ["sleep", "9999"],
    "volumes": ["./data:/data"],
    "x-edgek": {"data": {"/data": True}},
}


@pytest.fixture(scope="module")
def site(tmp_path_factory) -> Iterator[tuple[Node, Nas, str]]:
    """Yield a host whose project `photos` has one backup, the NAS, and that backup's name."""
    if reason := lacking():
        pytest.skip(reason)
    switch = Switch.of_cluster(CLUSTER)
    with hosts(1, CLUSTER) as (node,), running(f"{CLUSTER}-nas", switch, near=True) as nas:
        folder = node.projects_dir / "photos"
        photos.make_library(folder / "data", FILES)
        (folder / "compose.yaml").write_text(json.dumps({"services": {"app": SERVICE}}))
        subprocess.run(["chown", "-R", "edgek:", folder], check=True)
        node.edgek("compose", "-f", str(folder / "compose.yaml"), "up", "-d", "--wait", timeout=300)
        keys = tmp_path_factory.mktemp("keys")
        for key, value in (nas.secret() | {"RESTIC_PASSWORD": "sesame"}).items():
            (keys / key).write_text(value)
        node.edgek("create", "secret", "generic", "backup", "-nkube-system", f"--from-file={keys}")
        node.apply(json.dumps(backup_schedule(repository=nas.repository())))
        node.edgek("wait", "--settled", "backupschedule/nightly", "--timeout=5m", timeout=310)
        (point,) = node.json("project", "history", "photos")["otherItems"]
        nas.plug(switch)
        yield node, nas, point["name"]


def processes_of(node: Node) -> list[str]:
    """Return the names of the programs that run in the host's network."""
    pids = subprocess.check_output(["ip", "netns", "pids", node.netns], text=True).split()
    return subprocess.run(["ps", "-ocomm=", *pids], capture_output=True, text=True).stdout.split()


def test_a_nas_that_hangs_is_left_out_and_no_ssh_stays_behind(site):
    node, nas, _ = site
    nas.stall()
    try:
        done = node.run("edgek", "project", "history", "photos", "-ojson", timeout=120)
        assert {"restic", "ssh"}.isdisjoint(processes_of(node))
    finally:
        nas.mend()
    (unread,) = json.loads(done.stdout)["unread"]
    assert "has not answered for 20 s" in unread


def test_the_requests_of_a_restore_do_not_grow_with_its_directories(site):
    node, nas, point = site
    data = node.projects_dir / "photos/data"
    shutil.rmtree(data / "thumbs")
    shutil.rmtree(node.state_dir / "restic-cache")
    before = nas.requests()
    node.edgek("project", "restore", "photos", point, "--yes", timeout=600)
    assert nas.requests() - before < FILES
    for path in map(photos.thumbnail, range(FILES)):
        assert (data / path).read_bytes() == photos.content(path)


def test_a_folder_comes_back_with_progress_also_without_room_for_the_cache(site, tmp_path: Path):
    node, nas, point = site
    cache = node.state_dir / "restic-cache"
    shutil.rmtree(cache)
    cache.touch()  # As on a full disk, the directory cannot be created.
    before = nas.requests()
    try:
        folder = node.projects_dir / "photos/data/thumbs"
        command = f"edgek project restore photos {point} --file={folder} --to={tmp_path}"
        on_terminal = node.run("script", "-qec", command, "/dev/null", timeout=600).stdout
    finally:
        cache.unlink()
    assert nas.requests() - before < FILES
    assert re.search(
        r"Looking for the file.*Fetching the backup: \S+ \w+ of 1.9 MiB", on_terminal, re.S
    )
    assert sum(len(files) for _, _, files in os.walk(tmp_path / "thumbs")) == FILES


def test_a_repository_with_700_snapshots_is_listed_without_a_cache(site):
    node, nas, _ = site
    nights.add_earlier_nights(nas.home / "backups", "sesame", 700)
    shutil.rmtree(node.state_dir / "restic-cache", ignore_errors=True)
    history = json.loads(node.edgek("project", "history", "photos", "-ojson", timeout=600))
    assert history["unread"] == []
    assert len(history["otherItems"]) > 100
