"""The end of a project, and then of edgek, on two installed hosts. It is one story."""

import json
import re
import shlex
import shutil

import pytest

from edgek.host.install import sample
from tests.installed.harness import environments
from tests.installed.harness.host import PATIENCE_S
from tests.support.polling import until

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not shutil.which("restic"), reason="needs restic"),
]

SERVICE = {"image": sample.IMAGE, "init": True, "entrypoint": ["sleep", "9999"]}
PROTECT = "sudo edgek protect --to /srv/backups --yes"


def say(host, line, code=0, keys=None):
    """Run a line as pi. With `keys`, it has a terminal on which they are typed."""
    if keys is not None:
        line = f"script -qec {shlex.quote(line)} /dev/null"
    done = host.attempt(f"runuser -l pi -c {shlex.quote(f'exec 2>&1; {line}')}", keys or "")
    print(f"pi@{host.name}$ {line}\n{done.stdout}")
    assert done.returncode == code
    return done.stdout


def up(host, name, mounts, volumes):
    project = {"services": {"app": {**SERVICE, "volumes": mounts}}, "volumes": volumes}
    text = shlex.quote(json.dumps(project))
    say(host, f"mkdir -p {name}/data; cd {name}; echo {text} > compose.yaml; edgek compose up -dy")


def inside(host, name, script):
    return say(host, f"edgek compose -p {name} exec -T app sh -c {shlex.quote(script)}")


def install(host):
    environments.install(host)
    host.run("usermod -aG edgek pi")


def trash(host):
    items = json.loads(host.run("edgek volume trash -o json"))["items"]
    return {(it["claim"], it["kind"]) for it in items if not (it["kept"] or it["orphaned"])}


@pytest.fixture(scope="module")
def hosts(boot):
    cellar, attic = boot("cellar"), boot("attic")
    for host in (cellar, attic):
        host.run("useradd -m pi; echo 'pi ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/pi")
        host.run("chmod 700 /home/pi")
        shutil.copy(shutil.which("restic"), host.path("/usr/bin/restic"))
        install(host)
    cellar.path("/root/image.tar").write_bytes(sample.archive())
    cellar.run("edgek image import image.tar")
    up(cellar, "blog", ["db:/db"], {"db": {}})
    up(cellar, "photos", ["./data:/data", "cache:/cache"], {"cache": {}})
    inside(cellar, "photos", "echo cat > /data/photo; echo warm > /cache/state")
    say(cellar, "edgek project snapshot photos")
    say(cellar, PROTECT)
    attic.run("edgek join -", cellar.run("edgek token create"))
    policy = {"apiVersion": "edgek.dev/v1", "kind": "ReplicaPolicy", "metadata": {"name": "all"}}
    cellar.run("edgek apply -f -", json.dumps({**policy, "spec": {}}))

    def copies():
        replicas = cellar.get("volumereplicas -n photos")["items"]
        return sum("copy" in each.get("status", {}) for each in replicas)

    until(lambda: copies() == 2, "the replicas", PATIENCE_S)
    return cellar, attic


def test_a_removed_project_leaves_its_folder_and_the_trash(hosts):
    cellar, _ = hosts
    assert "add --yes" in say(cellar, "edgek project remove photos", 1)
    said = say(cellar, "cd photos; edgek compose down", keys="")
    said = say(cellar, re.search("`(edgek help project)`", said)[1])
    assert "edgek project move" in said
    said = say(cellar, re.search("edgek project remove", said)[0] + " photos", keys="y\n\n")
    assert "namespace" not in said
    assert "expires in about 6 months" in said
    assert say(cellar, "mv photos old; cat old/data/photo") == "cat\n"
    copies = {(c, kind) for c in ("cache", "folder-data") for kind in ("snapshot", "replica")}
    until(lambda: trash(cellar) == {("cache", "volume"), *copies}, "the trash", PATIENCE_S)
    left = "edgek status; edgek project list; edgek host list; edgek get ns,pv,secrets -A"
    assert "photos" not in say(cellar, left)
    for command in re.findall(r"^  (edgek .+)", said, re.M):
        say(cellar, command)
    assert "state" in say(cellar, "edgek volume ls cache -n photos")
    say(cellar, "edgek project remove photos --yes")
    assert "there is no project" in say(cellar, "edgek project remove photos --yes", 1)


def test_a_host_with_a_copy_must_be_there(hosts):
    cellar, attic = hosts
    attic.run("edgek uninstall")
    dry_run = "edgek project remove blog --dry-run"
    until(
        lambda: "edgek node remove attic" in cellar.attempt(dry_run).stderr,
        "the refusal",
        PATIENCE_S,
    )
    say(cellar, "edgek node remove attic --yes")
    say(cellar, dry_run)
    cellar.run("edgek delete replicapolicy all; edgek delete volumereplicas --all -n blog")


def test_an_external_volume_outlasts_two_removals(hosts):
    cellar, _ = hosts
    up(cellar, "wiki", ["pages:/pages", "old:/old"], {"pages": {}, "old": {}})
    up(cellar, "wiki", ["pages:/pages"], {"pages": {"external": True}})
    assert "the external volume pages" in say(cellar, "edgek project remove wiki --yes")
    assert "edgek delete namespace wiki" in say(cellar, "edgek project remove wiki --yes", 1)
    assert [it["metadata"]["name"] for it in cellar.get("pvc -n wiki")["items"]] == ["pages"]
    say(cellar, "edgek delete namespace wiki")


def test_down_removes_images_after_an_earlier_down(hosts):
    cellar, _ = hosts
    said = say(cellar, "cd wiki; edgek compose --dry-run down --rmi all")
    assert sample.IMAGE in said


def test_a_source_and_a_loss_come_first_and_an_interruption_does_no_harm(hosts):
    cellar, _ = hosts
    remove = "edgek project remove wiki --yes"
    project = {"name": "wiki", "services": {"app": {**SERVICE, "volumes": ["text:/text"]}}}
    project["volumes"] = {"text": {}}
    cellar.run("cat > /etc/edgek/compose.yaml; edgek wait --settled", json.dumps(project))
    inside(cellar, "wiki", "echo one > /text/page")
    assert "would bring it back" in say(cellar, remove, 1)
    restore = say(cellar, "edgek project snapshot wiki").rpartition("run: ")[2].strip()
    inside(cellar, "wiki", "echo two > /text/page")
    say(cellar, f"{restore} --yes")
    cellar.attempt("rm /etc/edgek/compose.yaml; edgek wait --settled --timeout 5s")
    say(cellar, say(cellar, remove, 1).rpartition("run: ")[2])
    claim = "pvc text -n wiki"
    held = json.dumps({"metadata": {"finalizers": ["example.com/held"]}})
    cellar.run(f"edgek patch {claim} --type merge -p '{held}'")
    cellar.run(f"{remove} 2> log & until grep -qs removing log; do sleep 0.1; done; kill -9 $!")
    freed = json.dumps({"metadata": {"finalizers": None}})
    cellar.run(f"edgek patch {claim} --type merge -p '{freed}'")
    say(cellar, remove)
    until(
        lambda: {("text", "volume"), ("text", "snapshot")} <= trash(cellar), "the trash", PATIENCE_S
    )


def test_the_next_backup_has_no_ended_project(hosts):
    cellar, _ = hosts
    up(cellar, "notes", ["./data:/data"], {})
    say(cellar, "edgek delete namespace notes")  # This leaves a released volume.
    said = say(cellar, PROTECT)
    said += json.dumps(cellar.get("backupschedules")["items"][0]["status"])
    assert not re.search("photos|wiki|notes|folder-", said)


def test_uninstall_writes_the_volumes_out(hosts):
    cellar, _ = hosts
    uid = cellar.run("id -u edgek").strip()
    inside(cellar, "blog", f"cd /db; echo row > a; chown {uid}:33 a; ln a b; ln -s /home/pi c")
    for target in ("/var/lib/edgek/out", "/home", "/no/such"):
        refused = say(cellar, f"sudo edgek uninstall --purge --yes --volumes-to {target}", 1)
        assert "Nothing was removed" in refused
    say(cellar, "sudo edgek uninstall --purge", keys="\n\ny\n")
    shown = cellar.run("cd /srv/edgek-volumes/blog_db; cat a; stat -c '%u:%g %h' a c")
    assert shown == f"row\n{uid}:33 2\n0:0 1\n"
    assert cellar.run("stat -c '%U %a' /home/pi /srv/edgek-volumes") == "pi 700\nroot 700\n"
