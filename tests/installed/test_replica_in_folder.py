"""A project's replica lies in its folder's grant on the spare, and a failover only renames it.

The tests share their hosts, and each needs those before it.
"""

from __future__ import annotations

import json
import shlex

import pytest

from edgek.api.kinds.persistentvolume import NODE
from tests.installed.harness import environments
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until, until_equal

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

FOLDER = "/home/pi/blog"
DATA = f"{FOLDER}/site/data"
REPLICAS = f"{FOLDER}/.edgek-snapshots/replicas"
IMAGE = "localhost/edgek-hello:1"
COMPOSE = f"""\
x-edgek: {{replica: {{interval: 20s}}}}
services:
  app:
    image: {IMAGE}
    entrypoint: [sleep, 1d]
    stop_grace_period: 0s
    volumes: ["./site/data:/data", "cache:/cache"]
volumes:
  cache:
"""
OWNERS = f"cd {DATA}; find . -printf '%p %U:%G %m %n\\n' | sort"
# The dashboard's request, like an automatic failover, prepares nothing.
UNPREPARED = (
    "curl -fsS -X POST --unix-socket /run/edgek/edgek.sock http://h/apis/edgek.dev/v1/failovers"
)


def say(host: Host, line: str) -> str:
    done = host.attempt(f"runuser -l pi -c {shlex.quote(f'exec 2>&1; {line}')}")
    print(f"pi@{host.name}$ {line}\n{done.stdout}")
    assert done.returncode == 0
    return done.stdout


def in_app(host: Host, script: str) -> str:
    return host.attempt(f"edgek exec -n blog deploy/app -- sh -c {shlex.quote(script)}").stdout


def inode_in_replica(host: Host, name: str) -> str:
    """Return the inode of a file of the replica in the grant, or "" if that lacks it."""
    path = f"{REPLICAS}/.edgek/copies/replica-*/[0-9]*/data/{name}"
    return host.attempt(f"stat -c %i {path} | sort -u").stdout


def replicate(source: Host, spare: Host, name: str) -> str:
    """Write a file, and return its inode in the replica once a later pass has ended."""
    assert in_app(source, f"echo {name} > /data/{name}; echo written") == "written\n"
    until(lambda: inode_in_replica(spare, name), f"a pass with {name}", PATIENCE_S)
    before = times_of_copies(spare)
    until(lambda: before.isdisjoint(times_of_copies(spare)), "the next pass", PATIENCE_S)
    return inode_in_replica(spare, name)


def times_of_copies(host: Host) -> set[str]:
    statuses = (replica.get("status", {}) for replica in host.get("vr -n blog")["items"])
    return {status.get("copy", {}).get("time", "") for status in statuses}


def lose(host: Host, survivor: Host) -> None:
    name = host.run("hostname").strip()
    host.sync()
    host.cut_power()
    until_equal(lambda: survivor.members()[name], "dead", PATIENCE_S)


@pytest.fixture(scope="module")
def hosts(boot):
    cellar, attic = boot("cellar", ssh=True), boot("attic", ssh=True)
    for host in (cellar, attic):
        host.run("useradd -m pi; echo 'pi ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/pi")
        host.run("chmod 700 /home/pi")
    environments.install(cellar, "--sample")
    environments.install(attic, "--join -", cellar.run("edgek token create"))
    say(cellar, "mkdir -m 700 .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519")
    key = cellar.run("cat /home/pi/.ssh/id_ed25519.pub")
    say(attic, f"mkdir -m 700 .ssh; echo {shlex.quote(key.strip())} > .ssh/authorized_keys")
    known = f"{attic.address} {attic.run('cat /etc/ssh/ssh_host_ed25519_key.pub').strip()}"
    say(cellar, f"echo {shlex.quote(known)} > .ssh/known_hosts")
    say(cellar, f"mkdir -p {DATA}; echo {shlex.quote(COMPOSE)} > {FOLDER}/compose.yaml")
    cellar.run(f"cd {DATA}; mkdir -m 700 db; echo row > db/a; ln db/a db/b; chown -R 999:33 db")
    say(cellar, f"sudo edgek host folder {FOLDER} --keep-owners")
    say(cellar, f"cd {FOLDER}; sudo edgek compose up -d --wait")
    until(lambda: times_of_copies(attic) - {""}, "the first pass", PATIENCE_S)
    return cellar, attic


def test_protect_prepares_the_grant_over_ssh_and_the_replica_moves_into_it(hosts):
    cellar, attic = hosts
    renames = f"A failover of blog to attic only renames its replica to {DATA}."
    assert renames in say(cellar, "sudo edgek protect --replicas --dry-run")
    assert not attic.exists(FOLDER)

    assert renames in say(cellar, "sudo edgek protect --replicas --yes")

    replicate(cellar, attic, "first")
    assert attic.run(f"ls {FOLDER}") == "site\n"
    assert attic.run(f"stat -c '%U %a' {REPLICAS}") == "root 700\n"
    assert attic.run("ls /var/lib/edgek/volumes/.edgek/copies | wc -l") == "1\n"  # the cache's
    again = say(cellar, "sudo edgek protect --replicas --yes")
    assert renames in again
    assert "sudo edgek host folder" not in again


def test_no_pod_sees_the_replica(hosts):
    _, attic = hosts
    attic.run(f"ln -s .edgek-snapshots/replicas {FOLDER}/link")
    for name, part in (("whole", ""), ("dot", "."), ("part", "site"), ("link", "link")):
        mount = {"name": "v", "mountPath": "/v", "subPath": part}
        container = {"name": "c", "image": IMAGE, "command": ["sleep", "1d"]}
        spec = {
            "nodeName": "attic",
            "terminationGracePeriodSeconds": 0,
            "containers": [container | {"volumeMounts": [mount]}],
            "volumes": [{"name": "v", "hostPath": {"path": FOLDER}}],
        }
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
        attic.run("edgek apply -f -", json.dumps(pod))
    attic.run("edgek wait --for condition=Ready pod/whole pod/dot pod/part")
    for name in ("whole", "dot"):
        assert attic.run(f"edgek exec {name} -- ls /v") == "link\nsite\n"
        assert attic.run(f"edgek exec {name} -- ls -A /v/.edgek-snapshots") == ""
        assert attic.attempt(f"edgek exec {name} -- mv /v/.edgek-snapshots /v/mine").returncode
    until(lambda: "edgek's replicas" in str(attic.get("pod link")), "the refusal", PATIENCE_S)
    attic.run(f"edgek delete pod/whole pod/dot pod/part pod/link; rm {FOLDER}/link")


def test_a_failover_that_nobody_prepares_renames_the_last_copy(hosts):
    cellar, attic = hosts
    inode = replicate(cellar, attic, "second")
    owners = cellar.run(OWNERS)
    lose(cellar, attic)
    attic.cut_power_and_boot()
    until_equal(lambda: attic.attempt("edgek node failover cellar --dry-run").returncode, 0, 120)
    for command in (f"host revoke folder {FOLDER}", "uninstall --yes"):
        assert "may be the last copy" in attic.attempt(f"edgek {command}").stderr

    attic.run(f"{UNPREPARED}/cellar")

    until_equal(lambda: in_app(attic, "cat /data/second /data/db/a"), "second\nrow\n", PATIENCE_S)
    assert attic.run(f"stat -c %i {DATA}/second") == inode
    until_equal(lambda: attic.run(OWNERS), owners, PATIENCE_S)  # The spare links go.
    assert attic.run(f"find {REPLICAS} -type f") == ""
    say(attic, "sudo edgek project move blog attic --yes")
    assert attic.run(f"cat {FOLDER}/compose.yaml").strip() == COMPOSE.strip()


def test_a_failover_back_renames_the_stale_folder_into_the_trash(hosts):
    cellar, attic = hosts
    cellar.boot()
    until(lambda: "move --back" in cellar.attempt("edgek status").stdout, "its return", PATIENCE_S)
    stale = cellar.run(f"echo mine > {DATA}/letter; stat -c %i {DATA}/letter")
    assert "only renames" in say(cellar, "sudo edgek protect --replicas --yes")
    inode = replicate(attic, cellar, "third")
    lose(attic, cellar)

    said = say(cellar, "sudo edgek node failover attic --yes")

    assert "nothing is copied" in said
    assert "another restart" not in said
    assert in_app(cellar, "cat /data/third; ls /data/letter") == "third\n"
    assert cellar.run(f"stat -c %i {DATA}/third") == inode
    assert cellar.run(f"stat -c %i {REPLICAS}/.edgek/trash/*-replaced/letter") == stale
    (entry,) = (name for name in cellar.run("edgek volume trash").split() if "-replaced" in name)
    cellar.run(f"edgek volume adopt {entry} --as blog/old")
    assert "letter" in cellar.run("edgek volume ls blog/old")
    cellar.run("edgek delete pvc/old -n blog")


def test_other_files_stay_and_the_project_runs_on_its_replica(hosts):
    cellar, attic = hosts
    attic.boot()
    until_equal(lambda: cellar.members()["attic"], "alive", PATIENCE_S)
    inode = replicate(cellar, attic, "fourth")
    volumes = attic.get("pv")["items"]
    left = (v["metadata"] for v in volumes if v["metadata"]["name"].startswith("folder-"))
    (old,) = (meta["name"] for meta in left if meta["annotations"][NODE] == "attic")
    attic.run(f"edgek delete pv {old}")
    lose(cellar, attic)

    assert "holds other files" in say(attic, "sudo edgek node failover cellar --yes")

    assert in_app(attic, "cat /data/fourth; stat -c '%i' /data/fourth") == f"fourth\n{inode}"
    assert in_app(attic, "stat -c %u:%g /data/db/a; touch /data/new && echo ok") == "999:33\nok\n"
    assert attic.exists(f"{DATA}/third")
    assert not attic.exists(f"{DATA}/fourth")
