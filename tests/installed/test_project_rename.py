"""A project's folder gets another path on its host, with real grants. The tests form one story."""

from __future__ import annotations

import os
import re
import shlex
import shutil

import pytest

from tests.installed.harness import environments
from tests.support.storage import disks

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.skipif(bool(disks.lacking()), reason="needs loop devices"),
]

COMPOSE = """\
services:
  app:
    image: localhost/edgek-hello:1
    restart: unless-stopped
    stop_signal: SIGKILL
    entrypoint: [sleep, "9999"]
    volumes: ["./data:/data", "./site.conf:/site.conf:ro"]
"""
PROTECT = "edgek protect --to /srv/backups --kit kit.txt --yes"


def as_pi(host, line, code=0, stdin=""):
    script = shlex.quote(f"set -e; {line}")
    done = host.attempt(f"runuser -l pi -c {script} 2>&1", stdin, timeout_s=200)
    print(f"$ {line}\n{done.stdout}", flush=True)
    assert done.returncode == code, done.stdout
    return done.stdout


@pytest.fixture(scope="module")
def host(boot):
    host = boot("cellar")
    environments.install(host, "--sample")
    shutil.copy(shutil.which("restic"), host.path("/usr/bin/restic"))
    host.run("useradd -m -G edgek pi; chmod 700 /home/pi")
    host.run("echo 'pi ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/pi")
    files = "cat > compose.yaml; echo A=1 > .env; echo x > site.conf; echo cat > data/photo"
    as_pi(host, f"mkdir -p stacks/photos/data; cd stacks/photos; {files}", stdin=COMPOSE)
    as_pi(host, "cd stacks/photos; edgek compose up -d --yes; edgek project snapshot")
    as_pi(host, PROTECT)
    return host


def assert_is_home(host, folder):
    assert "arning" not in as_pi(host, f"cd {folder}; edgek compose up -d")
    write = f"edgek compose exec -T app sh -c 'echo {folder} > /data/home'"
    assert as_pi(host, f"cd {folder}; {write}; cat data/photo data/home") == f"cat\n{folder}\n"
    assert "stale" not in as_pi(host, "edgek wait --settled --timeout 1m; edgek status")


def follow_advice(host, folder):
    """Run the command that a refused `up` names."""
    refusal = as_pi(host, f"cd {folder}; edgek compose up -d --yes", 1)
    assert folder not in host.run("edgek host list")
    return as_pi(host, re.search("`(edgek project move .*?)`", refusal)[1] + " --yes")


def test_a_renamed_folder_is_taken_and_its_old_path_is_not_created(host):
    as_pi(host, "cd stacks/photos; edgek compose down; sudo edgek host revoke folder $PWD")
    as_pi(host, "mv stacks/photos stacks/pictures; mkdir -p empty/data; touch empty/site.conf")
    grant = "sudo edgek host folder ~/stacks/photos/data --keep-owners"
    assert "edgek project move photos :" in as_pi(host, grant, 1)
    assert not host.exists("/home/pi/stacks/photos")
    assert "has no files" in as_pi(host, "edgek project move photos :/home/pi/empty --yes", 1)
    assert "data was last written" in follow_advice(host, "stacks/pictures")
    assert_is_home(host, "stacks/pictures")


def test_a_move_within_the_disk_is_a_rename(host):
    inode = as_pi(host, "cd stacks/pictures; echo '# edit' >> compose.yaml; stat -c %i data/photo")
    move = "edgek project move photos :/home/pi/stacks/album --yes"
    as_pi(host, "sed -i 's,./data:,${B}:,' stacks/pictures/compose.yaml")
    said = as_pi(host, f"echo B=$PWD/stacks/pictures/data >> stacks/pictures/.env; {move}", 1)
    assert "of compose.yaml names the old path" in said
    as_pi(host, f"sed -i s,^B=.*,B=./data, stacks/pictures/.env; {move}")
    assert as_pi(host, "ls stacks; stat -c %i stacks/album/data/photo") == f"album\n{inode}"
    as_pi(host, "sed -i 's,${B}:,./data:,' stacks/album/compose.yaml")
    as_pi(host, "cd stacks/album; grep edit compose.yaml; edgek compose exec -T app true")
    assert_is_home(host, "stacks/album")


def test_a_mount_beside_the_folder_is_not_left_behind_unsaid(host):
    compose = COMPOSE.replace("./site.conf:/site.conf:ro", "../shared:/shared")
    files = "mkdir -p near/wiki/data near/shared; cd near/wiki; echo a >../shared/a; echo b >data/b"
    as_pi(host, f"{files}; cat > compose.yaml; edgek compose up -d --yes", stdin=compose)
    move = "edgek project move wiki :/home/pi/wiki --yes"
    absolute = re.search(r"write it as (\S+),", as_pi(host, move, 1))[1]
    edit = f"sed -i s,../shared:,{absolute}:, compose.yaml"
    as_pi(host, f"cd near/wiki; {edit}; edgek compose up -d; edgek compose stop")
    as_pi(host, re.search("To start them, run: (.*)", as_pi(host, move))[1])
    assert as_pi(host, "edgek exec wiki-app-1 cat /shared/a /data/b") == "a\nb\n"
    as_pi(host, "edgek project remove wiki --yes")


def test_the_folder_above_is_renamed_under_the_running_service(host):
    as_pi(host, "mv stacks apps")
    follow_advice(host, "apps/album")
    assert_is_home(host, "apps/album")
    assert "stacks" not in host.run("edgek host list")


def test_the_first_restore_point_still_works(host):
    point = host.get("restorepoints -n photos")["items"][0]["metadata"]["name"]
    as_pi(host, f"echo dog > apps/album/data/photo; edgek project restore photos {point} --yes")
    as_pi(host, "edgek project dismiss photos")
    assert_is_home(host, "apps/album")


def test_the_kit_restores_the_new_folder_and_no_ended_project(host):
    compose = COMPOSE.replace("./site.conf:/site.conf:ro", "cache:/cache") + "volumes: {cache: }\n"
    up = "mkdir -p {0}/data; cd {0}; cat > compose.yaml; edgek compose up -d --yes"
    as_pi(host, up.format("diary"), stdin=compose)
    assert "diary" in as_pi(host, PROTECT)
    as_pi(host, "edgek project remove diary --yes")
    as_pi(host, up.format("notes"), stdin=compose)
    as_pi(host, "edgek delete namespace notes")  # This leaves a released volume.

    said = as_pi(host, PROTECT)
    assert re.findall(r"Warning: (\S+)", said) == ["/srv/backups"], "it shares the disk"
    host.run("edgek uninstall --purge --yes; rm -r /home/pi/apps")
    environments.install(host)
    said = as_pi(host, "sudo edgek restore --kit kit.txt --yes")
    assert "stacks" not in said
    assert_is_home(host, "apps/album")
    said += as_pi(host, "edgek status; edgek project list; edgek get pv")
    assert "photos" in said
    assert not re.search("diary|notes|wiki", said)
    owners = {pv["spec"].get("claimRef", {}).get("namespace") for pv in host.get("pv")["items"]}
    assert owners == {"photos"}


def test_a_copy_is_refused_and_edgek_copies_to_another_disk(host, tmp_path):
    disk = disks.Disk(tmp_path / "mounted", tmp_path / "image")
    disk.create(600 << 20)
    try:
        device = disk.place.stat().st_dev
        host.run(f"mknod /dev/ssd b {os.major(device)} {os.minor(device)}")
        host.run("mount --mkdir /dev/ssd /mnt/ssd; cp -a /home/pi/apps/album /mnt/ssd/")
        move = "edgek project move photos :/mnt/ssd/album"
        assert move in as_pi(host, "cd /mnt/ssd/album; edgek compose -p photos up -d", 1)
        assert "holds other files" in as_pi(host, f"{move} --yes", 1)
        edit = "cd apps/album; sed -i s,{}/data:,{}/data:, compose.yaml; edgek compose up -d"
        as_pi(host, edit.format(".", "$PWD"))
        assert "names the old path" in as_pi(host, f"{move} --yes", 1)
        as_pi(host, edit.format("$PWD", "."))
        assert "on another disk" in as_pi(host, f"sudo rm -r /mnt/ssd/album; {move} --yes")
        assert_is_home(host, "/mnt/ssd/album")

        restore = re.search("edgek project restore.*", as_pi(host, "edgek project snapshot photos"))
        as_pi(host, "edgek compose -p photos down; edgek wait --settled")  # A backup may read it.
        as_pi(host, "sudo edgek host revoke folder /mnt/ssd/album")
        host.run("mv /mnt/ssd/album /home/pi/back")
        follow_advice(host, "/home/pi/back")
        assert_is_home(host, "/home/pi/back")
        as_pi(host, f"echo dog > back/data/photo; {restore[0]} --yes; grep cat back/data/photo")
    finally:
        disk.remove()
