"""`edgek protect` and `edgek restore --kit` with real grants, sudo and sshd. They run in order."""

from __future__ import annotations

import json
import re
import shlex
import shutil

import pytest

from edgek.host.install import sample
from edgek.host.install.system import VENV
from tests.installed.harness import environments
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not shutil.which("restic"), reason="needs restic"),
]

FOLDER = "/home/pi/apps/blog"
KIT = "/home/pi/edgek-kit-offsite.txt"
FILES = "find . -type f ! -name video -printf '%p %U:%G %m ' -exec md5sum {} ';'"
CONTENT = f"cd {FOLDER}/data; {FILES} | sort"
UPLOAD = f"{FOLDER}/data/in/video"
APPENDING = f"while :; do echo frame; sleep 0.01; done >> {UPLOAD}"
# The files in this folder are what a file server and a copied system leave in a project.
UNUSUAL = f"""set -e; cd {FOLDER}/data/in; echo scan > scan; mknod null c 1 3
python3 -c "import os; os.setxattr('scan', 'security.NTACL', bytes(200))"
touch video; chown pi: video"""
SERVICE = {
    "image": sample.IMAGE,
    "init": True,
    "entrypoint": ["sleep", "9999"],
    "environment": {"TITLE": "${TITLE}"},
    "volumes": ["./data:/data", "cache:/cache"],
}


def as_pi(line: str) -> str:
    return f"runuser -l pi -c {shlex.quote(f'exec 2>&1; {line}')}"


def say(host: Host, line: str, code: int = 0) -> str:
    done = host.attempt(as_pi(line))
    print(f"pi@{host.name}$ {line}\n{done.stdout}")
    assert done.returncode == code
    return done.stdout


def install(host: Host) -> None:
    environments.install(host)
    host.run("usermod -aG edgek pi")


@pytest.fixture(scope="module")
def hosts(boot):
    """The project runs on cellar, pinned to it. attic is a member, and has sshd."""
    cellar, attic = boot("cellar", ssh=True), boot("attic", ssh=True)
    for host in (cellar, attic):
        host.run("useradd -m pi; echo 'pi ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/pi")
        host.run("chmod 700 /home/pi; rm -f /usr/bin/restic")
        install(host)
    shutil.copy(shutil.which("restic"), cellar.path("/usr/bin/restic"))
    attic.run("edgek join -", cellar.run("edgek token create"))
    cellar.run(as_pi("mkdir -m 700 .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519"))
    key = cellar.run("cat /home/pi/.ssh/id_ed25519.pub")
    attic.run(as_pi("mkdir -m 700 .ssh; cat > .ssh/authorized_keys"), key)
    cellar.path("/root/image.tar").write_bytes(sample.archive())
    cellar.run("edgek image import image.tar")
    project = {"services": {"app": SERVICE}, "volumes": {"cache": {}}}
    project["x-edgek"] = {"nodeName": "cellar"}
    files = f"mkdir -p {FOLDER}/data/in; cd {FOLDER}; cat > compose.yaml; echo TITLE=one > .env"
    cellar.run(as_pi(files), json.dumps(project))
    cellar.run(f"cd {FOLDER}/data; echo first > post; chown 33:33 post; chmod 600 post")
    say(cellar, f"sudo edgek host folder {FOLDER} --keep-owners")
    say(cellar, f"cd {FOLDER}; edgek compose up -d --wait")
    say(cellar, f"cd {FOLDER}; edgek compose exec -T app sh -c 'echo warm > /cache/state'")
    cellar.run(UNUSUAL)
    return cellar, attic


def test_what_is_missing_is_named_before_anything_changes(hosts):
    cellar, attic = hosts
    assert "Nothing is backed up" in say(cellar, "edgek protect")
    cellar.run("mkdir /mnt/usb")
    command = "edgek protect --to /mnt/usb/edgek --replicas --yes"
    assert "on attic, run: sudo apt-get install restic" in say(cellar, command, 1)
    shutil.copy(shutil.which("restic"), attic.path("/usr/bin/restic"))
    assert f"--to sftp:pi@{cellar.address}:/mnt/usb/edgek" in say(cellar, command, 1)
    assert not cellar.exists(KIT)
    assert not cellar.exists("/mnt/usb/edgek")
    assert not cellar.get("backupschedules,replicapolicies")["items"]


def test_one_command_protects_the_site_and_can_be_repeated(hosts):
    cellar, attic = hosts
    attic.run("install -d -o pi /srv/backups")  # as the refusal above advises
    command = f"edgek protect --to sftp:pi@{attic.address}:/srv/backups --replicas --yes"
    cellar.run(f"systemd-run --unit=upload --uid=pi sh -c {shlex.quote(APPENDING)}")
    said = say(cellar, f"sudo {command}")
    assert "saved as read: ./in/video" in said
    assert "device node (./in/null), security.NTACL (./in/scan)" in said
    assert "restored and compared" in say(cellar, "edgek why backupschedule/offsite")
    assert attic.run("ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub").split()[1] in said
    assert "a failover ends that wait" in said
    assert "Not protected" not in said
    assert cellar.run(f"stat -c '%U %a' {KIT}") == "pi 600\n"
    kit, made = cellar.run(f"cat {KIT}"), cellar.uids("backupschedules,volumereplicas,secrets")
    report = json.loads(cellar.run(as_pi(f"{command} -o json 2>/dev/null")))
    (project,) = report["projects"]
    assert [bool(p["lastBackup"] and p["lastReplica"]) for p in project["places"]] == [True] * 2
    assert cellar.run(f"cat {KIT}") == kit
    assert cellar.uids("backupschedules,volumereplicas,secrets") == made
    assert attic.run("grep -c edgek-backup /home/pi/.ssh/authorized_keys") == "1\n"
    password = kit.partition("\nRESTIC_PASSWORD: ")[2].split()[0]
    assert password not in said + cellar.run("journalctl") + attic.run("journalctl")


def test_a_bare_host_of_another_name_starts_again(hosts):
    cellar, attic = hosts
    before = cellar.run(CONTENT)
    cellar.run("systemctl stop upload")
    uploaded = cellar.run(f"cat {UPLOAD}")
    attic.run(as_pi("cat > kit.txt"), cellar.run(f"cat {KIT}"))
    cellar.attempt("systemctl poweroff")
    attic.run("edgek uninstall --purge --yes")
    attic.run("rm -r /home/pi/apps")  # `protect` has made the project's folder for its replicas.
    environments.unpack(attic)
    too_early = say(attic, f"sudo {VENV}/bin/edgek restore --kit kit.txt", 1)
    assert f"sudo {VENV}/bin/edgek install" in too_early
    install(attic)
    assert "add --yes" in say(attic, "sudo edgek restore --kit kit.txt", 1)
    assert not attic.exists(FOLDER)
    said = say(attic, "sudo edgek restore --kit kit.txt --yes")
    assert "device node (./in/null), security.NTACL (./in/scan)" in said
    assert (restored := attic.run(f"cat {UPLOAD}"))
    assert uploaded.startswith(restored)
    assert attic.run(CONTENT) == before
    in_project = f"cd {FOLDER}; edgek compose"
    assert say(attic, f"{in_project} exec -T app cat /cache/state") == "warm\n"
    say(attic, f"cd {FOLDER}; sed -i s/one/two/ .env; sed -i s/cellar/attic/ compose.yaml")
    say(attic, f"{in_project} up -d --wait")
    assert say(attic, f"{in_project} exec -T app sh -c 'echo $TITLE'") == "two\n"
    attic.settle()
    assert len({p["cluster"] for p in points(attic)}) == 2


def points(host: Host) -> list[dict]:
    return json.loads(host.run("edgek backup list -o json"))["items"]


def test_a_folder_that_survives_the_system_is_kept_with_its_edited_files(hosts):
    _, attic = hosts
    attic.run(f"sleep 1; echo later > {FOLDER}/data/newer; sed -i s/two/three/ {FOLDER}/.env")
    before = attic.run(CONTENT)
    attic.run("edgek uninstall --purge --yes; useradd other")
    install(attic)
    restore = "sudo edgek restore --kit kit.txt --repository /srv/backups --yes"
    assert f"{FOLDER}/data has survived" in say(attic, restore)
    assert not attic.get("pods -n blog")["items"]
    say(attic, f"cd {FOLDER}; edgek compose up -d --wait")
    assert attic.run(CONTENT) == before
    script = "cat /data/newer; echo TITLE=$TITLE"
    said = say(attic, f"cd {FOLDER}; edgek compose exec -T app sh -c '{script}'")
    assert {"later", "TITLE=three"} <= {*said.split()}
    until(lambda: len({p["cluster"] for p in points(attic)}) == 3, "the next backup", PATIENCE_S)
    say(attic, "edgek protect --to /srv/backups --kit new.txt --yes")


def test_the_printed_steps_share_a_local_repository_with_a_second_host(boot):
    shed, porch = boot("shed", ssh=True), boot("porch", ssh=True)
    for host in (shed, porch):
        host.run("useradd -m pi; echo 'pi ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/pi")
        shutil.copy(shutil.which("restic"), host.path("/usr/bin/restic"))
        install(host)
    shed.run(as_pi("mkdir -m 700 .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519"))
    shed.run(as_pi("cp .ssh/id_ed25519.pub .ssh/authorized_keys"))
    say(shed, "sudo edgek protect --to /mnt/backups --yes")
    (earlier,) = points(shed)

    joined = porch.run("edgek join -", shed.run("edgek token create"))
    assert "porch cannot use the repository /mnt/backups" in joined
    (asking,) = re.findall(r"run: (sudo edgek protect .*)", joined)
    refusal = say(porch, asking, 1)
    assert "if the disk is on shed" in refusal
    for command in re.findall(r"^    (sudo .*)", refusal, re.MULTILINE):
        say(shed, command)
    (option,) = re.findall(r"repeat this command with: (.*)", refusal)
    say(shed, f"sudo edgek protect {option} --yes")

    assert earlier["id"] in {point["id"] for point in points(porch)}
    assert len(points(porch)) == 2
    assert len(shed.get("backupschedules")["items"]) == 1
