"""`edgek node add --replace` over SSH, with real grants and data disks. The tests share two hosts,
and each can also run alone.

The projects `blog` and `wiki` are on the data disk, but `wiki` also has a named volume. The project
`notes` is in a home on the system's disk, and was applied with -p from a folder of another name.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from edgek.host.install import sample
from tests.installed.harness import rig
from tests.installed.harness.host import PATIENCE_S
from tests.soak.hosts.installed import InstalledHosts
from tests.support.polling import until
from tests.support.storage import disks

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(bool(rig.lacking() or disks.lacking()), reason="needs rigs"),
    pytest.mark.skipif(not shutil.which("restic"), reason="needs restic"),
]

FIRST, SPARE = "node1", "node2"  # the rigs; their nodes get other names
BLOG, NOTES = "/media/data/apps/blog", "/home/owner/apps/jottings"
WIKI = "/media/data/apps/wiki"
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


class ReplaceableHosts:
    def __init__(self, hosts: InstalledHosts) -> None:
        self.hosts = hosts
        self.nodes = {FIRST: FIRST, SPARE: SPARE}

    def attempt(self, host: str, script: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        command = self.hosts.command(host, "bash", "-eo", "pipefail", "-c", script)
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=400)
        print(f"{time.strftime('%X')} {host}$ {script}\n{done.stdout[-4000:]}{done.stderr}")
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
        until(lambda: "'dead'" in str(self.get("members", seen_from)), "the death", PATIENCE_S)

    def renew(self, host: str, name: str, *, keeps_data_disk: bool) -> str:
        """Give a dead host a new system, and return the command that replaces its node."""
        self.hosts.renew(host, keeps_data_disk=keeps_data_disk)
        old, self.nodes[host] = self.nodes[host], name
        login = self.hosts.login(SPARE if host == FIRST else FIRST, host)
        return f"edgek node add {login} --name {name} --replace {old}"

    def deploy(self, folder: str, flags: str = "", *, has_cache: bool = False) -> None:
        project = {"services": {"app": SERVICE}}
        if has_cache:
            service = SERVICE | {"volumes": [*SERVICE["volumes"], "cache:/cache"]}
            project = {"services": {"app": service}, "volumes": {"cache": {}}}
        files = f"mkdir -p {folder}/data; cd {folder}; echo WORD=hello > .env; cat > compose.yaml"
        self.run(FIRST, files, json.dumps(project))
        self.run(FIRST, f"flock /root edgek host folder {folder} --keep-owners --trust-edgek")
        self.run(FIRST, f"cd {folder}; edgek compose {flags} up -d --wait")

    def in_wiki(self, script: str) -> str:
        return self.run(SPARE, f"edgek exec -n wiki deploy/app -- sh -c '{script}'")

    def await_replicas(self) -> None:
        def are_there() -> bool:
            items = self.get("get volumereplicas -A")["items"]
            copies = [item.get("status", {}).get("copy", {}).get("node") for item in items]
            return copies == [self.nodes[SPARE]] * 4

        until(are_there, "the replicas on the spare", PATIENCE_S)

    def settle(self, *projects: str) -> None:
        """Accept the losses. Nothing is then left to do, and nothing names a former node."""
        for project in projects:
            self.run(SPARE, f"edgek project dismiss {project}")
        self.run(SPARE, "edgek wait --settled --timeout 90s || { edgek status; false; }")
        self.run(SPARE, "edgek status; edgek data")
        volumes = self.get("get pv")["items"]
        nodes = {volume["metadata"]["annotations"]["edgek.dev/node"] for volume in volumes}
        assert nodes <= {*self.nodes.values()}

    def pods(self, project: str) -> list[tuple[str, str]]:
        items = self.get(f"get pods -n {project}")["items"]
        return [(pod["spec"]["nodeName"], pod["metadata"]["uid"]) for pod in items]


@pytest.fixture(scope="module")
def site():
    with InstalledHosts(f"r{os.getpid()}") as hosts:
        site = ReplaceableHosts(hosts)
        for host in (FIRST, SPARE):
            hosts.path(host, "/root/image.tar").write_bytes(sample.archive())
            site.run(host, "edgek image import image.tar")
        site.run(FIRST, "useradd -m owner; chmod 700 ~owner")
        with ThreadPoolExecutor() as pool:
            begun = [
                pool.submit(site.deploy, BLOG),
                pool.submit(site.deploy, WIKI, has_cache=True),
                pool.submit(site.deploy, NOTES, "-p notes"),
                pool.submit(site.run, FIRST, "edgek apply -f -", json.dumps(PINNED)),
                pool.submit(site.run, FIRST, f"edgek label node {FIRST} room=cellar"),
                pool.submit(site.run, FIRST, f"edgek taint node {FIRST} damp=yes:PreferNoSchedule"),
            ]
        for each in begun:
            each.result()
        site.in_wiki("echo warm > /cache/state")
        site.run(FIRST, "edgek project snapshot blog")
        site.run(FIRST, "edgek protect --replicas --yes")
        site.await_replicas()
        yield site


def test_a_host_that_answers_is_not_replaced(site):
    add = f"edgek node add {site.hosts.login(FIRST, SPARE)}"
    assert "node1 still answers" in site.attempt(FIRST, f"{add} --replace {FIRST} --yes").stderr
    assert "there is nothing to replace" in site.run(FIRST, f"{add} --replace {SPARE} --yes")


def test_a_new_name_goes_on_from_the_data_disk_that_survived(site):
    (point,) = site.get("project history blog")["items"]
    site.run(FIRST, f"echo last > {BLOG}/data/unreplicated")
    site.kill(FIRST)
    add = site.renew(FIRST, "shed", keeps_data_disk=True)

    site.run(FIRST, "umount /media/data; sed -i /data-disk/s/^/#/ /etc/fstab")
    assert "No disk is mounted at /media/data" in site.attempt(SPARE, f"{add} --yes").stderr
    site.run(FIRST, "sed -i s/^#// /etc/fstab; mount /media/data")
    unasked = site.attempt(SPARE, add)
    assert "blog goes on from its files on shed" in unasked.stdout
    assert "notes goes on from its replica" in unasked.stdout
    assert "The data of wiki is then of different moments" in unasked.stdout
    assert "there is no terminal to ask" in unasked.stderr
    assert site.run(FIRST, "ls /home; edgek host list") == "pi\nThis host has no grants.\n"

    site.run(FIRST, "edgek create configmap its-own")
    assert "--discard" in site.attempt(SPARE, f"{add} --yes").stdout
    site.run(SPARE, f"{add} --yes --discard")
    assert site.run(FIRST, f"cat {BLOG}/data/unreplicated") == "last\n"
    assert site.in_wiki("cat /cache/state") == "warm\n"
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
    site.settle("blog", "notes", "wiki")


def test_the_old_name_after_a_failover_keeps_what_the_disk_has(site):
    name = site.nodes[FIRST]
    site.await_replicas()
    site.run(FIRST, f"echo last > {WIKI}/data/unreplicated")
    site.kill(FIRST)
    site.run(SPARE, f"edgek node failover {name} --yes")
    site.in_wiki("touch /data/since-the-failover /cache/too")
    add = site.renew(FIRST, name, keeps_data_disk=True)
    assert f"is kept as {WIKI}/data.before-edgek" in site.run(SPARE, f"{add} --yes")
    site.run(FIRST, f"cd {WIKI}; ls data/since-the-failover data.before-edgek/unreplicated")
    site.in_wiki("ls /cache/too")
    assert site.get(f"get node {name}")["metadata"]["labels"]["room"] == "cellar"
    assert [node for node, _ in site.pods("blog") + site.pods("notes")] == [name] * 2
    site.settle("blog", "notes", "wiki")


def test_the_replicas_go_to_the_host_that_replaces_the_spare(site):
    site.await_replicas()
    before = site.pods("blog")
    site.kill(SPARE, FIRST)
    site.run(FIRST, f"{site.renew(SPARE, 'loft', keeps_data_disk=False)} --yes")
    site.await_replicas()
    assert site.pods("blog") == before
    site.settle()


def test_without_a_replica_what_the_disk_lacks_comes_from_the_backup(site):
    """The folder of `blog` is empty, as one that somebody has made anew, but its point survives."""
    site.run(FIRST, "edgek delete replicapolicies --all; edgek delete volumereplicas -A --all")
    site.run(FIRST, f"echo saved | tee {NOTES}/data/saved {BLOG}/data/saved")
    site.run(FIRST, f"edgek protect --to {site.hosts.repository} --kit kit --yes")
    site.run(FIRST, f"touch {BLOG}/data/later {WIKI}/data/later; edgek project snapshot blog")
    site.kill(FIRST)
    add = site.renew(FIRST, site.nodes[FIRST], keeps_data_disk=True)
    site.run(FIRST, f"rm {BLOG}/data/*")
    said = site.run(SPARE, f"{add} --yes")
    assert "notes goes on from its backup" in said
    assert site.run(FIRST, f"cat {NOTES}/data/saved") == "saved\n"
    site.run(FIRST, f"cd {NOTES}; grep WORD=hello .env; edgek compose up -d --wait")
    assert site.in_wiki("ls /data/later; cat /cache/state") == "/data/later\nwarm\n"
    assert site.run(FIRST, f"ls {BLOG}/data") == "saved\nstarts\n"
    site.run(SPARE, re.search("run afterwards: (.*)", said)[1] + " --yes")
    assert site.run(FIRST, f"ls {BLOG}/data") == "later\nsaved\nstarts\n"
    site.settle("blog", "notes", "wiki")


def test_a_removed_host_that_boots_runs_nothing_on_its_data(site):
    starts = site.run(FIRST, f"cat {BLOG}/data/starts")
    site.kill(FIRST)
    site.run(SPARE, f"edgek node remove {site.nodes[FIRST]} --yes")
    assert site.get("voters list")["voters"] == [site.nodes[SPARE]]
    site.hosts.boot(FIRST)
    until(
        lambda: "join --discard" in site.attempt(FIRST, "edgek status").stdout, "advice", PATIENCE_S
    )
    assert site.run(FIRST, f"sleep 15; cat {BLOG}/data/starts") == starts
