"""`install` and `doctor` name the kinds of hosts on which edgek cannot work, and the setting."""

import os
import shlex
import subprocess
import sys

import pytest

from edgek.procedures.doctor import platform
from tests.support import privileges

needs_root = pytest.mark.skipif(bool(privileges.lacking()), reason="needs root and namespaces")
WHOLE = "0 0 4294967295"
NOBLE = {"proc/sys/kernel/apparmor_restrict_unprivileged_userns": "1"}
JAMMY = {"etc/os-release": 'NAME="Ubuntu"\nVERSION_ID="22.04"\nID=ubuntu\n'}


@pytest.fixture
def host(tmp_path, monkeypatch):
    monkeypatch.setattr(platform, "_nesting_error", lambda: "")
    monkeypatch.setattr(platform.shutil, "which", lambda _name: None)

    def read(files=(), ids=WHOLE, subordinate=""):
        given = {f"proc/self/{kind}_map": ids for kind in ("uid", "gid")}
        given |= {"etc/subuid": subordinate, "etc/subgid": subordinate, **dict(files)}
        for name, text in given.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(text)
        return platform.read("edgek", None, tmp_path)

    return read


def said(found, podman=""):
    return "\n".join(map(str, platform.check(found, podman)))


@pytest.mark.parametrize(
    "given",
    [
        {},
        {"files": {"etc/os-release": 'ID=ubuntu\nVERSION_ID="24.04"'}},
        {"files": {"etc/os-release": "ID=debian"}},  # Testing has no number.
        {"files": NOBLE | {"etc/apparmor.d/podman": "profile podman /usr/bin/podman { userns, }"}},
    ],
)
def test_an_ordinary_host_has_no_finding_and_no_note(host, given):
    found = host(**given)
    assert (said(found), list(platform.notes(found))) == ("", [])


@pytest.mark.parametrize(
    ("given", "words"),
    [
        ({"ids": "0 100000 65536"}, "lxc.idmap: u 0 100000 196608"),
        ({"ids": "0 100000 65536", "subordinate": "pi:100000:65536"}, "idmap.size=262144"),
        ({"ids": "0 100000 120000\n120000 400000 99999"}, "the ids 100000 to 165535"),
        ({"files": JAMMY}, "The Podman of Ubuntu 22.04 is too old"),
        ({"files": NOBLE}, "apparmor_restrict_unprivileged_userns=0"),
    ],
)
def test_a_limit_is_named_with_its_setting(host, given, words):
    assert words in said(host(**given))


def test_an_old_distribution_is_judged_by_the_podman_that_it_has(host):
    assert "Podman 3.4.4 is too old" in said(host(JAMMY), "3.4.4")
    assert not said(host(JAMMY), "4.6.2")


def test_a_container_with_enough_ids_only_has_notes(host):
    found = host({"dev/fuse": ""}, ids="0 100000 65536", subordinate="edgek:10000:50000")
    notes = " ".join(platform.notes(found))
    assert not said(found)
    assert ("id-mapped" in notes, "/dev/net/tun" in notes, "/dev/fuse" in notes) == (1, 1, 0)


def test_the_remedy_for_proxmox_goes_before_a_snapshots_section(host, tmp_path):
    (finding,) = platform.check(host(ids="0 100000 65536"), "")
    (tmp_path / "ID.conf").write_text("arch: amd64\n[snapshot]\n")
    subprocess.run(finding.fix[1].replace("/etc/pve/lxc", str(tmp_path)), shell=True, check=True)
    assert (tmp_path / "ID.conf").read_text().splitlines()[:3] == [
        "lxc.idmap: u 0 100000 196608",
        "lxc.idmap: g 0 100000 196608",
        "arch: amd64",
    ]


def test_an_enforcing_selinux_is_a_note_and_each_folder_without_the_type_a_finding(
    host, monkeypatch
):
    assert "container_file_t" in str(*platform.notes(host({"sys/fs/selinux/enforce": "1"})))
    labels = {
        "/srv/a": "container_file_t:s0",
        "/srv/my b.c": "user_home_t:s0",
        "/srv/private": "container_file_t:s0:c1,c2",
    }
    monkeypatch.setattr(os, "getxattr", lambda path, _: f"u:object_r:{labels[path]}\0".encode())
    monkeypatch.setattr(platform, "is_enforcing", lambda: True)
    first, second = platform.check_labels(labels)
    assert shlex.split(first.fix[0])[-1] == r"/srv/my b\.c(/.*)?"
    assert "/srv/private" in second.message


def in_container(size, script):
    """Run a script as root of a user namespace with that many ids, which begin at root's own."""
    argv = [
        "unshare",
        "--user",
        "sh",
        "-c",
        f"echo; read _; exec unshare -m sh -c {shlex.quote(script)}",
    ]
    pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
    with subprocess.Popen(argv, text=True, stderr=subprocess.STDOUT, **pipes) as child:
        child.stdout.readline()
        for name in ("uid_map", "gid_map"):
            with open(f"/proc/{child.pid}/{name}", "w") as file:
                file.write(f"0 0 {size}")
        return child.communicate("\n")[0]


@needs_root
@pytest.mark.long
def test_install_refuses_a_real_namespace_until_it_has_the_ids_that_the_remedy_gives():
    # Nothing can be installed here, whatever the command does.
    program = """from edgek.cli.host import install
install.host.install = lambda *_, **__: exit("went on")
install.volatile.find = lambda _: ""  # /var/lib is a tmpfs.
install.install([])"""
    install = f"{sys.executable} -c {shlex.quote(program)} < /dev/null"
    install = f"mount -t tmpfs none /var/lib && {install}"
    refused = in_container(65536, install)
    assert "Nothing was changed" in refused
    size = int(refused.partition("idmap.size=")[2].split()[0])
    accepted = in_container(size, install)
    assert ("went on" in accepted, "id-mapped mounts" in accepted) == (True, True), accepted


@needs_root
@pytest.mark.long
def test_a_real_namespace_with_a_covered_proc_has_no_nesting_and_none_has_id_mapped_mounts(
    tmp_path,
):
    probe = "from edgek.procedures.doctor import platform; "
    probe += "print(platform.read('edgek', None).nesting_error)"
    probe = f"{sys.executable} -c {shlex.quote(probe)}"
    assert in_container(1 << 20, probe) == "\n"
    assert "mount" in in_container(1 << 20, f"mount -t tmpfs none /proc/sys && {probe}")
    # A directory with mounts below it, such as other tests make, gives another error.
    mapping = f"""import os; from edgek.host.install.grants import idmap
with idmap.private_clone(os.open("{tmp_path}", os.O_PATH), ([(0, 1, 1)], [(0, 1, 1)])): pass"""
    assert "PermissionError" in in_container(1 << 20, f"{sys.executable} -c {shlex.quote(mapping)}")
