"""A project moves over SSH to the data disk of a host whose system disk has no room for it.

Then it is removed. Another project stays as it is throughout.
"""

from __future__ import annotations

import json
import os
import re
import shlex
from itertools import pairwise

import pytest

from tests.installed.harness import environments
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until
from tests.support.storage import disks

pytestmark = pytest.mark.skipif(bool(disks.lacking()), reason="needs loop devices")

OLD, NEW = "/home/pi/blog", "/mnt/ssd/blog"
COMPOSE = """\
x-service: &service {image: localhost/edgek-hello:1, init: true, restart: unless-stopped}
services:
  web:
    <<: *service
    entrypoint:
      [sh, -c, "httpd -p 8080 -h /data; while sleep 0.1; do date +%s >> /data/log; done"]
    ports: ["8080:8080"]
    volumes: ["./data:/data", "./site.conf:/site.conf:ro"]
  player:
    <<: *service
    entrypoint: [sleep, "9999"]
    volumes: ["/srv/music:/music:ro"]
"""
WIKI = """\
services:
  app:
    image: localhost/edgek-hello:1
    init: true
    entrypoint: [sleep, "9999"]
    volumes: ["./data:/data", "pages:/pages"]
volumes: {pages: {}}
"""
IN_WIKI = "edgek compose -p wiki exec -T app"
FILL = """
mkdir -p blog/data/db; cd blog; echo listen > site.conf; cd data/db
head -c 100M /dev/urandom | split -b 100k -a 3; ln xaaa linked; ln -s xaab symbolic
"""
CONTENT = "cd {}/data; stat -c '%n %u:%g %a %h' db db/* ../site.conf; cat db/* | md5sum"


def as_pi(host: Host, line: str, stdin: str = "") -> str:
    return host.run(f"runuser -l pi -c {shlex.quote(line)} 2>&1", stdin)


@pytest.fixture
def hosts(boot, tmp_path):
    """Two hosts with the login pi. The volumes of the second have room for 20 MiB."""
    cellar, attic = boot("cellar", ssh=True), boot("attic", ssh=True)
    environments.install(cellar, "--sample")
    environments.install(attic, "--sample --join -", cellar.run("edgek token create"))
    for host in (cellar, attic):
        host.run("useradd -m -G edgek pi; chmod 700 /home/pi")
        host.run("echo 'pi ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/pi")
    key = as_pi(
        cellar, "mkdir .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cat .ssh/*.pub"
    )
    as_pi(attic, "mkdir .ssh; cat > .ssh/authorized_keys", key)
    known = f"{attic.address} {attic.run('cat /etc/ssh/ssh_host_ed25519_key.pub')}"
    as_pi(cellar, "cat >> .ssh/known_hosts", known)
    as_pi(cellar, "cat > .ssh/config", f"Host attic\nHostName {attic.address}\n")
    disk = disks.Disk(tmp_path / "mounted", tmp_path / "image")
    disk.create(600 << 20)
    try:
        device = disk.place.stat().st_dev
        attic.run(f"mknod /dev/ssd b {os.major(device)} {os.minor(device)}")
        attic.run("mkdir /mnt/ssd; mount /dev/ssd /mnt/ssd; mkdir -p /var/lib/edgek/volumes")
        owner = "uid=$(id -u edgek),gid=$(id -g edgek),mode=700"
        attic.run(f"mount -t tmpfs -o size=20m,{owner} card /var/lib/edgek/volumes")
        yield cellar, attic
    finally:
        disk.remove()


def pods(host: Host) -> set[str]:
    return {pod["metadata"]["uid"] for pod in host.get("pods -n blog")["items"]}


def state_of_wiki(host: Host) -> tuple[list[str], str]:
    objects = [each["metadata"] for each in host.get("pods,pvc -n wiki")["items"]]
    uids = [each["uid"] for each in objects if "deletionTimestamp" not in each]
    return uids, host.run(f"{IN_WIKI} md5sum /data/page /pages/page")


def served_log(visitor: Host, host: Host) -> str:
    return visitor.attempt(f"curl -fsS -m 5 {host.address}:8080/log").stdout


@pytest.mark.story("move and remove")
def test_a_project_moves_to_the_data_disk_of_another_host_and_is_removed(hosts):
    cellar, attic = hosts
    as_pi(cellar, "mkdir -p wiki/data; cd wiki; cat > compose.yaml", WIKI)
    as_pi(cellar, "cd wiki; edgek compose up -d --wait --yes")
    cellar.run(f"{IN_WIKI} sh -c 'head -c 9999 /dev/urandom | tee /data/page > /pages/page'")
    wiki = state_of_wiki(cellar)

    content = move(cellar, attic)
    assert state_of_wiki(cellar) == wiki

    print(as_pi(attic, "edgek project remove blog --yes"))
    until(lambda: not attic.find("namespace blog"), "the project is gone", PATIENCE_S)
    until(lambda: not served_log(cellar, attic), "its port is closed", PATIENCE_S)
    cellar.settle()
    assert attic.run(CONTENT.format(NEW)) == content
    assert "blog" not in as_pi(attic, "edgek project list; edgek host list; edgek get pv")
    assert state_of_wiki(cellar) == wiki


def move(cellar: Host, attic: Host) -> str:
    """Start the project blog, and move it. Return the description of its files."""
    as_pi(cellar, FILL)
    as_pi(cellar, "cat > blog/compose.yaml", COMPOSE)
    cellar.run(f"chown -R 999:999 {OLD}/data/db; chmod 700 {OLD}/data/db")
    cellar.run("mkdir /srv/music; echo la > /srv/music/song")
    cellar.run(f"edgek host folder {OLD} --keep-owners")
    until(lambda: OLD in json.dumps(cellar.get("node/cellar")), "the grant", PATIENCE_S)
    as_pi(cellar, "cd blog; edgek compose up -d --wait; edgek project snapshot")
    before = cellar.run(CONTENT.format(OLD))

    said = as_pi(cellar, f"edgek project move blog pi@attic:{NEW} --yes --timeout 5m")
    print(said)
    assert "The host path /srv/music cannot follow: player will wait" in said
    assert "player is not running yet, and `edgek status` says what it waits for." in said
    assert "To change it" not in said
    assert attic.run(CONTENT.format(NEW)) == before
    assert attic.run(f"ls -A {NEW}").split() == ["compose.yaml", "data", "site.conf"]
    log = attic.run(f"cat {NEW}/data/log")
    assert log.startswith(cellar.run(f"cat {OLD}/data/log"))
    until(lambda: served_log(cellar, attic).startswith(log), "its new port serves", PATIENCE_S)
    print("longest pause:", max(b - a for a, b in pairwise(map(int, log.split()))), "s")

    why = "edgek status || true"
    until(lambda: "without the files of /srv/music" in attic.run(why), "the reason", PATIENCE_S)
    attic.run("mkdir /srv/music; echo la > /srv/music/song")
    attic.run("edgek wait --settled --timeout 3m")
    running = pods(attic)
    said_there = as_pi(attic, f"cd {NEW}; echo '# edited' >> compose.yaml; edgek compose up -d")
    assert "warning" not in said_there.lower(), said_there
    assert pods(attic) == running
    assert NEW in as_pi(cellar, "cd blog; ! edgek compose up -d")

    for command in re.findall(r"^  (sudo .*)", said.partition("To remove it")[2], re.M):
        as_pi(cellar, command)
    assert cellar.run(f"ls -A {OLD}").split() == ["compose.yaml"]
    assert "stale" not in cellar.run("edgek wait --settled --timeout 2m; edgek status")
    return before
