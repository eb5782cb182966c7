"""`edgek protect` to disks without owners and to SSH servers of several makes, all real."""

import json
import re
import shutil
import subprocess
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from edgek.host.install import sample
from edgek.procedures.kit import kits
from tests.e2e.conftest import hosts
from tests.support.storage import disks, sftp_servers

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not shutil.which("restic"), reason="needs restic"),
]

CLUSTER = "protect"
SERVICE = {
    "image": sample.IMAGE,
    "init": True,
    "entrypoint": ["sleep", "9999"],
    "volumes": ["notes:/notes"],
}
DRIVERS = {"exfat": "mount.exfat-fuse", "ntfs": "ntfs-3g"}
OF_A_PERSON = "uid=1000,gid=1000,umask=022"


@pytest.fixture
def folder():
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        Path(name).chmod(0o755)
        yield Path(name)


def start_blog(node):
    (file := node.projects_dir / "blog/compose.yaml").parent.mkdir()
    file.write_text(json.dumps({"services": {"app": SERVICE}, "volumes": {"notes": {}}}))
    node.edgek("compose", "-f", str(file), "up", "-d", "--wait")
    in_blog(node, "echo one > /notes/n")


def in_blog(node, script):
    return node.edgek("exec", "-n", "blog", "deployment/app", "--", "sh", "-c", script)


def edgek(node, *arguments, code=0, prefix=()):
    done = node.run(*prefix, "edgek", *arguments, "--yes", check=False, input="", timeout=400)
    print(f"$ edgek {' '.join(arguments)}\n{done.stdout}{done.stderr}")
    assert done.returncode == code
    return done.stdout + done.stderr


@contextmanager
def new_disk(kind, point, options):
    """Each has its own device, since another test's namespace can keep an old mount alive."""
    with tempfile.NamedTemporaryFile(dir=point.parent) as image:
        image.truncate(256 << 20)
        attach = ["losetup", "--find", "--show", image.name]
        device = subprocess.check_output(attach, text=True).strip()
    try:
        quick = ["--quick"] * (kind == "ntfs")
        subprocess.run([f"mkfs.{kind}", *quick, device], check=True, capture_output=True)
        with mounted([DRIVERS[kind], device], point, options):
            yield
    finally:
        subprocess.run(["losetup", "--detach", device], check=True)


@contextmanager
def mounted(command, point, options):
    point.mkdir(exist_ok=True)
    subprocess.run([*command, point, "-o", options], check=True, capture_output=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", point], check=True)


@pytest.mark.skipif(
    not all(map(shutil.which, ("bindfs", "mkfs.exfat", *DRIVERS.values())))
    or bool(disks.lacking()),
    reason="needs bindfs, exfatprogs, exfat-fuse, ntfs-3g and loop devices",
)
def test_a_disk_without_owners_takes_backups_or_the_cause_and_its_remedy_are_named(folder):
    """A light host sees only the mounts that were there at its start."""

    def protect(node, disk, code=0):
        to = f"--to={folder}/{disk}/backups"
        return edgek(node, "protect", to, f"--kit={folder}/kit-{disk}.txt", code=code)

    (folder / "server").mkdir()
    share = ["bindfs", folder / "server"]  # As an SMB mount does, it ignores a new owner.
    as_smb = "force-user=1000,perms=0755,chown-ignore,chgrp-ignore,chmod-ignore"
    remedies = {}
    with ExitStack() as stack:
        for kind in DRIVERS:
            stack.enter_context(new_disk(kind, folder / kind, OF_A_PERSON))
        stack.enter_context(mounted(share, folder / "smb", as_smb))
        stack.enter_context(mounted(share, folder / "locked", "ro"))
        (node,) = stack.enter_context(hosts(1, CLUSTER))
        assert "does not let root give it another owner" in protect(node, "smb", code=1)
        assert "is mounted read-only" in protect(node, "locked", code=1)
        for kind in DRIVERS:
            remedies[kind] = re.search(r"set (\S+) among", protect(node, kind, code=1))[1]
        assert not list(folder.glob("kit*"))
    with ExitStack() as stack:
        for kind in DRIVERS:
            stack.enter_context(new_disk(kind, folder / kind, f"uid=1000,{remedies[kind]}"))
        (node,) = stack.enter_context(hosts(1, CLUSTER))
        start_blog(node)
        for kind in DRIVERS:
            assert "was read back" in protect(node, kind)
        edgek(node, "protect", f"--to={folder}/ntfs/backups", f"--kit={folder}/exfat")
        shutil.copytree(folder / "exfat/backups", folder / "copy")
    # The new host has the disk as it was mounted at first, and so may only read it.
    with new_disk("exfat", folder / "exfat", OF_A_PERSON), hosts(1, CLUSTER) as (node,):
        subprocess.run(["cp", "-r", folder / "copy", folder / "exfat/backups"], check=True)
        assert remedies["exfat"] in edgek(node, "restore", f"--kit={folder}/kit-exfat.txt")
        assert in_blog(node, "cat /notes/n") == "one\n"


@pytest.mark.skipif(bool(sftp_servers.lacking()), reason=sftp_servers.lacking())
def test_each_ssh_server_takes_backups_or_says_what_it_lacks(folder):
    def protect(user, server, path, *flags, code=0):
        to = f"--to=sftp://{user}@127.0.0.1:{sftp_servers.PORTS[server]}/{path}"
        prefix = sftp_servers.as_person(folder)
        return edgek(node, "protect", to, f"--kit={folder}", *flags, code=code, prefix=prefix)

    def lines(user):
        return (folder / "home" / user / ".ssh/authorized_keys").read_text().count("edgek-backup")

    with hosts(1, CLUSTER) as (node,), sftp_servers.running(node.netns, folder):
        start_blog(node)
        refusal = protect("nas", "openssh", "/volume1/backups", code=1)
        assert not list(folder.glob("edgek-kit*"))
        assert "may not create" in refusal
        assert "was read back" in protect("nas", "openssh", "backups")
        assert kits.read(folder / "edgek-kit-offsite.txt").repository.endswith("2200/backups")
        assert lines("nas") == 1
        assert "offers no SFTP" in protect("nas", "no-sftp", "more", code=1)
        assert "was read back" in protect("box", "chroot", "backups")
        assert lines("box") == 1
        assert "was read back" in protect("nas", "dropbear", "more")

        # The line of an earlier release, which Dropbear cannot run, is replaced.
        keys = folder / "home/nas/.ssh/authorized_keys"
        working = keys.read_text()
        keys.write_text(re.sub('no-port-f.*"', 'restrict,command="internal-sftp"', working))
        assert "was read back" in protect("nas", "dropbear", "more")
        assert keys.read_text().split() == working.split()

        # The key gives no shell.
        identity = folder / "identity"
        identity.touch(0o600)
        identity.write_text(kits.read(folder / "edgek-kit-offsite-3.txt").secret["identity"] + "\n")
        ssh = ["ssh", "-p2201", f"-i{identity}", "-oIdentitiesOnly=yes", "nas@127.0.0.1"]
        assert not node.run(*sftp_servers.as_person(folder), *ssh, "echo shell", input="").stdout

        # Making a repository takes half a minute there. The first check would take several.
        assert "the agents go on" in protect("nas", "distant", "far", "--timeout=1s", code=1)
        assert kits.read(folder / "edgek-kit-offsite-4.txt").repository.endswith("2204/far")
