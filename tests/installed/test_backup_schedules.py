"""A site with a NAS and a USB disk, either of which fills up or stalls. It is one story."""

from __future__ import annotations

import json
import os
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from edgek.host.install import sample
from tests.installed.harness import environments
from tests.installed.harness.host import Host
from tests.site.nas import Nas, Switch, lacking, running
from tests.support.storage.offsitekit import ONLY_ONE, backup_schedule

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(not shutil.which("restic"), reason="needs restic"),
]
SERVICE = {
    "image": sample.IMAGE,
    "init": True,
    "entrypoint": ["sleep", "9999"],
    "volumes": ["data:/data"],
}
IN_APP = "cd /root/blog; edgek compose exec -T app sh -c"
FILES = 2000  # Their index needs more room than the removal of a few snapshots leaves.


@pytest.fixture(scope="module")
def site(boot) -> Iterator[tuple[Host, Nas]]:
    if reason := lacking():
        pytest.skip(reason)
    host = boot("schedules", ssh=True)
    host.run("mkdir /mnt/usb; mount -t tmpfs -o size=200m tmpfs /mnt/usb")
    environments.install(host)
    shutil.copy(shutil.which("restic"), host.path("/usr/bin/restic"))
    host.path("/root/image.tar").write_bytes(sample.archive())
    host.run("edgek image import image.tar")
    project = {"services": {"app": SERVICE}, "volumes": {"data": {}}}
    host.run("mkdir blog; cat > blog/compose.yaml", json.dumps(project))
    host.run("cd blog; edgek compose up -d --wait")
    host.run(f"{IN_APP} 'for n in $(seq {FILES}); do echo $n > /data/$n; done'")
    with running(f"{host.name}-nas", Switch.of_rig(host), near=True) as nas:
        meta = {"name": "backup", "namespace": "kube-system"}
        keys = nas.secret() | {"RESTIC_PASSWORD": "sesame"}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": meta, "stringData": keys}
        host.run("edgek apply -f -", json.dumps(secret))
        yield host, nas


def await_true(condition: Callable[[], Any], what: str, limit_s: float) -> Any:
    """Return the first true answer. The waits here are long, so it asks only every two seconds."""
    deadline = time.monotonic() + limit_s
    while not (answer := condition()):
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(2)
    return answer


def status(host: Host, name: str) -> dict:
    return host.get(f"backupschedule/{name}").get("status", {})


def start_run(host: Host, name: str, repository: str, megabytes: int = 10, **spec) -> str:
    """Write a new dump, and start a run. Return the value that the run's status will have."""
    host.run(f"{IN_APP} 'head -c {megabytes}000000 /dev/urandom > /data/dump'")
    schedule = backup_schedule(repository=repository, keep=ONLY_ONE | {"last": 2}, **spec)
    request = os.urandom(4).hex()
    schedule["metadata"] = {"name": name, "annotations": {"edgek.dev/run": request}}
    host.run("edgek apply -f -", json.dumps(schedule))
    return request


def outcome(host: Host, name: str, request: str, limit_s: float = 300) -> str:
    def phase() -> str:
        found = status(host, name)
        return found.get("request") == request and found["phase"] != "Running" and found["phase"]

    return await_true(phase, "the end of the run", limit_s)


def backups(host: Host, name: str) -> list[str]:
    points = json.loads(host.run(f"edgek backup list --schedule {name} -o json"))["items"]
    return [point["id"] for point in points if point["complete"]]


def fill(folder: Path) -> None:
    """Take the last bytes of the folder's disk."""
    with suppress(OSError), (folder / "filler").open("ab", buffering=0) as filler:
        while True:
            filler.write(bytes(4096))


@pytest.mark.parametrize("place", ["usb", "nas"])
def test_the_advised_keep_frees_a_repository_without_room_for_a_lock(site, place):
    host, nas = site
    name = f"full-{place}"
    host.run(f"install -d -o edgek /mnt/usb/{name}")
    repository = f"/mnt/usb/{name}" if place == "usb" else nas.repository(name)
    try:
        for megabytes in (60, 10):
            assert outcome(host, name, start_run(host, name, repository, megabytes)) == "Succeeded"
        before = backups(host, name)
        if place == "usb":
            host.attempt("cat /dev/zero > /mnt/usb/filler")
        else:
            nas.fill()
            fill(nas.disk.place)
        request = start_run(host, name, repository)
        assert outcome(host, name, request, 900) == "Failed"

        def advice() -> str:
            said = host.attempt(f"edgek why backupschedule/{name}").stdout
            return said if "edgek patch" in said else ""

        print(said := await_true(advice, "the lower keep", 120))
        assert backups(host, name) == before
        host.run("edgek patch" + said.partition("`edgek patch")[2].partition("`")[0])
        await_true(lambda: status(host, name)["phase"] == "Succeeded", "a new backup", 900)
        (point,) = backups(host, name)
        assert point not in before
        host.run(f"cd /root/blog; edgek project restore blog backup-{point} --yes")
        assert host.run(f"{IN_APP} 'ls /data | wc -l'").strip() == str(FILES + 1)
        await_true(lambda: backups(host, name)[1:], "a backup after the restore", 120)
        assert backups(host, name)[0] == point
    finally:
        print(host.attempt(f"edgek why backupschedule/{name}").stdout)
        host.attempt(f"edgek delete backupschedule/{name}")
        host.run("rm -rf /mnt/usb/*")
        nas.mend()


def test_a_stalled_nas_is_told_in_time_while_the_usb_disk_gets_its_backup(site):
    host, nas = site
    host.run("install -d -o edgek /mnt/usb/backups")
    request = start_run(host, "nas", nas.repository(), bandwidth="500k")

    def is_uploading() -> bool:
        progress = status(host, "nas").get("progress", {})
        return "claim" in progress.get("source", "") and bool(progress.get("doneBytes"))

    await_true(is_uploading, "the upload", 120)
    nas.stall()
    stalled_at = time.monotonic()
    assert outcome(host, "usb", start_run(host, "usb", "/mnt/usb/backups"), 170) == "Succeeded"
    assert not status(host, "nas").get("problems"), "it has waited for the NAS's failure"
    await_true(lambda: "has not answered" in host.attempt("edgek status").stdout, "a report", 600)
    print(f"after {time.monotonic() - stalled_at:.0f} s:", host.attempt("edgek status").stdout)
    nas.mend()
    await_true(lambda: status(host, "nas")["phase"] == "Succeeded", "the retry", 600)
    assert status(host, "nas")["request"] == request
