"""The second half of scripts/quickstart: everything after packages and the virtual environment.

Each step looks first and does only what is missing, so a second run is quick. `--down` goes the
same way back. Two ways to run the agent: the systemd unit, or (where systemd is not the init)
edgek.supervise under scripts/lib/rootless-env.
"""

from __future__ import annotations

import json
import os
import pwd
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent))
import hostkit
from hostkit import ROOT, USER, VENV, Host, HostError, run

STATE = Path("/var/lib/edgek")
RUN = Path("/run/edgek")
ETC = Path("/etc/edgek")
OPT = Path("/opt/edgek")
UNITS = (
    ("systemd/edgek.service", "/etc/systemd/system/edgek.service"),
    ("systemd/edgek-fencer.service", "/etc/systemd/system/edgek-fencer.service"),
    ("systemd/edgek-ingress.service", "/etc/systemd/system/edgek-ingress.service"),
    ("systemd/edgek-ingress.path", "/etc/systemd/system/edgek-ingress.path"),
    ("systemd/sysusers.d/edgek.conf", "/etc/sysusers.d/edgek.conf"),
    ("systemd/tmpfiles.d/edgek.conf", "/etc/tmpfiles.d/edgek.conf"),
)
UNFINISHED = OPT / "unfinished"  # what was installed is not known to run
ORDER = Path("/etc/systemd/system/edgek.service.d/10-user-manager.conf")
SETTLED_TIMEOUT_S = 180
EDGEK = VENV / "bin" / "edgek"


def systemd() -> bool:
    return Path("/run/systemd/system").is_dir()


def step(words: str) -> None:
    print(f"==> {words}", flush=True)


def direct_host() -> Host:
    return Host(
        name=socket.gethostname().split(".")[0].lower(),
        state_dir=STATE, run_dir=RUN, manifests_dir=ETC,
    )  # fmt: skip


# --- up ------------------------------------------------------------------------------------


def up() -> None:
    began = time.monotonic()
    if systemd():
        up_systemd()
    else:
        up_direct()
    cli = link_cli()
    apply_hello(cli)
    show(cli, time.monotonic() - began)


def up_direct() -> None:
    step(
        "systemd is not the init here: running the agent directly "
        "(scripts/quickstart --down ends it)"
    )
    hostkit.ensure_user(STATE)
    if not hostkit.readable_by_user(EDGEK):
        install_opt()
        hostkit.VENV = OPT / "venv"
    host = direct_host()
    hostkit.write_storage_conf(host)
    step(f"building {hostkit.HELLO} from a static busybox root")
    tool = [str(hostkit.ENV_TOOL), "--user", USER, "--home", str(STATE)]
    hostkit.import_hello([*tool, "--runtime", str(host.runtime), "--no-net-admin", "--", "podman"])
    mark, stamp = RUN / "source", source_stamp()
    running = mark.read_text() if mark.exists() else ""
    if hostkit.supervisor_pid(host) is not None and running != stamp:
        step("the checkout has changed: starting another agent over the same pods")
        hostkit.restart_agent(host)
    else:
        step("starting the node")
        hostkit.launch(host)
    mark.write_text(stamp)


def up_systemd() -> None:
    changed = [UNFINISHED.exists()]
    OPT.mkdir(parents=True, exist_ok=True)
    UNFINISHED.write_text("scripts/quickstart has not come to its end\n")
    changed.append(install_opt())
    step("installing the unit, the edgek user and its user manager")
    changed += [install(ROOT / source, Path(target)) for source, target in UNITS]
    run("systemd-sysusers", "edgek.conf")
    hostkit.ensure_user(STATE)
    run("systemd-tmpfiles", "--create", "edgek.conf", check=False)
    uid = pwd.getpwnam(USER).pw_uid
    unit_dir = STATE / ".config" / "systemd" / "user"
    for source in sorted((ROOT / "systemd" / "user").rglob("*")):
        if source.is_file():
            changed.append(
                install(source, unit_dir / source.relative_to(ROOT / "systemd" / "user"))
            )
    run("chown", "-R", f"{USER}:", STATE / ".config")
    run("loginctl", "enable-linger", USER)
    run("systemctl", "start", f"user@{uid}.service")
    changed.append(order_after_user_manager(uid))
    if any(changed):
        run("systemctl", "daemon-reload")
        run("systemctl", "--user", "-M", f"{USER}@", "daemon-reload")
    sockets = ("podman.socket", "edgek-exec.socket")
    run("systemctl", "--user", "-M", f"{USER}@", "enable", "--now", *sockets)
    step(f"building {hostkit.HELLO} from a static busybox root")
    session = [f"HOME={STATE}", f"XDG_RUNTIME_DIR=/run/user/{uid}"]
    session += [f"DBUS_SESSION_BUS_ADDRESS=unix:path=/run/user/{uid}/bus"]
    podman = ["runuser", "-u", USER, "--", "env", "-C", str(STATE), *session, "podman"]
    hostkit.import_hello(podman)
    step("starting edgek.service")
    verb = "restart" if any(changed) else "start"
    for unit in ("edgek-fencer.service", "edgek-ingress.path", "edgek.service"):
        run("systemctl", "enable", "-q", unit)
        run("systemctl", verb, unit)
    UNFINISHED.unlink()


def order_after_user_manager(uid: int) -> bool:
    """At a shutdown the agent ends its pods while their user manager is still there."""
    text = f"[Unit]\nAfter=user@{uid}.service\n"
    if ORDER.exists() and ORDER.read_text() == text:
        return False
    ORDER.parent.mkdir(parents=True, exist_ok=True)
    ORDER.write_text(text)
    return True


def install(source: Path, target: Path) -> bool:
    """Copy when it differs. Returns whether it did."""
    if target.exists() and target.read_bytes() == source.read_bytes():
        return False
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(source, target)
    return True


def install_opt() -> bool:
    """edgek in a virtual environment of its own, so that the service needs no checkout. Returns
    whether it was another one before, or none."""
    stamp = source_stamp()
    mark = OPT / "venv" / ".edgek-source"
    if mark.exists() and mark.read_text() == stamp:
        return False
    step(f"installing edgek into {OPT}/venv")
    run(VENV / "bin" / "python", ROOT / "scripts" / "lib" / "install.py", OPT / "venv")
    mark.write_text(stamp)
    return True


def source_stamp() -> str:
    import hashlib

    digest = hashlib.sha256((ROOT / "pyproject.toml").read_bytes())
    files = (p for p in (ROOT / "edgek").rglob("*") if p.is_file() and p.suffix != ".pyc")
    for path in sorted(files):
        digest.update(str(path.relative_to(ROOT)).encode() + path.read_bytes())
    return digest.hexdigest()


def link_cli() -> Path:
    """The checkout's CLI; nothing is put on PATH that was not there."""
    return EDGEK


def apply_hello(cli: Path) -> None:
    step("waiting until the node is ready")
    node = f"node/{direct_host().name}"
    run(cli, "wait", "--for=condition=Ready", node, f"--timeout={SETTLED_TIMEOUT_S}s")
    step("applying fixtures/hello")
    subprocess.run([cli, "apply", "-f", ROOT / "fixtures" / "hello"], check=True)
    step("waiting until everything has settled")
    subprocess.run([cli, "wait", "--settled", f"--timeout={SETTLED_TIMEOUT_S}s"], check=True)


def show(cli: Path, took_s: float) -> None:
    service = json.loads(run(cli, "get", "service", "hello", "-o", "json").stdout)
    vip = service["spec"]["clusterIP"]
    step(f"asking the Service by its address: curl http://{vip}/")
    for _ in range(4):
        print("   ", run("curl", "-sS", "--max-time", "5", f"http://{vip}/").stdout.strip())
    step("asking it by name, from inside a pod: wget -qO- http://hello/")
    pods = json.loads(run(cli, "get", "pods", "-l", "app=hello", "-o", "json").stdout)["items"]
    pod = pods[0]["metadata"]["name"]
    print("   ", run(cli, "exec", pod, "--", "wget", "-qO-", "http://hello/").stdout.strip())
    rel = os.path.relpath(cli, ROOT)
    tries = (
        (f"{rel} status", "has everything settled?"),
        (f"{rel} get pods -o wide", "what runs, and where"),
        (f"{rel} why deployment hello", "why it is as it is"),
        (f"{rel} scale deployment hello --replicas 4", "more of them"),
        (f"{rel} logs {pod}", "what it wrote"),
        (f"{rel} exec {pod} -- hostname", "a program in its container"),
        (f"curl http://{vip}/", "one of the replicas answers, by chance"),
        (f"cp fixtures/hello/hello.yaml {ETC}/", "or drop files there: they are applied"),
        ("scripts/quickstart --down", "remove all of it"),
    )
    print(f"\nedgek runs ({took_s:.0f} s). Things to try next:\n")
    width = max(len(command) for command, _ in tries)
    for command, words in tries:
        print(f"  {command:<{width}}  {words}")
    print()


# --- down ----------------------------------------------------------------------------------


def down() -> None:
    if systemd():
        down_systemd()
    else:
        step("ending the agent and its containers")
        if shutil.which("setpriv") and _user_exists():
            hostkit.kill_host(direct_host())
    teardown_network()
    step("removing files")
    made_etc = [ETC / "hello.yaml"]
    for path in made_etc:
        path.unlink(missing_ok=True)
    for path in (STATE, RUN, OPT):
        shutil.rmtree(path, ignore_errors=True)
    if ETC.is_dir() and not any(ETC.iterdir()):
        ETC.rmdir()
    if _user_exists():
        run("userdel", USER, check=False)
    print("edgek is gone. Debian packages and the checkout's .venv were left.")


def down_systemd() -> None:
    step("stopping edgek.service and every pod")
    for unit in (
        "edgek.service", "edgek-ingress.path", "edgek-ingress.service", "edgek-fencer.service",
    ):  # fmt: skip
        run("systemctl", "disable", "--now", unit, check=False)
    if _user_exists():
        uid = pwd.getpwnam(USER).pw_uid
        run("loginctl", "disable-linger", USER, check=False)
        run("systemctl", "stop", f"user@{uid}.service", check=False)
    for _, target in UNITS:
        Path(target).unlink(missing_ok=True)
    ORDER.unlink(missing_ok=True)  # beside it may lie what a person has set
    run("systemctl", "daemon-reload")


def teardown_network() -> None:
    python = next((p for p in (VENV, OPT / "venv") if (p / "bin" / "python").exists()), None)
    if python is not None:
        step("removing the dataplane and links")
        print(run(python / "bin" / "python", "-m", "edgek.network.teardown").stdout, end="")


def _user_exists() -> bool:
    try:
        pwd.getpwnam(USER)
    except KeyError:
        return False
    return True


def main() -> int:
    try:
        hostkit.need_root()
        down() if "--down" in sys.argv[1:] else up()
    except HostError as error:
        return hostkit.fail("scripts/quickstart", error)
    except subprocess.CalledProcessError as error:
        print(f"scripts/quickstart: {' '.join(map(str, error.cmd))} failed", file=sys.stderr)
        if systemd():
            print("look at: journalctl -u edgek -n 50", file=sys.stderr)
        else:
            print(
                f"the end of {direct_host().log}:\n{hostkit.tail(direct_host().log)}",
                file=sys.stderr,
            )
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
