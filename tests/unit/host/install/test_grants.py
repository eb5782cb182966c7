"""Root's side of grants, on a folder: the record, interruptions, quoting and refusals."""

import contextlib
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from edgek.api.grant import Grant
from edgek.cli.console import Terminal
from edgek.cli.grants import group
from edgek.client.failure import Failure
from edgek.config import Config
from edgek.host.facts import grant_file
from edgek.host.install.grants import access, ledger, refusals, text
from edgek.host.install.grants.base import GrantType, file_name
from edgek.host.install.grants.folder import refuse_home
from edgek.host.install.system import InstallError
from edgek.procedures.homes import as_root
from edgek.procedures.hosts import grants_lock
from edgek.util import atomic
from tests.support.paths import FIXTURES

FIXTURE = FIXTURES / "grants/v1.json"
ODD = "/srv/a b/\"c'%h$HOME\\n;ü-.x"


@pytest.fixture
def etc(tmp_path, monkeypatch):
    """The folder in which the type `rule` writes a file for each grant."""
    etc = tmp_path / "etc"
    etc.mkdir()

    def apply(grant, files):
        files.write(etc / "rules" / grant.name, grant.options["text"])
        if grant.options["text"] == "bad":
            raise InstallError("it does not start")

    monkeypatch.setattr(ledger, "FILE", tmp_path / "grants.json")
    monkeypatch.setattr(ledger, "TYPES", (*ledger.TYPES, GrantType(name="rule", apply=apply)))
    monkeypatch.setattr(ledger, "exclusive", contextlib.nullcontext)
    monkeypatch.setattr(grants_lock, "FILE", tmp_path / "lock")
    return etc


def rule(name, text="one"):
    return Grant(type="rule", name=name, options={"text": text})


def contents(folder):
    return {path.name: path.is_file() and path.read_text() for path in folder.rglob("*")}


def published():
    return [entry.grant for entry in ledger.recorded() if not entry.pending]


def test_the_first_format_opens_and_is_written_back(tmp_path):
    entries = grant_file.read(FIXTURE)
    assert entries[0].grant.options["lowestPort"] == "80"
    assert [entry.pending for entry in entries[:2]] == [False, True]
    assert all(ledger.type_of(entry.grant) for entry in entries)
    grant_file.write(tmp_path / "new", entries)
    assert grant_file.read(tmp_path / "new") == entries


def test_the_agent_reads_the_file_that_root_writes():
    assert Config(node_name="n").grants_file == ledger.FILE


@pytest.mark.parametrize(
    ("stored", "words"), [("{", "damaged"), ("[]", "damaged"), ('{"version": 2}', "newer edgek")]
)
def test_a_record_that_cannot_be_read_is_left_alone(etc, stored, words):
    ledger.FILE.write_text(stored)
    with pytest.raises(InstallError, match=words):
        ledger.give(rule("a"))
    said = []
    ledger.repair(said.append)
    assert words in said[0]
    assert (ledger.FILE.read_text(), contents(etc)) == (stored, {})


def test_a_shared_folder_goes_with_the_last_grant(etc):
    for name in "aab":
        ledger.give(rule(name))
    ledger.take_back("rule", "a")
    assert contents(etc) == {"rules": False, "b": "one"}
    ledger.take_back("rule", "b")
    assert not contents(etc)
    assert not ledger.FILE.exists()


def test_a_failure_leaves_the_grant_as_it_was(etc):
    ledger.give(rule("a"), {etc / "secret": "right"})
    before = contents(etc)
    for name, secret in (("a", "secret"), ("b", "other")):
        with pytest.raises(InstallError, match="does not start"):
            ledger.give(rule(name, "bad"), {etc / secret: "wrong"})
        assert (contents(etc), published()) == (before, [rule("a")])
    assert (etc / "secret").stat().st_mode & 0o777 == 0o600
    assert "right" not in ledger.FILE.read_text()


def test_a_file_of_somebody_else_is_neither_replaced_nor_removed(etc):
    (etc / "rules").mkdir()
    (etc / "rules/a").write_text("mine")
    with pytest.raises(InstallError, match="edgek did not make it"):
        ledger.give(rule("a"))
    assert (contents(etc), ledger.recorded()) == ({"rules": False, "a": "mine"}, [])


@pytest.mark.parametrize("last", range(7))
def test_after_an_interruption_no_half_grant_is_published_and_all_can_be_removed(
    etc, monkeypatch, last
):
    write, left = atomic.write, iter(range(last))

    def dying(*args, **options):
        if next(left, None) is None:
            raise KeyboardInterrupt
        write(*args, **options)

    with monkeypatch.context() as patch:
        patch.setattr(atomic, "write", dying)
        with pytest.raises(KeyboardInterrupt):  # noqa: PT012
            ledger.give(rule("a"))
            ledger.give(rule("a", "two"))
    for grant in published():
        assert contents(etc)["a"] == grant.options["text"]
    ledger.repair(print)
    assert bool(contents(etc)) == bool(published())
    ledger.take_back_all(print)
    assert (contents(etc), ledger.recorded()) == ({}, [])


def test_low_ports_only_widen_and_a_revocation_restores_the_hosts_value(etc, monkeypatch):
    sysctl = etc.with_name("sysctl")
    sysctl.write_text("900\n")
    monkeypatch.setattr(access, "SYSCTL", sysctl)
    monkeypatch.setattr(access, "_AT_BOOT", etc / "ports.conf")
    monkeypatch.setattr(group, "_of_settings", lambda: [Grant(type="privileged")])

    def edgek_host(words):
        return CliRunner().invoke(group.host, words, catch_exceptions=False).output

    for option, port in (("80", "80"), ("67", "67"), ("445", "67"), ("", "67")):
        edgek_host("host-network" + f" --lowest-port {option}" * bool(option))
        assert sysctl.read_text() == port
        assert contents(etc) == {"ports.conf": f"net.ipv4.ip_unprivileged_port_start = {port}\n"}
    rows = [line.split()[:2] for line in edgek_host("list").splitlines()[1:3]]
    assert rows == [["host-network", "granted"], ["privileged", "agent.toml"]]
    edgek_host("revoke host-network")
    assert (sysctl.read_text(), contents(etc)) == ("900", {})
    for type_, words in (("host-network", "has no grant"), ("privileged", "still grants")):
        with pytest.raises(Failure, match=words):
            edgek_host(f"revoke {type_}")


def test_odd_text_stays_text():
    assert text.unit_word(ODD) == '"/srv/a b/\\"c\'%%h$$HOME\\\\n;ü-.x"'
    assert text.unit_value(ODD) == ODD.replace("%", "%%")
    for quote, bad in ((text.unit_word, "a\nb"), (text.unit_value, "a\\"), (text.unit_value, "a ")):
        with pytest.raises(InstallError):
            quote(bad)
    assert file_name(rule("a/b")) != file_name(rule("a b"))
    assert file_name(rule(ODD)).replace("-", "").isalnum()


@pytest.mark.skipif(not shutil.which("systemd-escape"), reason="needs systemd-escape")
@pytest.mark.parametrize("path", [ODD, "/.a/.b", "/"])
def test_unit_names_are_systemds(path):
    command = ["systemd-escape", "--path", "--suffix=mount", path]
    assert text.unit_name(Path(path), "mount") == subprocess.check_output(command).decode().strip()


@pytest.mark.parametrize(
    "path",
    "/ /etc/ssh /var /var/lib/edgek/volumes /opt /home /tmp /usr/local /run /srv/../boot".split(),  # noqa: SIM905
)
def test_system_folders_are_refused_also_through_a_link(tmp_path, path):
    (tmp_path / "link").symlink_to(path)
    for named in (Path(path), tmp_path / "link"):
        with pytest.raises(InstallError, match="only your own data"):
            refusals.safe_folder(named)


def test_only_a_plain_folder_below_roots_home_can_be_granted():
    for path in map(Path, ("/root", "/root/.ssh", "/root/bin")):
        with pytest.raises(InstallError, match="Name a folder"):
            refuse_home(refusals.safe_folder(path))
    refuse_home(refusals.safe_folder(Path("/root/stacks")))


def test_a_moved_state_directory_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(refusals, "MANIFESTS", tmp_path)
    (tmp_path / "agent.toml").write_text('state_dir = "/mnt/big/edgek"')
    with pytest.raises(InstallError, match="files of edgek"):
        refusals.safe_folder(Path("/mnt/big"))
    for path in map(Path, ("/mnt/big/media", "/run/media/a/stick", "/var/www")):
        assert refusals.safe_folder(path) == Path(os.path.realpath(path))


def test_system_disks_include_what_lies_beneath_but_no_data_partition(tmp_path, monkeypatch):
    numbers = {
        "sda": "8:0", "sda/sda1": "8:1", "sda/sda2": "8:2", "sda/sda3": "8:3",
        "sdb": "8:16", "sdc": "8:32", "sdd": "8:48", "dm-0": "254:0",
    }  # fmt: skip

    def link(path, device):
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).symlink_to(tmp_path / "block" / device)

    for name, number in numbers.items():
        (tmp_path / "block" / name).mkdir(parents=True)
        for file in ("dev", "partition")[: 1 + ("/" in name)]:
            (tmp_path / "block" / name / file).write_text(f"{number}\n")
        link(f"dev/block/{number}", name)
    link("block/dm-0/slaves/sda2", "sda/sda2")
    for name in ("sdc", "sdd"):
        link(f"fs/btrfs/pool/devices/{name}", name)
    mounts = {"/": "254:0", "/boot/efi": "8:1", "/srv": "8:3", "/mnt/a\\040b": "8:16",
              "/var/lib/edgek": "0:40"}  # fmt: skip
    lines = [f"1 0 {number} / {at} rw - fs dev-{number} rw\n" for at, number in mounts.items()]
    monkeypatch.setattr(
        refusals.mountinfo, "entries", lambda: refusals.mountinfo.parse("".join(lines))
    )
    monkeypatch.setattr(refusals, "_number", {"dev-0:40": "8:32"}.get)
    for name in ("_SYS", "_PROC"):
        monkeypatch.setattr(refusals, name, tmp_path)
    assert refusals.system_disks() == {"254:0", "8:0", "8:1", "8:2", "8:32", "8:48", "0:40"}


def test_the_installer_loads_no_compiled_dependency():
    code = "import sys, edgek.cli.host.install; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert not {"orjson", "lmdb", "yaml", "cryptography"} & set(loaded)


@pytest.fixture
def other_command(etc, monkeypatch):
    """Another command has the lock until this is closed. The grant `rule a` is given."""
    ledger.give(rule("a"))
    monkeypatch.setattr(group, "_of_settings", list)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    with contextlib.ExitStack() as stack:
        stack.enter_context(grants_lock.held(Terminal()))
        yield stack


def test_a_command_waits_for_another_to_end(other_command, monkeypatch):
    meanwhile = []

    def end_the_other(seconds):
        meanwhile.append(published())
        other_command.close()

    monkeypatch.setattr(grants_lock.time, "sleep", end_the_other)
    done = CliRunner().invoke(group.host, ["revoke", "rule", "a"], catch_exceptions=False)
    assert "Waiting for another" in done.output
    assert (meanwhile, published()) == ([[rule("a")]], [])


def test_a_command_that_waits_too_long_changes_nothing(other_command, monkeypatch):
    monkeypatch.setattr(grants_lock, "WAIT_S", 0)
    with pytest.raises(Failure, match="still running"):
        CliRunner().invoke(group.host, ["revoke", "rule", "a"], catch_exceptions=False)
    assert "granted" in CliRunner().invoke(group.host, ["list"]).output
    other_command.close()
    CliRunner().invoke(group.host, ["revoke", "rule", "a"], catch_exceptions=False)
    assert published() == []


@pytest.mark.parametrize(("option", "code"), [("--help", 0), ("--no-such-option", 2)])
def test_help_and_usage_errors_do_not_wait(other_command, monkeypatch, option, code):
    monkeypatch.setattr(grants_lock, "WAIT_S", 0)
    for name in group.host.commands:
        done = CliRunner().invoke(group.host, [name, option], catch_exceptions=False)
        assert done.exit_code == code
        assert done.output.startswith(f"Usage: host {name} ")


def test_the_steps_for_a_projects_home_do_not_wait(other_command, monkeypatch):
    monkeypatch.setattr(grants_lock, "WAIT_S", 0)
    monkeypatch.setattr(as_root, "carry_out", lambda step, request: {"step": step})
    request = json.dumps({**dict.fromkeys(as_root.HomeRequest._fields), "files": {}})
    done = CliRunner().invoke(group.host, ["home", "survey"], request, catch_exceptions=False)
    assert json.loads(done.output) == {"step": "survey"}
