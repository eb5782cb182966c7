"""`edgek doctor`: its checks, and what it reads of a host that the test lays out."""

from __future__ import annotations

import errno
import json
import os
import socket
import subprocess
import sys
from ipaddress import IPv4Interface
from pathlib import Path
from types import SimpleNamespace

import attrs
import pytest
from click.testing import CliRunner

from edgek.agent import daemon
from edgek.agent.host_checks import rootless, start
from edgek.agent.host_checks.rootless import Cgroups, Rootless
from edgek.agent.report import StatusReport
from edgek.cli.host.agent import agent
from edgek.cli.host.doctor import doctor
from edgek.cli.output.status_page import lines
from edgek.client.http import Client
from edgek.config import Config
from edgek.host.facts.health import HealthRegistry
from edgek.host.install import packages, supervised
from edgek.network.lan import Lan
from edgek.procedures.doctor import checks, facts, fencer
from edgek.procedures.doctor.checks import Directory, Facts, Listener, PeerPort

ALL = frozenset({"cpu", "memory", "pids"})
CONFIG = Config(node_name="n1")
ROOTLESS = Rootless("edgek", 990, 65536, 165536, False, (), Cgroups("v2", ALL), True, (), "")
UNIT = {
    "ActiveState": "active",
    "AmbientCapabilities": "cap_net_admin",
    "CapabilityBoundingSet": "cap_net_admin",
}
MODULES = frozenset(checks._NETWORK_MODULES)
WELL = Facts(
    config=CONFIG, settings_file=Path("/etc/edgek/agent.toml"), mistakes=(), rootless=ROOTLESS,
    systemd=True, unit=UNIT, python="/opt/edgek/venv/bin/python", python_error="",
    lingers=True, host_has_net_admin=True,
    directories=(Directory(CONFIG.state_dir, 990, 0o40711, False),), delegated=ALL, packages=(),
    packages_command="sudo apt-get install x", podman="5.4.2", kernel="6.12.34+rpt-rpi-v8",
    kernel_modules=MODULES, listeners=(Listener("tcp", 7946, 990, True),), devices=frozenset(),
    lans=(), blocks=(), now=1.8e9, synchronized=True, peer_ports=(), unchecked=(),
)  # fmt: skip
PACKAGE = {package.apt: package for package in (*packages.REQUIRED, *packages.WITH_SYSTEMD)}


def host(**changes):
    return {"rootless": ROOTLESS._replace(**changes)}


def on_lan(address):
    return {"lans": (Lan("lan0", 2, IPv4Interface(address)),)}


def state(uid=990, mode=0o40711, read_only=False):
    return {"directories": (Directory(CONFIG.state_dir, uid, mode, read_only),)}


@pytest.mark.parametrize(
    "changes",
    [
        {},
        {"unit": UNIT | {"ActiveState": "inactive"}},
        {"listeners": (Listener("udp", 5533, 0, False), Listener("udp", 7373, 0, True))},
        {"listeners": (Listener("tcp", 80, 0, True),)},
        {"listeners": (Listener("tcp", 80, 0, False, True),), "has_routes": True},
        {"kernel_modules": None, "delegated": None, "synchronized": None, "podman": ""},
        {"config": attrs.evolve(CONFIG, witness=True), **host(ids=0), "host_has_net_admin": False},
        host(ids=None),
        on_lan("10.44.0.50/24"),
    ],
)
def test_a_sound_host_has_no_finding(changes):
    assert checks.findings(attrs.evolve(WELL, **changes)) == []


def test_a_fencer_of_ordinary_priority_is_a_note_and_no_finding(monkeypatch):
    monkeypatch.setattr(fencer, "run", lambda *_: (True, str(os.getpid())))
    found = fencer.read()
    assert checks.findings(attrs.evolve(WELL, fencer_state=found)) == []
    assert "real-time priority" in fencer.notes(found)[0]
    favoured = found._replace(real_time=True, may_lock_memory=True, oom_protected=True)
    assert fencer.notes(favoured) == []


@pytest.mark.parametrize(
    ("changes", "check", "severity", "fix"),
    [
        ({"mistakes": ("x: unknown",)}, "settings", "error", "sudoedit /etc/edgek/agent.toml"),
        ({"python_error": "No module"}, "installation", "error", "sudo edgek install"),
        ({"unit": UNIT | {"ActiveState": "failed"}}, "installation", "error", "restart edgek"),
        ({"fencer_state": fencer.Fencer(runs=False)}, "installation", "warning", "edgek-fencer"),
        ({"unit": {}}, "installation", "warning", "sudo edgek install"),
        ({**host(uid=None, ids=0), "listeners": ()}, "user", "error", "sudo edgek install"),
        ({"lingers": False}, "user", "error", "enable-linger edgek"),
        (host(ids=0), "ids", "error", "--add-subuids 165536-231071"),
        (host(ids=1000), "ids", "warning", "--add-subgids 165536-231071"),
        (host(stale_namespace=True), "ids", "error", "systemctl restart user@990"),
        ({"unit": UNIT | {"AmbientCapabilities": ""}}, "capability", "error", "=CAP_NET_ADMIN"),
        ({"host_has_net_admin": False}, "capability", "error", "NET_ADMIN"),
        (state(uid=0), "directories", "error", "sudo chown edgek /var/lib/edgek"),
        (state(mode=0o40511), "directories", "error", "chmod u+rwx"),
        (state(read_only=True), "directories", "error", "edgek volume cp"),
        (host(cgroups=Cgroups("hybrid", ALL)), "cgroups", "error", "unified_cgroup_hierarchy=1"),
        (host(cgroups=Cgroups("hybrid", ALL), crun=False), "cgroups", "warning", "update-grub"),
        (host(cgroups=Cgroups("v1", frozenset(), "", True)), "cgroups", "warning", "grubby"),
        (host(cgroups=Cgroups("v2", frozenset())), "cgroups", "warning", "reboot"),
        ({"delegated": ALL - {"cpu"}}, "cgroups", "warning", "user@990.service.d"),
        (host(missing=(PACKAGE["crun"],), install_command="get crun"), "podman", "error", "crun"),
        ({"podman": "3.4.4"}, "podman", "error", "upgrade"),
        ({"packages": (PACKAGE["libpam-systemd"],)}, "packages", "error", "apt-get install"),
        ({"packages": (PACKAGE["passwd"],)}, "packages", "warning", "apt-get install"),
        ({"kernel": "5.4.0-150-generic"}, "kernel", "error", "upgrade"),
        ({"kernel_modules": MODULES - {"veth"}}, "kernel", "error", "modules-extra"),
        (host(switched_off=("user.max_user_namespaces",)), "kernel", "error", "sysctl -w"),
        ({"listeners": (Listener("udp", 5533, 0, True),)}, "ports", "error", "sudoedit"),
        ({"listeners": (Listener("tcp", 7946, 0, False),)}, "ports", "warning", "sudoedit"),
        ({"listeners": (Listener("tcp", 443, 0, True),), "has_routes": True},
         "ports", "warning", "sudoedit"),
        (on_lan("10.42.0.50/24"), "lan", "error", "help network"),
        (on_lan("10.43.0.50/24"), "lan", "error", "help network"),
        ({**on_lan("10.40.0.1/14"), "config": attrs.evolve(CONFIG, service_cidr="10.99.0.0/16")},
         "lan", "warning", "help network"),
        ({"now": 86400.0}, "clock", "error", "set-ntp"),
        ({"synchronized": False}, "clock", "warning", "set-ntp"),
        (
            {"peer_ports": (PeerPort("n2", "192.0.2.2", 7373, "No"),), "kernel_modules": None},
            "peers", "warning", "ssh -t 192.0.2.2",
        ),
    ],
)  # fmt: skip
def test_each_fault_is_one_finding_with_valid_commands(changes, check, severity, fix):
    (finding,) = checks.findings(attrs.evolve(WELL, **changes))
    assert (finding.check, finding.severity) == (check, severity)
    assert fix in "\n".join(finding.fix)
    subprocess.run(["sh", "-n", "-c", " && ".join(finding.fix)], check=True)


def lay_out(root, files):
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(content)
    return rootless.read("edgek", 990, root)


def test_a_raspberry_pi_gets_the_arguments_on_the_one_line_of_cmdline_txt(tmp_path):
    files = {
        "boot/cmdline.txt": "This file has moved.\n",
        "boot/firmware/cmdline.txt": "console=tty1 rootwait\n",
        "sys/fs/cgroup/cgroup.controllers": "cpuset cpu io pids\n",
    }
    cgroups = lay_out(tmp_path, files).cgroups
    (finding,) = checks.findings(attrs.evolve(WELL, **host(cgroups=cgroups)))
    edit = finding.fix[0].removeprefix("sudo ").replace(" /boot", f" {tmp_path}/boot")
    subprocess.run(["sh", "-c", edit], check=True)
    assert (tmp_path / "boot/firmware/cmdline.txt").read_text() == (
        "console=tty1 rootwait cgroup_enable=memory cgroup_memory=1\n"
    )


def test_subordinate_ids_count_by_name_or_uid_and_need_both_files(tmp_path):
    found = lay_out(tmp_path, {"etc/subuid": "pi:100000:65536\nedgek:200000:65536\nnonsense\n"})
    assert (found.ids, found.free_id) == (0, 265536)
    assert lay_out(tmp_path, {"etc/subgid": "990:300000:70000\n"}).ids == 65536
    assert lay_out(tmp_path, {"etc/nsswitch.conf": "subid: sss\n"}).ids is None


@pytest.mark.parametrize("link", [os.path.realpath(sys.executable), "/usr/bin/python3.0"])
def test_an_upgraded_python_is_found_although_no_compiled_dependency_loads(link, tmp_path):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/python").symlink_to(link)
    (tmp_path / "pyvenv.cfg").write_text("home = /usr/bin\n")
    code = f"""
import pathlib, sys
sys.modules.update(dict.fromkeys(["orjson", "lmdb", "yaml", "cryptography"]))
import edgek.host.install.system
edgek.host.install.system.VENV = pathlib.Path({str(tmp_path)!r})
from edgek.cli.main import main
main()
"""
    argv = [sys.executable, "-c", code, "doctor"]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (1, "")
    assert done.stdout.startswith(f"ERROR installation: {tmp_path}/bin/python cannot run edgek")
    assert "\n    sudo edgek install\n" in done.stdout


@pytest.fixture(autouse=True)
def no_agent(tmp_path, monkeypatch):
    monkeypatch.setenv("EDGEK_SOCKET", str(tmp_path / "s"))


def run_doctor(tmp_path, settings=""):
    file = tmp_path / "agent.toml"
    file.write_text(f'state_dir = "{tmp_path}"\n{settings}')
    done = CliRunner().invoke(doctor, ["--config", str(file), "-o", "json"])
    document = json.loads(done.output)
    assert done.exit_code == bool(document["findings"])
    return {finding["check"]: finding["message"] for finding in document["findings"]}


def test_it_tries_the_ports_of_the_members_and_changes_no_file(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as open_, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        ports = {"peerPort": open_.getsockname()[1], "gossipPort": closed.getsockname()[1]}
        peer = {"name": "n2", "nodeID": "2" * 16, "address": "127.0.0.1", "publicKey": "", **ports}
        (tmp_path / "cluster").mkdir()
        file = tmp_path / "cluster/peers.json"
        file.write_text(json.dumps({"format": 1, "peers": [peer]}))
        before = file.stat()
        message = run_doctor(tmp_path)["peers"]
    assert f"TCP port {ports['gossipPort']} (Connection refused)." in message
    assert file.stat().st_ctime_ns == before.st_ctime_ns
    assert {path.name for path in tmp_path.rglob("*")} == {"agent.toml", "cluster", "peers.json"}


def test_mixed_cgroups_stop_no_supervised_agent(tmp_path, monkeypatch):
    monkeypatch.setattr(facts, "_unit", dict)
    monkeypatch.setattr(
        rootless, "read", lambda *_: host(cgroups=Cgroups("hybrid", ALL))["rootless"]
    )
    assert "crun starts no container" in run_doctor(tmp_path)["cgroups"]
    supervised.Host(state_dir=tmp_path, run_dir=tmp_path, manifests_dir=tmp_path).log.touch()
    assert "limits are not enforced" in run_doctor(tmp_path)["cgroups"]


def test_it_is_not_all_well_while_the_cluster_is_unsettled(monkeypatch):
    monkeypatch.setattr(facts, "gather", lambda _: WELL)
    assert "Not checked: cluster. The agent did not" in CliRunner().invoke(doctor).output
    verdict = {"settled": {"state": "Unsettled", "reason": "Node n2: unreachable"}, "causes": []}
    monkeypatch.setattr(Client, "get", lambda *_: verdict)
    done = CliRunner().invoke(doctor)
    assert done.exit_code == 1
    assert done.output.startswith("WARNING cluster: The cluster is Unsettled: Node n2: unreachable")


@pytest.mark.parametrize("ok", [True, False])
def test_it_names_damaged_images_although_the_cluster_is_settled(monkeypatch, ok):
    monkeypatch.setattr(facts, "gather", lambda _: WELL)
    images = {"ok": ok, "message": "app:1 is damaged."}
    report = {"settled": {"state": "Settled"}, "health": {"images": images}}
    monkeypatch.setattr(Client, "get", lambda *_: report)
    assert ("WARNING podman: app:1 is damaged." in CliRunner().invoke(doctor).output) is not ok


def test_it_names_and_counts_the_causes_as_status_does(monkeypatch):
    monkeypatch.setattr(facts, "gather", lambda _: WELL)
    web = {"kind": "Deployment", "namespace": "shop", "name": "web", "reason": "no image"}
    report = {
        "settled": {"state": "Unsettled", "reason": "Pod shop/web-1: no image, and 9 more"},
        "causes": [web | {"state": state} for state in ("Unsettled", "Unsettled", "Settling")],
    }
    monkeypatch.setattr(Client, "get", lambda *_: report)
    said = " ".join(CliRunner().invoke(doctor).output.split())
    assert "Unsettled: deployment.apps/web -n shop: no image, and 1 more problem. " in said


def test_an_agent_that_hangs_is_given_up(tmp_path, monkeypatch):
    monkeypatch.setattr(facts, "gather", lambda _: WELL)
    monkeypatch.setattr("edgek.cli.host.doctor.ANSWER_S", 0.2)
    with socket.create_server(str(tmp_path / "s"), family=socket.AF_UNIX):
        assert "Not checked: cluster." in CliRunner().invoke(doctor).output


def test_a_mistake_in_the_settings_is_a_finding(tmp_path, monkeypatch):
    monkeypatch.setattr(facts, "_peers", lambda *_: [])  # The defaults name this machine's state.
    assert "gossip_prot" in run_doctor(tmp_path, "gossip_prot = 1\n")["settings"]


def test_without_findings_the_exit_code_is_0_even_if_something_was_not_checked(monkeypatch):
    unchecked = attrs.evolve(WELL, unchecked=(("firewall", "It needs root."),))
    monkeypatch.setattr(facts, "gather", lambda _: unchecked)
    monkeypatch.setattr(Client, "get", lambda *_: {"settled": {"state": "Settling"}})
    done = CliRunner().invoke(doctor)
    assert done.exit_code == 0
    assert done.output.startswith("Not checked: firewall. It needs root.\nPassed: settings,")
    assert done.output.count("firewall") == 1


@pytest.mark.parametrize(
    ("changes", "well"),
    [
        ({"ids": 0}, False),
        ({"cgroups": Cgroups("hybrid", ALL)}, False),
        ({"missing": (PACKAGE["crun"],)}, False),
        ({"cgroups": Cgroups("v2", frozenset())}, True),
    ],
)
def test_status_is_not_all_well_while_the_host_cannot_run_pods(changes, well, monkeypatch):
    board = HealthRegistry()
    board.report("runtime", ok=True)
    report = StatusReport(None, SimpleNamespace(presence=SimpleNamespace(behind=None)), board)

    def all_well(found):
        monkeypatch.setattr(rootless, "read", lambda *_: found)
        said = {"node": "n1", "settled": {"state": "Settled"}, "unsettled": []}
        said |= {"unsettledCount": 0, "causes": []}
        return "all checks pass" in "\n".join(
            lines(said | {"health": report._health()}, verbose=True)
        )

    assert all_well(ROOTLESS._replace(**changes)) == well
    assert all_well(ROOTLESS)


def start_agent(tmp_path, monkeypatch, error):
    def main(config, log_level):
        raise error

    monkeypatch.setattr(daemon, "main", main)
    return CliRunner().invoke(agent, ["--node-name", "n1", "--state-dir", str(tmp_path)])


def test_a_missing_right_is_a_sentence_and_a_bug_stays_a_traceback(tmp_path, monkeypatch):
    denied = PermissionError(errno.EACCES, "Permission denied", str(tmp_path / "logs"))
    nested = ExceptionGroup("", [ExceptionGroup("", [denied])])
    done = start_agent(tmp_path, monkeypatch, nested)
    assert done.exit_code == 1
    assert f"sudo chown {start.user_name(os.geteuid())} {tmp_path}" in done.output
    for bug in (ExceptionGroup("", [denied, KeyError()]), OSError(errno.EBADF, "Bad")):
        assert start_agent(tmp_path, monkeypatch, bug).exception is bug


def test_a_missing_package_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr(packages, "locate", lambda _: None)
    assert "iproute2" in run_doctor(tmp_path)["packages"]


def test_a_removed_runtime_of_running_containers_is_an_error(tmp_path):
    (tmp_path / "proc/7").mkdir(parents=True)
    (tmp_path / "proc/7/comm").write_text("conmon\n")
    (tmp_path / "proc/7/cmdline").write_text(f"conmon\0-c\0abc\0-r\0{tmp_path}/youki\0")

    def fixes(uid):
        found = rootless.check(rootless.read("edgek", uid, tmp_path))
        return [f.fix[0].split()[-1] for f in found if "has been removed" in f.message]

    assert fixes(os.getuid()) == ["youki"]
    assert fixes(os.getuid() + 1) == []
    (tmp_path / "youki").touch(0o755)
    assert fixes(os.getuid()) == []


@pytest.mark.parametrize(("docker", "crun"), [(True, False), (True, True), (False, False)])
def test_a_host_whose_only_runtime_is_dockers_is_warned(tmp_path, docker, crun):
    if docker:
        (tmp_path / "usr/bin").mkdir(parents=True)
        (tmp_path / "usr/bin/dockerd").touch()
    facts = rootless.read("edgek", None, tmp_path)._replace(uid=999, crun=crun, missing=())
    fixes = [f.fix[0] for f in rootless.check(facts) if "removing Docker" in f.message]
    assert [fix.split()[-1] for fix in fixes] == ["crun"] * (docker and not crun)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_the_fix_for_a_readable_proxy_password_leaves_the_file_to_the_agent(tmp_path):
    file = tmp_path / "my agent.toml"
    file.write_text('http_proxy = "http://proxy.lan:3128"')
    file.chmod(0o644)
    assert not facts._shows_proxy_password(file)
    file.write_text('http_proxy = "http://lab:sesame@proxy.lan:3128"')
    shows = facts._shows_proxy_password(file)
    found = attrs.evolve(
        WELL, settings_file=file, shows_proxy_password=shows, **host(user="nobody")
    )
    (finding,) = checks.findings(found)
    assert "sesame" not in str(finding)
    subprocess.run(["sh", "-c", finding.fix[0].replace("sudo ", "")], check=True)
    assert (file.stat().st_gid, file.stat().st_mode & 0o777) == (65534, 0o640)
    assert not facts._shows_proxy_password(file)
