"""Runs edgek where systemd is not the init system: in containers, in CI, and as test hosts.

The agent and the fencer each run under `edgek.supervise`. Both are started through the script
`rootless-env`, which prepares a cgroup for rootless Podman and drops to the edgek user. Nothing
here survives a reboot.
"""

from __future__ import annotations

import contextlib
import os
import pwd
import shutil
import signal
import subprocess
import time
from dataclasses import dataclass, field
from pathlib import Path

from edgek.host.install import storage_driver
from edgek.host.install.system import USER, VENV, InstallError, run
from edgek.util import atomic

ENV_TOOL = Path(__file__).parent / "rootless-env"
STARTS_MAX = 5  # An agent that died this often before it was ready will not become ready.
READY_TIMEOUT_S = 60.0  # A cold start takes about a second; a loaded machine takes longer.


@dataclass(kw_only=True)
class Host:
    state_dir: Path
    run_dir: Path
    manifests_dir: Path
    name: str = ""  # If it is empty, the agent chooses as its settings say.
    venv: Path = VENV
    netns: str = ""  # If it is empty, the host uses this machine's own network.
    flags: list[str] = field(default_factory=list)  # More flags for `edgek agent`.
    images: str = ""  # An additional read-only image store.

    @property
    def runtime(self) -> Path:
        return self.run_dir / "user"

    @property
    def socket(self) -> Path:
        return self.run_dir / "edgek.sock"

    @property
    def log(self) -> Path:
        return self.state_dir / "agent.log"


def ensure_user(home: Path) -> None:
    """Create the edgek user, its subordinate ids and this directory, where they are missing."""
    run("sh", ENV_TOOL, "--create-user", "--user", USER, "--home", home)


def launch(host: Host) -> None:
    """Start the fencer and the agent in the background, and wait until the agent is ready."""
    if supervisor_pid(host) is not None:
        return wait_ready(host)
    for directory in (host.state_dir, host.run_dir):
        directory.mkdir(parents=True, exist_ok=True)
        shutil.chown(directory, USER, USER)
    host.manifests_dir.mkdir(parents=True, exist_ok=True)
    if (host.state_dir / ".config").is_dir():  # `--root` and restored backups leave it to root.
        run("chown", "-hR", f"{USER}:", host.state_dir / ".config")
    storage_driver.configure(host.state_dir, runtime=host.runtime, images=host.images)
    for stale in ("agent.ready", "agent.pid", "agent.status"):
        (host.run_dir / stale).unlink(missing_ok=True)
    python = host.venv / "bin" / "python"
    supervise = (python, "-P", "-m", "edgek.supervise", "--dir")
    # The fencer has its own supervisor, so that whatever ends the agent leaves it alone.
    if _live_pid(host.run_dir / "fencer-supervisor.pid") is None:
        _spawn(
            host,
            "fencer-supervisor.pid",
            host.state_dir / "fencer.log",
            "--no-net-admin",
            "--",
            *supervise,
            host.run_dir / "fencer-sup",
            "--",
            python,
            "-P",
            "-m",
            "edgek.fencer",
            "--dir",
            host.run_dir / "fencer",
        )
    process = _spawn(
        host,
        "supervisor.pid",
        host.log,
        *(("--netns", host.netns) if host.netns else ()),
        "--",
        *supervise,
        host.run_dir,
        "--",
        host.venv / "bin" / "edgek",
        "agent",
        *([f"--node-name={host.name}"] if host.name else ()),
        f"--state-dir={host.state_dir}",
        f"--run-dir={host.run_dir}",
        f"--manifests-dir={host.manifests_dir}",
        "--podman-spawn=true",
        f"--podman-socket={host.runtime}/podman/podman.sock",
        *host.flags,
    )
    return wait_ready(host, process)


def _spawn(host: Host, pid_file: str, log: Path, *argv: str | Path) -> subprocess.Popen[bytes]:
    tool = (ENV_TOOL, "--user", USER, "--home", host.state_dir, "--runtime", host.runtime)
    # The user edgek owns these folders, and could get any file of root's through a link.
    if log.is_symlink():
        raise InstallError(f"{log} is a link, which root does not follow. Remove it.")
    flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW
    with open(os.open(log, flags, 0o666), "ab") as output:
        user = pwd.getpwnam(USER)
        os.fchown(output.fileno(), user.pw_uid, user.pw_gid)
        process = subprocess.Popen(
            [*tool, *argv],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
            env=clean_environment(),
        )
    atomic.write(host.run_dir / pid_file, f"{process.pid}\n".encode(), mode=0o644, synced=False)
    prefer(process.pid)
    return process


def prefer(leader: int) -> None:
    """Give a session ten times the weight of others, as CPUWeight= of the unit does: pods that
    compute do not keep the agent waiting. Podman and every container have sessions of their own.
    Nothing on a kernel that does not weigh sessions, or in a cgroup that has a weight: sched(7)."""
    with contextlib.suppress(OSError):
        Path(f"/proc/{leader}/autogroup").write_text("-10")


def clean_environment() -> dict[str, str]:
    """Ours, without what would configure an agent or make it notify our own supervisor."""
    return {k: v for k, v in os.environ.items() if not k.startswith(("EDGEK_", "NOTIFY_"))}


def wait_ready(host: Host, process: subprocess.Popen[bytes] | None = None) -> None:
    """Until the agent has said READY. Raises InstallError with the log's tail when it does not."""
    deadline = time.monotonic() + READY_TIMEOUT_S
    ready = host.run_dir / "agent.ready"
    began = starts(host)
    while time.monotonic() < deadline:
        if ready.exists() and agent_pid(host) is not None:
            return
        if process is not None and process.poll() is not None:
            break
        if starts(host) - began >= STARTS_MAX:
            break
        time.sleep(0.02)
    raise InstallError(f"The agent did not become ready. The end of {host.log}:\n{tail(host.log)}")


def starts(host: Host) -> int:
    """How often the supervisor has started the agent."""
    try:
        text = (host.run_dir / "agent.status").read_text()
    except OSError:
        return 0
    return int(dict(line.partition("=")[::2] for line in text.splitlines()).get("starts", 0))


def tail(path: Path, lines: int = 25) -> str:
    try:
        return "\n".join(path.read_text(errors="replace").splitlines()[-lines:])
    except OSError:
        return "(no log)"


def agent_pid(host: Host) -> int | None:
    return _live_pid(host.run_dir / "agent.pid")


def supervisor_pid(host: Host) -> int | None:
    return _live_pid(host.run_dir / "supervisor.pid")


def _live_pid(path: Path) -> int | None:
    try:
        pid = int(path.read_text())
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError, ValueError, IndexError:
        return None
    return None if state == "Z" else pid


def stop_agent(host: Host) -> None:
    """End supervisor and agent in good order; containers run on."""
    pid = supervisor_pid(host)
    if pid is None:
        return
    os.kill(pid, signal.SIGTERM)
    deadline = time.monotonic() + 20
    while _live_pid(host.run_dir / "supervisor.pid") is not None:
        if time.monotonic() > deadline:
            os.kill(pid, signal.SIGKILL)
        _reap(pid)
        time.sleep(0.02)


def _reap(pid: int) -> None:
    with contextlib.suppress(ChildProcessError):
        os.waitpid(pid, os.WNOHANG)


def kill_host(host: Host) -> None:
    """As if the power went: agent, fencer, Podman, conmon and containers, all at once."""
    pid, fencer = supervisor_pid(host), _live_pid(host.run_dir / "fencer-supervisor.pid")
    run(ENV_TOOL, "--stop", "--user", USER, "--home", host.state_dir)
    for ended in (pid, fencer):
        if ended is not None:
            _reap(ended)
