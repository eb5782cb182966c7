"""`edgek node add --replace` over SSH, with real grants and data disks. It is one story.

The project `blog` is on the data disk. The project `notes` is in a home on the system's disk, and
was applied with -p from a folder of another name.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess

import pytest

from edgek.install import sample
from tests.installed import rig
from tests.installed.host import eventually
from tests.soak.hosts.installed import InstalledHosts
from tests.support import disks

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(bool(rig.lacking() or disks.lacking()), reason="needs rigs"),
    pytest.mark.skipif(not shutil.which("restic"), reason="needs restic"),
]

FIRST, SPARE = "node1", "node2"  # the rigs; the first one gets other node names
BLOG, NOTES = "/media/data/apps/blog", "/home/owner/apps/jottings"
SERVICE = {
    "image": sample.IMAGE,
    "init": True,
    "restart": "unless-stopped",
    "entrypoint": ["sh", "-c", "echo $WORD >> /data/starts; sync; exec sleep 9999"],
    "volumes": ["./data:/data"],
}
PINNED = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "metadata": {"name": "pinned"},
    "spec": {
        "selector": {"matchLabels": {"app": "pinned"}},
        "template": {
            "metadata": {"labels": {"app": "pinned"}},
            "spec": {
                "nodeSelector": {"kubernetes.io/hostname": FIRST},
                "containers": [{"name": "web", "image": sample.IMAGE}],
            },
        },
    },
}


class Site:
    def __init__(self, hosts: InstalledHosts) -> None:
        self.hosts = hosts

    def attempt(self, host: str, script: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        command = self.hosts.command(host, "bash", "-eo", "pipefail", "-c", script)
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=400)
        print(f"{host}$ {script}\n{done.stdout[-4000:]}{done.stderr}")
        return done

    def run(self, host: str, script: str, stdin: str = "") -> str:
        done = self.attempt(host, script, stdin)
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def get(self, what: str, host: str = SPARE) -> dict:
        command = self.hosts.command(host, "edgek", *what.split(), "-o", "json")
        return json.loads(subprocess.run(command, capture_output=True, text=True).stdout)

    def kill(self, host: str, seen_from: str = SPARE) -> None:
        self.hosts.sync(host)
        self.hosts.cut_power(host)
        eventually(lambda: "'dead'" in str(self.get("members", seen_from)), "the death")

    def renew(self, host: str, by: str = SPARE, *, keeps_data_disk: bool) -> str:
        """Give a dead host a new system, and return the start of the command that adds it."""
        self.hosts.renew(host, keeps_data_disk=keeps_data_disk)
        return f"edgek node add {self.hosts.login(by, host)}"

    def await_replicas(self, node: str, host: str = SPARE) -> None:
        def are_there() -> bool:
            items = self.get("get volumereplicas -A", host)["items"]
            copies = [item.get("status", {}).get("copy", {}).get("node") for item in items]
            return copies == [node] * 2

        eventually(are_there, f"the replicas on {node}")

    def pods(self, project: str) -> list[tuple[str, str]]:
        items = self.get(f"get pods -n {project}")["items"]
        return [(pod["spec"]["nodeName"], pod["metadata"]["uid"]) for pod in items]


@pytest.fixture(scope="module")
def site():
    with InstalledHosts(f"r{os.getpid()}") as hosts:
        site = Site(hosts)
        for host in (FIRST, SPARE):
            hosts.path(host, "/root/image.tar").write_bytes(sample.archive())
            site.run(host, "edgek image import image.tar")
        site.run(FIRST, "useradd -m owner; chmod 700 ~owner")
        for folder, flags in ((BLOG, ""), (NOTES, "-p notes")):
            site.run(FIRST, f"mkdir -p {folder}/data; cd {folder}; echo WORD=hello > .env")
            compose = json.dumps({"services": {"app": SERVICE}})
            site.run(FIRST, f"cat > {folder}/compose.yaml", compose)
            site.run(FIRST, f"edgek host folder {folder} --keep-owners --trust-edgek")
            site.run(FIRST, f"cd {folder}; edgek compose {flags} up -d --wait")
        site.run(FIRST, "edgek apply -f -", json.dumps(PINNED))
        site.run(FIRST, f"edgek label node {FIRST} room=cellar")
        site.run(FIRST, f"edgek taint node {FIRST} damp=yes:PreferNoSchedule")
        site.run(FIRST, "edgek project snapshot blog")
        site.run(FIRST, "edgek protect --replicas --yes")
        site.await_replicas(SPARE)
        yield site


def test_a_host_that_answers_is_not_replaced(site):
    add = f"edgek node add {site.hosts.login(FIRST, SPARE)}"
    assert "node1 still answers" in site.attempt(FIRST, f"{add} --replace {FIRST} --yes").stderr
    assert "there is nothing to replace" in site.run(FIRST, f"{add} --replace {SPARE} --yes")


def test_a_new_name_goes_on_from_the_data_disk_that_survived(site):
    (point,) = site.get("project history blog")["items"]
    site.run(FIRST, f"echo last > {BLOG}/data/unreplicated")
    site.kill(FIRST)
    add = f"{site.renew(FIRST, keeps_data_disk=True)} --name shed --replace {FIRST}"

    site.run(FIRST, "umount /media/data; sed -i /data-disk/s/^/#/ /etc/fstab")
    assert "No disk is mounted at /media/data" in site.attempt(SPARE, f"{add} --yes").stderr
    site.run(FIRST, "sed -i s/^#// /etc/fstab; mount /media/data")
    unasked = site.attempt(SPARE, add)
    assert "blog goes on from its files on shed" in unasked.stdout
    assert "notes goes on from its replica" in unasked.stdout
    assert "there is no terminal to ask" in unasked.stderr
    assert site.run(FIRST, "ls /home; edgek host list") == "pi\nThis host has no grants.\n"

    site.run(FIRST, "edgek create configmap its-own")
    assert "--discard" in site.attempt(SPARE, f"{add} --yes").stdout
    site.run(SPARE, f"{add} --yes --discard")
    assert site.run(FIRST, f"cat {BLOG}/data/unreplicated") == "last\n"
    assert site.run(FIRST, f"stat -c '%U %a' /home/owner {NOTES}/.env") == "pi 750\npi 640\n"
    assert [member["name"] for member in site.get("members")["members"]] == [SPARE, "shed"]
    assert site.get("voters list")["voters"] == ["shed"]
    node = site.get("get node shed")
    assert node["metadata"]["labels"]["room"] == "cellar"
    assert [taint["key"] for taint in node["spec"]["taints"]] == ["damp"]
    site.run(SPARE, "edgek rollout status deploy/pinned --timeout 60s")
    for project, folder in (("blog", BLOG), ("notes", NOTES)):
        before = site.pods(project)
        site.run(FIRST, f"cd {folder}; echo >> compose.yaml; edgek compose up -d --wait")
        assert site.pods(project) == before
        assert [name for name, _ in before] == ["shed"]
    assert "there is nothing to replace" in site.run(SPARE, add)
    site.run(SPARE, f"edgek project restore blog {point['name']} --yes")
    assert site.run(FIRST, f"ls {BLOG}/data") == "starts\n"
    site.run(SPARE, "edgek project dismiss blog; edgek project dismiss notes")
    site.run(SPARE, "edgek wait --settled --timeout 60s")


def test_the_old_name_after_a_failover_keeps_what_the_disk_has(site):
    site.await_replicas(SPARE)
    site.run(FIRST, f"echo last > {BLOG}/data/unreplicated")
    site.kill(FIRST)
    site.run(SPARE, "edgek node failover shed --yes")
    site.run(SPARE, "edgek exec -n blog deploy/app -- touch /data/since-the-failover")
    add = site.renew(FIRST, keeps_data_disk=True)
    said = site.run(SPARE, f"{add} --name shed --replace shed --yes")
    assert f"is kept as {BLOG}/data.before-edgek" in said
    site.run(FIRST, f"cd {BLOG}; ls data/since-the-failover data.before-edgek/unreplicated")
    assert site.get("get node shed")["metadata"]["labels"]["room"] == "cellar"
    assert [name for name, _ in site.pods("blog") + site.pods("notes")] == ["shed"] * 2
    site.run(SPARE, "edgek project dismiss blog; edgek project dismiss notes")
    site.run(SPARE, "edgek wait --settled --timeout 60s")


def test_the_replicas_go_to_the_host_that_replaces_the_spare(site):
    site.await_replicas(SPARE)
    before = site.pods("blog")
    site.kill(SPARE, FIRST)
    add = site.renew(SPARE, FIRST, keeps_data_disk=False)
    site.run(FIRST, f"{add} --name loft --replace {SPARE} --yes")
    site.await_replicas("loft")
    assert site.pods("blog") == before


def test_without_a_replica_the_projects_come_from_the_backup(site):
    site.run(FIRST, "edgek delete replicapolicies --all; edgek delete volumereplicas -A --all")
    site.run(FIRST, f"echo saved > {BLOG}/data/saved")
    site.run(FIRST, f"edgek protect --to {site.hosts.repository} --kit kit --yes")
    site.kill(FIRST)
    add = site.renew(FIRST, keeps_data_disk=False)
    said = site.run(SPARE, f"{add} --name shed --replace shed --yes")
    assert "blog goes on from its backup" in said
    assert site.run(FIRST, f"cat {BLOG}/data/saved {BLOG}/.env") == "saved\nWORD=hello\n"
    site.run(FIRST, f"cd {NOTES}; edgek compose up -d --wait")


def test_a_removed_host_that_boots_runs_nothing_on_its_data(site):
    starts = site.run(FIRST, f"cat {BLOG}/data/starts")
    site.kill(FIRST)
    site.run(SPARE, "edgek node remove shed --yes")
    assert site.get("voters list")["voters"] == ["loft"]
    site.hosts.boot(FIRST)
    eventually(lambda: "join --discard" in site.attempt(FIRST, "edgek status").stdout, "advice")
    assert site.run(FIRST, f"sleep 15; cat {BLOG}/data/starts") == starts
