"""A project on a data disk keeps its snapshots there, and finds room for them. It is one story."""

from __future__ import annotations

import io
import json
import os
import re
import shutil
import tarfile

import pytest

from edgek.api.kinds.pod import STOPPED
from edgek.host.install import sample
from edgek.host.install.grants import ledger
from tests.installed.harness import environments
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until
from tests.support.storage import disks

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(bool(disks.lacking()), reason="needs loop devices"),
    pytest.mark.skipif(not shutil.which("restic"), reason="needs restic"),
]

FOLDER = "/mnt/ssd/shelf"
SNAPSHOTS = "/mnt/ssd/.edgek-snapshots/volumes"
GRANT = f"edgek host folder {FOLDER} --keep-owners --trust-edgek"
CLAIM = "shelf/folder-data"
DISK_MIB = 400
UPDATES = 30
# Each version rewrites the database, of a fiftieth of the disk. The version `bad` then exits.
PROGRAM = """
if [ "$$(cat /data/version)" != $$VERSION ]; then
  head -c 7000000 /dev/urandom > /data/database; echo $$VERSION > /data/version
fi
test $$VERSION != bad && exec sleep 9999
"""
POLICY = """
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: probation, namespace: shelf}
spec:
  targets: {selector: {}}
  rollback: {probation: 2s, data: Restore}
"""
SCHEDULE = """
apiVersion: v1
kind: Secret
metadata: {name: offsite, namespace: kube-system}
stringData: {RESTIC_PASSWORD: horse}
---
apiVersion: edgek.dev/v1
kind: BackupSchedule
metadata: {name: offsite}
spec: {repository: /srv/repository, secretRef: {name: offsite}, schedule: "0 0 29 2 *"}
"""
CONTENT = f"cd {FOLDER}/data; stat -c '%n %u:%g %a' *; md5sum *"


def image_archive(version: str) -> bytes:
    """Return the sample image as shelf:VERSION, with that in the variable VERSION."""
    out = io.BytesIO()
    source = io.BytesIO(sample.archive())
    with tarfile.open(fileobj=source) as old, tarfile.open(fileobj=out, mode="w") as new:
        for member in old:
            data = old.extractfile(member).read()
            if member.name.endswith(".json"):
                data = data.replace(sample.IMAGE.encode(), f"localhost/shelf:{version}".encode())
                data = data.replace(b'"Entry', f'"Env": ["VERSION={version}"], "Entry'.encode())
            member.size = len(data)
            new.addfile(member, io.BytesIO(data))
    return out.getvalue()


def apply(host: Host, version: str) -> str:
    host.path("/root/image.tar").write_bytes(image_archive(version))
    service = {
        "image": f"localhost/shelf:{version}",
        "init": True,
        "restart": "unless-stopped",
        "entrypoint": ["sh", "-c", PROGRAM],
        "volumes": ["./data:/data"],
    }
    host.path(f"{FOLDER}/compose.yaml").write_text(json.dumps({"services": {"app": service}}))
    return host.run(f"edgek image import image.tar; edgek apply -f {FOLDER}")


def await_version(host: Host, version: str) -> None:
    file = host.path(f"{FOLDER}/data/version")
    until(
        lambda: file.exists() and file.read_text().strip() == version,
        f"version {version}",
        PATIENCE_S,
    )


def points(host: Host) -> list[str]:
    """Return the names of the project's restore points, oldest first."""
    items = sorted(host.get("restorepoints -n shelf")["items"], key=lambda p: p["spec"]["takenAt"])
    return [point["metadata"]["name"] for point in items]


def snapshot_count(host: Host) -> int:
    return len(os.listdir(host.path(f"{SNAPSHOTS}/.edgek/copies")))


def leave_free(host: Host, mebibytes: int) -> None:
    disk = os.statvfs(host.path("/mnt/ssd"))
    host.run(f"fallocate -l {disk.f_bavail * disk.f_frsize - (mebibytes << 20)} /mnt/ssd/filler")


@pytest.fixture(scope="module")
def host(boot, tmp_path_factory):
    """A host whose project fills 40 % of its disk. The default class has room for 20 MiB."""
    host = boot("pi")
    shutil.copy(shutil.which("restic"), host.path("/usr/bin/restic"))
    place = tmp_path_factory.mktemp("ssd")
    disk = disks.Disk(place / "mounted", place / "image")
    disk.create(DISK_MIB << 20)
    try:
        device = disk.place.stat().st_dev
        host.run(f"mknod /dev/ssd b {os.major(device)} {os.minor(device)}")
        host.run(f"mkdir -m 777 /mnt/ssd; mount /dev/ssd /mnt/ssd; mkdir -p {FOLDER}/data")
        environments.install(host)
        host.run("mkdir -p /var/lib/edgek/volumes")
        owner = "uid=$(id -u edgek),gid=$(id -g edgek),mode=700"
        host.run(f"mount -t tmpfs -o size=20m,{owner} card /var/lib/edgek/volumes")
        size = int(0.38 * shutil.disk_usage(disk.place).total)
        host.run(f"cd {FOLDER}/data; head -c {size} /dev/urandom | split -b 4M; chown 33:33 xa?")
        assert f"kept in {SNAPSHOTS}" in host.run(GRANT)
        until(lambda: "folder-data" in apply(host, "0"), "the grant", PATIENCE_S)
        host.run("edgek apply -f -", POLICY)
        await_version(host, "0")
        host.settle()
        yield host
    finally:
        disk.remove()


@pytest.mark.timeout(1800)
def test_every_update_gets_a_point_because_the_oldest_give_way(host):
    taken = set()
    for version in map(str, range(1, UPDATES + 1)):
        apply(host, version)
        await_version(host, version)
        host.settle()
        taken.add(points(host)[-1])
    assert len(taken) == UPDATES
    assert 2 < len(points(host)) < 10
    until(lambda: snapshot_count(host) == len(points(host)), "the removal of snapshots", PATIENCE_S)
    assert not host.run(f"find {SNAPSHOTS} ! -user edgek -uid -65536")


def test_a_failed_update_has_the_room_for_its_rollback(host):
    before = host.run(CONTENT)
    apply(host, "bad")
    await_version(host, "bad")
    until(lambda: host.attempt(CONTENT).stdout == before, "the rollback", PATIENCE_S)
    apply(host, str(UPDATES))
    until(
        lambda: not host.attempt("edgek exec -n shelf deploy/app -- true").returncode,
        "it",
        PATIENCE_S,
    )
    host.run("edgek project dismiss shelf")
    host.settle()


def test_one_snapshot_of_a_point_is_not_deleted(host):
    refused = host.attempt(f"edgek volume delete-snapshot {CLAIM} {points(host)[-1]}")
    assert refused.returncode
    assert f"edgek project delete-point shelf {points(host)[-1]}" in refused.stderr


def test_a_restore_that_cannot_save_the_present_offers_another_disk(host):
    before = host.run(CONTENT)
    host.run("edgek project snapshot shelf")
    target = points(host)[-1]
    host.run(f"head -c 20M /dev/urandom > {FOLDER}/data/new")
    for _ in range(2):  # The points that may give way free some room.
        host.run("rm -f /mnt/ssd/filler")
        leave_free(host, 1)
        host.run("edgek annotate pvc/folder-data -n shelf look=$RANDOM --overwrite")
        until(lambda: snapshot_count(host) == 3, "the removal of points", PATIENCE_S)
    restore = f"edgek project restore shelf {target} --yes"
    refused = host.attempt(restore)
    assert refused.returncode
    assert host.exists(f"{FOLDER}/data/new")
    present = host.run(f"md5sum < {FOLDER}/data/new")
    discard, stop, copy, start = re.findall("`(.+?)`", refused.stderr)[-4:]
    assert discard.endswith(f"{target} --discard-present")
    host.run(f"mkdir saved; cd saved; {stop}; {copy}; {discard} --yes; {start}")
    assert host.run("md5sum < saved/folder-data/new") == present
    host.run("rm /mnt/ssd/filler; edgek project dismiss shelf")
    host.settle()
    assert host.run(CONTENT) == before


def test_a_backup_is_recovered_without_room_in_the_default_class(host):
    host.run(f"edgek project delete-point shelf --yes {' '.join(points(host))}")
    until(lambda: not snapshot_count(host), "the removal of snapshots", PATIENCE_S)
    host.run(f"rm {FOLDER}/data/xa?")
    before = host.run(CONTENT)
    host.run("install -d -o edgek -g edgek /srv/repository; edgek apply -f -", SCHEDULE)
    host.run("edgek wait --settled backupschedule/offsite --timeout=5m", timeout_s=310)
    host.run(f"echo damaged > {FOLDER}/data/xba")
    copies = json.loads(host.run(f"edgek volume recover {CLAIM} -o json"))["items"]
    backup = next(copy["id"] for copy in copies if copy["kind"] == "backup")
    host.run(f"edgek volume recover {CLAIM} --from {backup} --yes")
    until(lambda: host.attempt(CONTENT).stdout == before, "the recovery", PATIENCE_S)
    assert host.run(f"cat {SNAPSHOTS}/.edgek/trash/*/xba") == "damaged\n"


def test_a_pod_that_mounts_the_disk_does_not_see_the_snapshots(host):
    container = {"name": "c", "image": f"localhost/shelf:{UPDATES}"}
    container["volumeMounts"] = [{"name": "disk", "mountPath": "/mnt/ssd", "readOnly": True}]
    spec = {"containers": [container], "terminationGracePeriodSeconds": 0}
    spec["volumes"] = [{"name": "disk", "hostPath": {"path": "/mnt/ssd"}}]
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "files"}, "spec": spec}
    host.run("edgek apply -f -; edgek wait --settled pod/files", json.dumps(pod))
    assert not host.run(f"edgek exec files -- ls -A {SNAPSHOTS}")
    host.run("edgek delete pod files")


def test_a_grant_of_the_release_is_named_with_its_remedy(host):
    host.run("edgek project snapshot shelf")
    running = host.workloads()
    host.run(f"sed -i '/\"snapshots\":/d' {ledger.FILE}")
    remedy = f"edgek host folder {FOLDER} --keep-owners"
    until(lambda: remedy in host.run("edgek project history shelf 2>&1"), "the warning", PATIENCE_S)
    refused = host.attempt("edgek project snapshot shelf")
    assert refused.returncode
    assert remedy in refused.stderr
    host.run(f"{remedy}; edgek project snapshot shelf")
    assert host.workloads() == running


def test_nothing_is_written_while_the_disk_is_not_mounted(host):
    host.run("edgek stop -n shelf deploy/app")
    (pod,) = host.get("pods -n shelf")["items"]
    assert pod["status"].get("reason") == STOPPED
    host.run(f"edgek host revoke folder {FOLDER}; umount --lazy /mnt/ssd")
    assert host.attempt(f"edgek volume snapshot {CLAIM} absent").returncode
    assert not host.run("ls -A /mnt/ssd")
    host.run("mount /dev/ssd /mnt/ssd")


def test_a_new_installation_with_other_ids_finds_the_directory_and_restores_there(host):
    before = host.run(CONTENT)
    host.run("umount --lazy /var/lib/edgek/volumes; edgek uninstall --purge --yes")
    host.run("useradd other")
    environments.install(host)
    host.run(f"rm -r {FOLDER}/data; chown -R edgek: /srv/repository; {GRANT}")
    until(lambda: "folder-data" in host.run("edgek volume trash"), "the former trash", PATIENCE_S)
    assert host.run(f"stat -c %U {SNAPSHOTS}/.edgek/trash/*/xba") == "edgek\n"
    host.run("RESTIC_PASSWORD=horse edgek restore --repository /srv/repository")
    until(lambda: host.attempt(CONTENT).stdout == before, "the restore", PATIENCE_S)
    assert not host.exists("/var/lib/edgek/volumes/.edgek")
