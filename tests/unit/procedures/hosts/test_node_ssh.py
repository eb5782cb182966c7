"""`edgek node add` and `upgrade`, with scripts in place of ssh, sudo and each host's edgek."""

import json
import os
import subprocess
import sys

import click
import pytest

from edgek import __version__
from edgek.api.grant import Grant
from edgek.api.levels import PREVIOUS_RELEASE
from edgek.cli.console import Terminal
from edgek.cli.root import run
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.cluster.store.layout import node_id
from edgek.host.facts import grant_file
from edgek.host.install import record
from edgek.procedures.hosts import builds, node_add, node_upgrade, ssh

OLD, TOO_OLD, TOKEN = PREVIOUS_RELEASE, "2026.12.2", "edgek1_secret"
# A host is a folder. Every script runs in it.
PROGRAMS = {
    "ssh": """printf '%s\\n' "$*" >> "$SITE/argv"
        while [ "$1" != -- ]; do [ "$1" != -O ] || exit 0; shift; done
        cd "$SITE/hosts/${2#*@}" 2>/dev/null || exit 255
        echo 'Welcome {home}'
        if [ -e lossy ]; then head -c 50 | sh -c "$3"; else sh -c "$3"; fi""",
    "sudo": """case $1 in
          -kn) shift; [ ! -e password ] || { echo a password is required >&2; exit 1; } ;;
          -kSp) shift 2; read -r given; [ "$given" = "$(cat password)" ] || exit 1 ;;
        esac
        touch used-sudo; exec "$@" """,
    "id": "cat uid 2>/dev/null || echo 1000",
    "uname": 'if [ "$1" = -s ]; then echo Linux; else cat machine 2>/dev/null || echo x86_64; fi',
    "mktemp": "mkdir copy && echo copy",
    "edgek": """[ -e version ] || exit 127
        case $1 in
          --version) echo "edgek $(cat version)" ;;
          init) [ -e stopped ] || sed "s/VERSION/$(cat version)/" init ;;
          doctor) cat doctor ;;
          join) cat > token; printf '%s\\n' "$@" > join; [ ! -e refuses ] ;;
        esac""",
}


class SshHosts:
    def __init__(self, folder):
        self.folder, self.members, self.asked, self.causes = folder, [], [], list

    def host(self, name, version="", member=None, **files):
        (folder := self.folder / "hosts" / name).mkdir(parents=True)
        init = {"cluster": "lone" if member is None else "ours", "members": 1, "node": name}
        init |= {"nodeID": node_id(name.encode().hex()), "version": "VERSION"} | files.pop(
            "init", {}
        )
        files |= {"init": json.dumps(init, indent=2)} | ({"version": version} if version else {})
        for file, text in files.items():
            (folder / file).write_text(text)
        (folder / "identity").write_text(json.dumps({"node_key": name.encode().hex()}))
        if member is not None:
            row = {
                "name": name,
                "nodeID": node_id(name.encode().hex()),
                "address": name,
                "state": "alive",
            }
            self.members.append((folder, row | {"witness": False} | member))
        return folder

    def build(self, version=__version__, arch="amd64", folder="share"):
        (file := self.folder / folder / f"edgek-{version}-{arch}").parent.mkdir(
            0o755, exist_ok=True
        )
        file.write_text(
            f"#!/bin/sh\nversion={version}\narch={arch}\n[ ! -e breaks ] || exit 1\n"
            "rm -f stopped\n"
            'printf $version > version; echo "${PWD##*/} $arch $*" >> "$SITE/installs"\n'
        )
        file.chmod(0o755)
        return file

    def lines(self, name):
        return file.read_text().splitlines() if (file := self.folder / name).exists() else []

    def answer(self, *argv):
        self.asked.append(" ".join(argv[:2]))
        rows = [row | {"version": (at / "version").read_text()} for at, row in self.members]
        for (at, _), row in zip(self.members, rows, strict=True):
            if (at / "stopped").exists():
                row["state"] = (at / "stopped").read_text()
            if row["state"] == "unheard":
                row.update(version="", address="", featureLevel=3)
        said = {"cluster": "ours", "me": "first", "members": rows, "token": TOKEN, "id": "7"}
        said |= {"unsettled": [], "causes": self.causes()}
        return subprocess.CompletedProcess(argv, 0, json.dumps(said).encode())


@pytest.fixture
def site(tmp_path, monkeypatch):
    (tmp_path / "bin").mkdir()
    for name, text in PROGRAMS.items():
        (tmp_path / "bin" / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / "bin" / name).chmod(0o755)
    site = SshHosts(tmp_path)
    monkeypatch.chdir(site.host("first", OLD, {}))
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    monkeypatch.setenv("SITE", str(tmp_path))
    monkeypatch.delenv("SUDO_UID", raising=False)
    for module in (ssh, node_add):
        monkeypatch.setattr(module, "EDGEK", "edgek")
    monkeypatch.setattr(ssh, "IDENTITY", "identity")
    monkeypatch.setattr(builds, "VENV", tmp_path)
    monkeypatch.setattr(record, "FILE", tmp_path / "record.json")
    monkeypatch.setattr(cluster, "get", lambda *_: {"members": []})
    monkeypatch.setattr(ssh.ClusterQueries, "run", lambda _, *argv: site.answer(*argv))
    monkeypatch.setattr(node_upgrade, "POLL_S", 0.001)
    monkeypatch.setattr(node_upgrade, "BEGIN_S", 0.001)
    site.build()
    return site


@pytest.fixture
def node(capfd):
    def node(*argv, code=0):
        assert run(["node", *map(str, argv)]) == code
        return "".join(capfd.readouterr())

    return node


def cause(name, state="Unsettled"):
    return {
        "kind": "Deployment",
        "namespace": "default",
        "name": name,
        "state": state,
        "reason": "",
    }


def test_add_installs_the_hosts_architecture_and_joins(site, node):
    attic = site.host("attic", machine="aarch64")
    assert "`scripts/build arm64`" in node("add", "pi@attic", code=1)
    assert "token create" not in site.asked
    site.build(arch="arm64")
    assert node("add", "pi@attic").endswith("node attic is ready\n")
    assert site.lines("installs") == ["attic arm64 install --packages"]
    assert (attic / "token").read_text() == TOKEN
    assert TOKEN not in str(site.lines("argv"))
    assert site.asked[-1] == "wait --for=condition=Ready"
    assert not (attic / "copy").exists()
    assert "-O exit" in site.lines("argv")[-1]


def test_the_other_architecture_is_found_beside_the_running_file(site, node, monkeypatch):
    site.host("attic", machine="aarch64")
    beside = site.build(arch="arm64", folder="downloads")
    monkeypatch.setitem(sys._xoptions, "edgek_file", str(beside.with_name("edgek")))
    assert str(beside) in node("add", "attic")


@pytest.mark.parametrize(("verb", "member"), [("add", None), ("upgrade", {})])
def test_a_build_in_the_current_folder_is_taken_only_if_it_is_named(site, node, verb, member):
    site.host("attic", OLD, member, machine="aarch64")
    for arch in ("amd64", "arm64"):
        site.build(arch=arch, folder="hosts/first")
    assert "--file" in node(verb, "attic", code=1)
    assert site.lines("installs") == []
    node(verb, "attic", "--file", ".")
    assert site.lines("installs")[0].startswith("attic arm64")


@pytest.mark.parametrize("is_running", [True, False])
@pytest.mark.parametrize("way", ["file", "folder", "above", "owner", "link", "grant"])
def test_a_neighbour_that_others_can_write_must_be_named(site, node, monkeypatch, way, is_running):
    site.host("attic", machine="aarch64")
    named, file = site.build(folder="downloads"), site.build(arch="arm64", folder="downloads")
    if way == "owner":
        if os.geteuid() != 0:
            pytest.skip("giving a file away needs root")
        file.parent.chmod(0o1777)
        os.chown(file, 4321, 4321)
    elif way == "link":
        file.symlink_to(file.rename(site.folder / "elsewhere"))
    elif way == "grant":
        grant = Grant(type="folder", name=str(file.parent), options={})
        grant_file.write(site.folder / "grants.json", [grant_file.GrantEntry(grant)])
    else:
        {"file": file, "folder": file.parent, "above": site.folder}[way].chmod(0o777)
    monkeypatch.setitem(sys._xoptions, "edgek_file", str(named))
    said = node("add", "attic", *([] if is_running else ["--file", named]), code=1)
    assert site.lines("installs") == []
    site.build("2099.1.0", "arm64", "downloads")
    assert str(file) in node("add", "attic", *said.partition("use: ")[2].split())
    assert site.lines("installs") == ["attic arm64 install --packages"]


@pytest.mark.skipif(os.geteuid() != 0, reason="giving a file away needs root")
def test_another_users_build_in_a_public_folder_is_refused(site, node):
    site.host("attic")
    own = site.build(folder="public")
    own.parent.chmod(0o1777)
    os.chown(site.build("2099.1.0", folder="public"), 4321, 4321)
    assert "belongs to another" in node("add", "attic", "--file", own.parent, code=1)
    assert site.lines("installs") == []
    assert str(own) in node("add", "attic", "--file", own)


def test_only_files_count_as_builds_in_a_folder(site, node):
    site.host("attic")
    file = site.build(folder="downloads")
    file.with_name("edgek-1-amd64").mkdir()
    file.with_name("edgek-2-amd64").symlink_to("gone")
    assert str(file) in node("add", "attic", "--file", file.parent)


def test_a_password_is_asked_once_and_reaches_only_sudo(site, node, monkeypatch):
    attic = site.host("attic", password="open sesame")
    assert "a password needs a terminal" in node("add", "attic", code=1)
    answers = ["open sesame", "wrong"]
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    monkeypatch.setattr(click, "prompt", lambda *_, **__: answers.pop())
    assert "sesame" not in node("add", "attic") + str(site.lines("argv"))
    assert (attic / "token").read_text() == TOKEN


def test_root_needs_no_sudo_and_odd_words_stay_text(site, node):
    odd = site.host("-o a;b", uid="0")
    node("add", "--name", "--x $(touch y)'", "--discard", "--", "-o a;b")
    assert site.lines(odd / "join") == ["join", "-", "--name=--x $(touch y)'", "--discard"]
    assert not {"used-sudo", "y"} & set(os.listdir(odd))


@pytest.mark.parametrize(
    ("files", "said"),
    [
        ({"lossy": ""}, "The copy is damaged"),
        ({"breaks": ""}, "the installation on attic failed"),
        ({"machine": "armv7l"}, "needs a 64-bit Linux"),
        ({"version": OLD, "init": {"members": 2}}, "member of another cluster"),
        ({"version": __version__, "init": {"node": "first"}}, "add --name NAME"),
        (
            {
                "version": __version__,
                "doctor": '{\n"findings": [{"setting": "peer_port", "message": "It is taken."}]}',
            },
            "It is taken.",
        ),
    ],
)
def test_a_host_that_is_not_ready_gets_no_token(site, node, files, said):
    attic = site.host("attic", **files)
    assert said in node("add", "attic", code=1)
    assert "token create" not in site.asked
    assert site.lines("installs") == []
    assert not (attic / "copy").exists()


def test_a_failed_login_names_a_command_to_try(site, node):
    assert "ssh -- 'pi@no where' true" in node("add", "pi@no where", code=1)


def test_a_failed_join_revokes_its_token_and_the_next_run_only_joins(site, node):
    attic = site.host("attic", refuses="")
    assert "TCP 7373" in node("add", "attic", code=1)
    assert site.asked[-1] == "token revoke"
    (attic / "refuses").unlink()
    node("add", "attic", "--import")
    assert len(site.lines("installs")) == 1


def test_add_leaves_a_member_and_a_newer_version_alone(site, node):
    site.host("attic", OLD, {})
    assert "already a member" in node("add", "attic")
    assert "token create" not in site.asked
    site.host("shed", "2030.1.0")
    node("add", "shed")
    assert site.lines("installs") == []


def test_sudo_stands_in_for_the_group(monkeypatch, tmp_path):
    def refuse(*_):
        raise Failure("permission denied", reason="Forbidden")

    (tmp_path / "sudo").write_text('#!/bin/sh\necho "$*"')
    (tmp_path / "sudo").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(cluster, "get", refuse)
    monkeypatch.setenv("EDGEK_SOCKET", str(tmp_path / "none.sock"))
    done = ssh.ClusterQueries(Client(), Terminal()).run("init")
    assert done.stdout.endswith(f"{tmp_path}/none.sock init\n".encode())


def test_upgrade_takes_this_host_last_and_skips_what_is_not_older(site, node):
    site.host("pi", OLD, {"name": "attic", "address": "pi"})
    site.host("attic", OLD)  # Another machine has the member's name.
    site.host("alias", OLD, {"name": "shed", "address": "nowhere"})
    site.host("newer", "2099.1.0", {})
    assert "edgek node upgrade pi@nowhere" in node("upgrade", code=1)
    assert "no member is installed" in node("upgrade", "attic", code=1)
    assert site.lines("installs") == []
    node("upgrade", "me@alias")
    node("upgrade")
    assert site.lines("installs") == [f"{name} amd64 install" for name in ("pi", "alias", "first")]


def test_upgrade_needs_every_file_before_it_begins(site, node):
    site.host("attic", OLD, {})
    site.host("shed", OLD, {}, machine="aarch64")
    file = site.build("2099.10.0", folder="downloads")
    assert "needs edgek-2099.10.0-arm64" in node("upgrade", "--file", file, code=1)
    assert "is no file edgek-" in node("upgrade", "--file", "init", code=1)
    assert site.lines("installs") == []
    site.build("2099.10.0", "arm64", "downloads")
    site.build("2099.9.0", "arm64", "downloads")
    assert "Every member has edgek 2099.10.0" in node("upgrade", "--file", file.parent)


def test_upgrade_stops_at_a_cause_that_nobody_accepted(site, node):
    site.host("attic", OLD, {})
    site.causes = lambda: [cause("old"), *[cause("new", "Settling")] * len(site.lines("installs"))]
    assert "--allow-unsettled" in node("upgrade", code=1)
    assert site.lines("installs") == []
    said = node("upgrade", "--allow-unsettled", "--timeout=1ms", code=1).partition("stopped after")
    assert "/new" in said[2]
    assert "/old" not in said[2]
    assert len(site.lines("installs")) == 1
    site.causes = lambda: [cause("soon", "Warning")]
    node("upgrade")
    assert len(site.lines("installs")) == 2


def test_upgrade_names_a_witness_and_a_dead_host_and_goes_on(site, node):
    site.host("nas", OLD, {"witness": True})
    site.host("shed", OLD, {"state": "dead"})
    said = node("upgrade", code=1)
    assert "docker compose up -d" in said
    assert "shed does not answer" in said
    assert site.lines("installs") == ["first amd64 install"]
    node("upgrade", "nas", code=1)
    assert site.lines("installs")[1:] == ["nas amd64 install"]


@pytest.mark.parametrize("words", [("upgrade",), ("add", "shed")])
def test_nothing_changes_beside_a_running_member_that_is_too_old(site, node, words):
    site.host("attic", TOO_OLD, {})
    site.host("shed")
    assert f"these are running: attic ({TOO_OLD})" in node(*words, code=1)
    assert site.lines("argv") == []


def test_the_file_of_the_previous_release_upgrades_members_that_are_too_old(site, node):
    site.host("attic", TOO_OLD, {})
    node("upgrade", "--file", site.build(OLD, folder="downloads"))
    node("upgrade")
    assert site.lines("installs") == [f"{it} amd64 install" for it in ("attic", "attic", "first")]


@pytest.mark.parametrize("own", [TOO_OLD, __version__])
@pytest.mark.parametrize("state", ["restarting", "dead", "unheard"])
def test_stopped_hosts_are_upgraded_although_the_cluster_is_unsettled(site, node, own, state):
    (site.folder / "hosts/first/version").write_text(own)
    site.host("attic", TOO_OLD, {}, stopped=state)
    site.host("shed", OLD, {}, stopped=state)
    site.causes = lambda: [cause("away")]
    assert "Every member has" in node("upgrade")
    changed = [line.split()[0] for line in site.lines("installs")]
    assert changed == (["first", "attic", "shed"] if own == TOO_OLD else ["attic", "shed"])


def test_a_lone_host_of_any_release_is_upgraded_without_a_question_to_its_agent(site, node):
    (site.folder / "hosts/first/version").write_text("2026.12.0")
    node("upgrade")
    assert site.lines("installs") == ["first amd64 install"]
    assert set(site.asked) == {"members -o"}


def test_a_member_that_is_kept_out_comes_first_and_the_rest_waits_until_settled(site, node):
    site.host("new", __version__, {})
    site.host("shed", OLD, {})
    site.host("attic", TOO_OLD, {"state": "adrift"})
    site.causes = lambda: [cause("other")]
    assert "attic is adrift" in node("upgrade", "--timeout=1ms", code=1)
    site.members[-1][1]["state"] = "alive"
    (site.folder / "hosts/attic/version").write_text(TOO_OLD)
    assert "no host but attic was changed" in node("upgrade", code=1)
    assert site.lines("installs") == ["attic amd64 install"] * 2


def test_add_refuses_a_file_that_is_too_old(site, node):
    site.host("attic")
    file = site.build(TOO_OLD, folder="downloads")
    assert "too old to join" in node("add", "attic", "--file", file, code=1)
    assert site.lines("installs") == []


def test_a_lost_connection_is_not_told_as_a_failed_installation(site, node, monkeypatch):
    site.host("attic")
    monkeypatch.setattr(builds, "_INSTALL", "cat > /dev/null; exit 255")
    assert "the connection to attic was lost" in node("add", "attic", code=1)


def test_add_on_a_terminal_prints_no_percentages(site, node, monkeypatch):
    site.host("attic", said="It runs.")
    file = site.build()
    file.write_text(f"{file.read_text()}cat said\n")
    monkeypatch.setattr(ssh, "_CHUNK", 16)
    monkeypatch.setattr("edgek.cli.options.on_terminal", lambda stream=None: stream is sys.stderr)
    said = node("add", "attic")
    assert "attic: It runs." in said
    assert "%" not in said
